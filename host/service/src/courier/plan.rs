//! Decides which of a shard's channels go next.
//!
//! The channels to one shard or endpoint queue in a *line*, and leave it together in *flights*. A failed flight
//! pauses its line, and a failed channel only itself. Invariant: each channel is in exactly one place: unsorted,
//! in a line, in a flight or asleep.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque, hash_map::Entry},
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_storage::Slot;
use raft_kv_topology::mail::{Channel, Deliver, Destination, Letter, WINDOW, Window};
use raft_lite::GroupId;

use super::{Trouble, proposing::Holds, roster::Roster};
use crate::KeyspaceId;

/// While one flight of a line is settled, the next can be delivered.
const FLIGHTS: usize = 2;
/// The letters of a flight are adapted to this much fuel, since the shard's clients wait for them.
const FLIGHT_FUEL: u64 = 50_000_000;
const FIRST_LETTERS: usize = 16;
const MOST_LETTERS: usize = 1024;
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
const RELEASE_AFTER: Duration = Duration::from_secs(10);

/// A slot, and one of its channels.
pub(super) type ChannelId = (Slot, Arc<[u8]>);
/// A destination, and the shard in it if that is known.
type LineId = (Destination, Option<GroupId>);
/// The order that frees a channel's outcomes, with its target.
pub(super) type Release = (KeyspaceId, Slot, Deliver);

#[derive(Default)]
pub(super) struct Plan {
    channels: HashMap<ChannelId, Tracked>,
    unsorted: Vec<ChannelId>,
    lines: BTreeMap<LineId, Line>,
    asleep: BTreeSet<(Instant, ChannelId)>,
    /// The last size of a flight, with which a new line begins.
    usual_letters: Option<usize>,
    releases: HashMap<(ChannelId, Slot), Release>,
    release_at: Option<Instant>,
    pub(super) calls: Roster,
    /// Why the outboxes could not be read.
    failure: Option<Trouble>,
}

struct Tracked {
    channel: Channel,
    /// The shard of its last line.
    shard: Option<GroupId>,
    progress: Progress,
}

/// What a flight learns of a channel.
#[derive(Clone, Default)]
pub(super) struct Progress {
    /// The relative slot of its next target, once a letter was read.
    pub(super) target: Option<u32>,
    /// How many letters in a row had that target, if it has several.
    pub(super) run: Option<usize>,
    pub(super) oldest_ms: Option<u64>,
    pub(super) trouble: Option<Trouble>,
    pub(super) holds: Option<Box<Holds>>,
}

struct Line {
    queue: VecDeque<ChannelId>,
    flights: usize,
    most_letters: usize,
    paused_until: Option<Instant>,
    trouble: Option<Trouble>,
}

pub(super) struct Flight {
    pub(super) to: Destination,
    pub(super) shard: Option<GroupId>,
    pub(super) most_letters: usize,
    /// Its line has failed, so it delivers one letter.
    pub(super) is_probe: bool,
    pub(super) parcels: Vec<Parcel>,
    /// That of its handlers and callbacks.
    pub(super) fuel: u64,
}

/// A channel in a flight.
pub(super) struct Parcel {
    pub(super) id: ChannelId,
    pub(super) window: Window,
    pub(super) progress: Progress,
    pub(super) letters: Vec<Letter>,
    /// The number at which the letters after these begin.
    pub(super) rest: u64,
    /// How many of the letters have ended.
    pub(super) ended: usize,
    pub(super) trouble: Option<Trouble>,
    pub(super) release: Option<Release>,
}

/// Shortens a pause at random, so that retries do not come in step.
pub(super) fn spread(pause: Duration) -> Duration {
    pause.mul_f64(0.75 + rand::random::<f64>() / 4.0)
}

fn resume_at(trouble: &Trouble) -> Instant {
    let pause = Duration::from_millis(10 << trouble.attempts.saturating_sub(1).min(20));
    Instant::now() + spread(pause.min(LONGEST_PAUSE))
}

impl Plan {
    pub(super) fn of(found: Vec<(ChannelId, Channel)>) -> Self {
        let track = |channel| Tracked { channel, shard: None, progress: Progress::default() };
        Plan {
            unsorted: found.iter().map(|(id, _)| id.clone()).collect(),
            channels: found.into_iter().map(|(id, channel)| (id, track(channel))).collect(),
            ..Plan::default()
        }
    }

    pub(super) fn failed(error: Option<&String>) -> Self {
        Plan { failure: error.map(Trouble::new), ..Plan::default() }
    }

    pub(super) fn note_sent(&mut self, id: ChannelId, number: u64, time_ms: u64) {
        match self.channels.entry(id) {
            Entry::Occupied(known) => known.into_mut().channel.note_sent(number),
            Entry::Vacant(new) => {
                self.unsorted.push(new.key().clone());
                let progress = Progress { oldest_ms: Some(time_ms), ..Progress::default() };
                new.insert(Tracked { channel: Channel::of_letter(number), shard: None, progress });
            }
        }
    }

    /// The flights that can begin. Each must be given to [`Plan::land`].
    pub(super) fn flights(
        &mut self,
        now: Instant,
        shard_of: impl Fn(&Destination, u32) -> Option<GroupId>,
    ) -> Vec<Flight> {
        while self.asleep.first().is_some_and(|(due, _)| *due <= now) {
            self.unsorted.extend(self.asleep.pop_first().map(|(_, id)| id));
        }
        for id in mem::take(&mut self.unsorted) {
            self.enqueue(id, &shard_of);
        }
        self.lines.retain(|_, line| line.flights > 0 || !line.queue.is_empty());
        let mut flights = Vec::new();
        for ((to, shard), line) in &mut self.lines {
            line.paused_until.take_if(|until| *until <= now);
            let is_probe = line.trouble.is_some();
            let most_flights = if is_probe { 1 } else { FLIGHTS };
            while line.paused_until.is_none()
                && line.flights < most_flights
                && !line.queue.is_empty()
            {
                let (most_letters, shard) = (line.most_letters, *shard);
                let ids = line.queue.drain(..line.queue.len().min(most_letters));
                let parcels = ids.map(|id| self.channels[&id].parcel(id)).collect();
                flights.push(Flight {
                    to: to.clone(),
                    shard,
                    most_letters,
                    is_probe,
                    parcels,
                    fuel: 0,
                });
                line.flights += 1;
            }
        }
        flights
    }

    fn enqueue(&mut self, id: ChannelId, shard_of: impl Fn(&Destination, u32) -> Option<GroupId>) {
        let (to, bucket) = Destination::of_channel(&id.1).unwrap_or_default();
        let tracked = self.channels.get_mut(&id).expect("only a landing removes a channel");
        tracked.shard = shard_of(&to, tracked.progress.target.unwrap_or(bucket));
        let line = self.lines.entry((to, tracked.shard)).or_insert_with(|| Line {
            queue: VecDeque::new(),
            flights: 0,
            most_letters: self.usual_letters.unwrap_or(FIRST_LETTERS),
            paused_until: None,
            trouble: None,
        });
        line.queue.push_back(id);
    }

    /// Takes back the channels of a flight. An error concerns all of its line.
    pub(super) fn land(&mut self, flight: Flight, result: Result<(), String>) {
        let line = self.lines.get_mut(&(flight.to, flight.shard)).expect("it has a flight");
        line.flights -= 1;
        line.trouble = result.err().map(|error| Trouble::new(&error).after(line.trouble.as_ref()));
        line.paused_until = line.trouble.as_ref().map(resume_at);
        let ended: usize = flight.parcels.iter().map(|parcel| parcel.ended).sum();
        if ended > 0 {
            let affordable = FLIGHT_FUEL * ended as u64 / flight.fuel.max(1);
            let ramped = (4 * ended).clamp(FIRST_LETTERS, MOST_LETTERS).max(line.most_letters);
            line.most_letters = (affordable as usize).clamp(1, ramped);
            self.usual_letters = Some(line.most_letters);
        }
        // Those that did not fit go first next time.
        let (unread, read): (Vec<_>, Vec<_>) =
            flight.parcels.into_iter().partition(|parcel| parcel.ended == 0);
        unread.into_iter().chain(read).for_each(|parcel| self.take_back(parcel));
    }

    fn take_back(&mut self, parcel: Parcel) {
        let Parcel { id, mut progress, letters, rest, ended, trouble, release, .. } = parcel;
        if let Some(release) = release {
            self.releases.insert((id.clone(), release.1), release);
            self.release_at.get_or_insert_with(|| Instant::now() + RELEASE_AFTER);
        }
        let tracked = self.channels.get_mut(&id).expect("only its landing removes a channel");
        tracked.channel.note_attempt(letters.get(ended).map_or(rest, |next| next.number), rest);
        if tracked.channel.is_empty() {
            self.channels.remove(&id);
            return;
        }
        if let Some(oldest) = letters.get(ended).or(letters.last()) {
            progress.oldest_ms = Some(oldest.sent_ms);
        }
        progress.trouble.take_if(|_| ended > 0);
        match trouble {
            Some(trouble) => {
                let trouble = trouble.after(progress.trouble.as_ref());
                self.asleep.insert((resume_at(&trouble), id));
                progress.trouble = Some(trouble);
            }
            None => self.unsorted.push(id),
        }
        tracked.progress = progress;
    }

    /// The releases that are due.
    pub(super) fn releases(&mut self, now: Instant) -> Vec<Release> {
        if self.release_at.take_if(|due| *due <= now).is_none() {
            return Vec::new();
        }
        mem::take(&mut self.releases).into_values().collect()
    }

    /// The end of the first pause of a channel.
    pub(super) fn due(&self) -> Option<Instant> {
        let lines = self.lines.values().filter_map(|line| line.paused_until);
        lines.chain(self.asleep.first().map(|(due, _)| *due)).chain(self.release_at).min()
    }

    pub(super) fn hurry(&mut self) {
        self.unsorted.extend(mem::take(&mut self.asleep).into_iter().map(|(_, id)| id));
        self.lines.values_mut().for_each(|line| line.paused_until = None);
    }

    pub(super) fn trouble_of(&self, slot: Slot, letter: &Letter) -> Option<Trouble> {
        let id = (slot, letter.channel().into());
        if let Some(trouble) = self.calls.trouble_of(&id, letter.number) {
            return trouble;
        }
        let Some(tracked) = self.channels.get(&id) else {
            return self.failure.clone();
        };
        let line = self.lines.get(&(letter.to.clone(), tracked.shard));
        line.and_then(|line| line.trouble.clone()).or_else(|| tracked.progress.trouble.clone())
    }

    /// When the oldest letter was sent, and the distinct troubles.
    pub(super) fn survey(&self) -> (Option<u64>, BTreeSet<String>) {
        let channels =
            self.channels.values().map(|it| (it.progress.oldest_ms, &it.progress.trouble));
        let lines = self.lines.values().map(|line| (None, &line.trouble));
        let all = channels.chain(lines).chain([(None, &self.failure)]);
        let mut troubles =
            all.clone().filter_map(|(_, it)| it.as_ref().map(Trouble::summary)).collect();
        let oldest_call = self.calls.survey(&mut troubles);
        (all.filter_map(|(sent_ms, _)| sent_ms).chain(oldest_call).min(), troubles)
    }
}

impl Tracked {
    fn parcel(&self, id: ChannelId) -> Parcel {
        let (window, progress) = (self.channel.window(), self.progress.clone());
        let (letters, ended, trouble, release) = Default::default();
        Parcel { id, rest: window.range.start, window, progress, letters, ended, trouble, release }
    }
}

impl Flight {
    /// How many of a parcel's letters are worth reading.
    pub(super) fn most_of(&self, Parcel { progress, .. }: &Parcel) -> usize {
        match self.is_probe || progress.trouble.is_some() {
            true => 1,
            false => progress.run.map_or(WINDOW, |run| WINDOW.min(2 * run)),
        }
    }
}

impl Parcel {
    /// Leaves all but the first letters for a later flight.
    pub(super) fn cut(&mut self, letters: usize) {
        if let Some(next) = self.letters.get(letters) {
            (self.rest, self.progress.oldest_ms) = (next.number, Some(next.sent_ms));
            self.letters.truncate(letters);
        }
    }
}
