//! The calls that have left a shard's channels: those in memory, and failed ones for which there was no room.
//!
//! The latter are *shelved*: only the range of their numbers is kept, and a [sweep](super::sweep) reads them again.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_sdk::http::calls::LONGEST_PAUSE;
use raft_kv_storage::Slot;
use tokio::sync::Notify;

use super::{Trouble, plan::ChannelId};

/// `Retry-After` delays a pass for at most this time.
const LONGEST_SHELF_WAIT: Duration = Duration::from_secs(600);
const SHELVED: &str = "it has failed, and waits on disk for its next attempt: failing calls fill half of its endpoint's calls-in-memory";

/// A letter's slot and number.
pub(super) type CallKey = (Slot, u64);

#[derive(Default)]
pub(super) struct Roster {
    calls: BTreeMap<CallKey, Listed>,
    /// The endpoints that calls have found closed.
    closed: BTreeSet<String>,
    shelves: BTreeMap<ChannelId, Shelf>,
}

struct Listed {
    sent_ms: u64,
    /// A hash of its sending key.
    sender: u64,
    trouble: Option<Trouble>,
    is_closed: bool,
    wake: Arc<Notify>,
}

#[derive(Default)]
struct Shelf {
    /// The rest of the present pass, and when its oldest call was sent.
    pass: Option<(Range<u64>, u64)>,
    is_being_read: bool,
    /// The same for the next pass, and its time.
    next: Option<((Range<u64>, u64), Instant)>,
    /// That time moves no further.
    latest: Option<Instant>,
}

impl Roster {
    /// Gives the signal that ends the call's pause. None if it is listed already.
    pub(super) fn add(&mut self, key: CallKey, sent_ms: u64, from: &[u8]) -> Option<Arc<Notify>> {
        let Entry::Vacant(new) = self.calls.entry(key) else { return None };
        let (sender, wake) = (hash_of(from), Arc::default());
        let listed = Listed { sent_ms, sender, trouble: None, is_closed: false, wake };
        Some(Arc::clone(&new.insert(listed).wake))
    }

    pub(super) fn remove(&mut self, key: CallKey) {
        self.calls.remove(&key);
    }

    pub(super) fn has(&self, key: CallKey) -> bool {
        self.calls.contains_key(&key)
    }

    /// Gives the call's failures in a row.
    pub(super) fn note(&mut self, key: CallKey, trouble: Trouble) -> u32 {
        let Some(call) = self.calls.get_mut(&key) else { return 0 };
        call.is_closed = false;
        let trouble = trouble.after(call.trouble.as_ref());
        call.trouble.insert(trouble).attempts
    }

    pub(super) fn note_closed(&mut self, key: CallKey, endpoint: &str, error: &str) {
        if let Some(call) = self.calls.get_mut(&key) {
            call.trouble = Some(Trouble::new(&error).after(call.trouble.as_ref()));
            call.is_closed = true;
            self.closed.insert(endpoint.to_owned());
        }
    }

    /// Wakes the calls that wait for a grant or an endpoint, once any of those is there.
    pub(super) fn wake_opened(&mut self, is_open: impl Fn(&str) -> bool) {
        if self.calls.is_empty() || self.closed.iter().any(|endpoint| is_open(endpoint)) {
            self.closed.clear();
            for call in self.calls.values_mut().filter(|it| it.is_closed) {
                (call.is_closed, call.trouble) = (false, None);
                call.wake.notify_one();
            }
        }
    }

    /// Ends the present or the next pause of a key's calls, so that they find out that they were recalled.
    pub(super) fn wake_sender(&self, slot: Slot, from: &[u8]) {
        let (sender, calls) = (hash_of(from), self.calls.range((slot, 0)..=(slot, u64::MAX)));
        calls
            .filter(|(_, call)| call.sender == sender)
            .for_each(|(_, call)| call.wake.notify_one());
    }

    /// Ends the pauses of some calls, or of all, and those of the shelves.
    pub(super) fn hurry(&mut self, only: Option<&[CallKey]>) {
        let wake = |call: &Listed| call.wake.notify_waiters();
        let mut is_shelved = only.is_none();
        match only {
            Some(keys) => keys.iter().for_each(|key| match self.calls.get(key) {
                Some(call) => wake(call),
                None => is_shelved = true,
            }),
            None => self.calls.values().for_each(wake),
        }
        let passes = self.shelves.values_mut().filter_map(|shelf| shelf.next.as_mut());
        passes.filter(|_| is_shelved).for_each(|(_, due)| *due = Instant::now());
    }

    /// Takes a call out of memory, whose service asks it to wait this long.
    pub(super) fn shelve(&mut self, id: &ChannelId, number: u64, wait: Duration) {
        let Some(Listed { sent_ms, .. }) = self.calls.remove(&(id.0, number)) else { return };
        let (now, shelf) = (Instant::now(), self.shelves.entry(id.clone()).or_default());
        if shelf.next.is_none() {
            shelf.latest = Some(now + LONGEST_SHELF_WAIT);
        }
        let ((range, oldest_ms), due) =
            shelf.next.get_or_insert(((number..number + 1, sent_ms), now + LONGEST_PAUSE));
        *range = range.start.min(number)..range.end.max(number + 1);
        *oldest_ms = sent_ms.min(*oldest_ms);
        *due = shelf.latest.unwrap_or(now).min(now + wait).max(*due);
    }

    /// The ranges that are due to be read. Each must be given to [`Roster::swept`].
    pub(super) fn sweeps(&mut self, now: Instant) -> Vec<(ChannelId, Range<u64>)> {
        let idle = self.shelves.iter_mut().filter(|(_, shelf)| !shelf.is_being_read);
        let begin = |(id, shelf): (&ChannelId, &mut Shelf)| {
            if shelf.pass.is_none() {
                shelf.pass = shelf.next.take_if(|(_, due)| *due <= now).map(|(pass, _)| pass);
            }
            shelf.is_being_read = shelf.pass.is_some();
            Some((id.clone(), shelf.pass.as_ref()?.0.clone()))
        };
        idle.filter_map(begin).collect()
    }

    /// The calls of a channel's pass that are below a number are in memory, or gone.
    pub(super) fn swept(&mut self, id: &ChannelId, rest: u64) {
        let Some(shelf) = self.shelves.get_mut(id) else { return };
        shelf.is_being_read = false;
        shelf.pass.take_if(|(range, _)| {
            range.start = rest;
            range.is_empty()
        });
        if shelf.pass.is_none() && shelf.next.is_none() {
            self.shelves.remove(id);
        }
    }

    pub(super) fn has_shelves(&self) -> bool {
        !self.shelves.is_empty()
    }

    /// None if the letter has not left its channel.
    pub(super) fn trouble_of(&self, id: &ChannelId, number: u64) -> Option<Option<Trouble>> {
        if let Some(call) = self.calls.get(&(id.0, number)) {
            return Some(call.trouble.clone());
        }
        let is_shelved = self.shelves.get(id)?.passes().any(|(range, _)| range.contains(&number));
        is_shelved.then(|| Some(Trouble::new(&SHELVED)))
    }

    /// When the oldest call was sent. Adds the distinct troubles.
    pub(super) fn survey(&self, troubles: &mut BTreeSet<String>) -> Option<u64> {
        for trouble in self.calls.values().filter_map(|call| call.trouble.as_ref()) {
            if !troubles.contains(&trouble.error) {
                troubles.insert(trouble.summary());
            }
        }
        troubles.extend(self.has_shelves().then(|| SHELVED.to_owned()));
        let shelved = self.shelves.values().flat_map(Shelf::passes).map(|(_, sent_ms)| *sent_ms);
        self.calls.values().map(|call| call.sent_ms).chain(shelved).min()
    }
}

fn hash_of(key: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(key)
}

impl Shelf {
    fn passes(&self) -> impl Iterator<Item = &(Range<u64>, u64)> {
        self.pass.iter().chain(self.next.iter().map(|(pass, _)| pass))
    }
}
