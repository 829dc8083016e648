//! A run's seed, and what follows from it: the [causes](crate::object::cause) of its steps, the seeds of its
//! children and restarts, and its random numbers.
//!
//! The first half of a seed is the run's cause. The second half is secret, and only random numbers depend on it.
//! A run that an older SDK began has no cause there, and keeps that SDK's keys and numbers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::entry::Entry;
use super::journal::Journal;
use super::replay::{Replay, try_with};
use crate::mail::{Destination, Message};
use crate::object::cause::{self, Cause, Tally};
use crate::object::gist::{self, Drawn};
use crate::{QueryContext, entropy};

type Seed = [u64; 4];

/// Whether a run's random numbers depend on the signals that it has taken. If they did not, a restored run would
/// draw for one customer the id that it has drawn for another.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Salting {
    /// An older SDK has written the journal, and may have drawn without.
    #[default]
    Off,
    On,
    /// It has drawn numbers that an older SDK would not repeat.
    Used,
}

/// What one execution of the function has done so far.
#[derive(Default)]
pub(super) struct Keys {
    tally: Tally,
    /// How many steps of each likeness it has begun.
    alike: BTreeMap<u64, u64>,
    /// The methods of which a recorded step had other arguments than this code gives it.
    edited: BTreeSet<String>,
    /// A hash of the signals that it has taken, in their order.
    salt: u64,
}

/// Tells a step from the others of its journal, also after a restore has changed its number.
#[derive(Clone, Copy)]
pub(super) struct Identity {
    gist: u64,
    earlier: u64,
}

pub(super) fn bytes(seed: Seed) -> [u8; 32] {
    std::array::from_fn(|place| seed[place / 8].to_le_bytes()[place % 8])
}

fn words(bytes: [u8; 32]) -> Seed {
    std::array::from_fn(|place| u64::from_le_bytes(bytes.as_chunks().0[place]))
}

fn halves(seed: Seed) -> Option<(Cause, [u8; 16])> {
    let bytes = bytes(seed);
    Some((Cause::read(&bytes[..16])?, *bytes.last_chunk()?))
}

fn whole(cause: Cause, secret: [u8; 16]) -> [u8; 32] {
    std::array::from_fn(|place| [cause.0, secret][place / 16][place % 16])
}

impl Journal {
    /// Gives a new run its cause. Its secret stays freshly drawn, since readers can see a method's cause.
    pub(super) fn take_cause(&mut self, context: &QueryContext<'_>, name: &str) {
        let (mut seed, workflow) = (bytes(self.seed), self.summary.workflow.as_bytes());
        let cause = cause::derive(context, &[b"run", name.as_bytes(), workflow]);
        let cause = cause.unwrap_or_else(|| Cause::marked(seed.as_chunks().0[0]));
        seed[..16].copy_from_slice(&cause.0);
        (self.seed, self.salting) = (words(seed), Salting::On);
    }

    /// Gives a child the seed that its parent has stamped on its start.
    pub(super) fn inherit(&mut self, start: &[u8]) {
        self.seed = cause::read_stamp(start).map_or(self.seed, words);
    }

    /// Gives the journal after a restart its seed. The arguments can hold what signals have said.
    pub(super) fn follow(&mut self, old: &Self) {
        let mut seed = [0; 32];
        if let Some((cause, secret)) = halves(old.seed) {
            let arguments = [self.arguments.get().as_bytes()];
            let gist = gist::of(&arguments, self.began_ms, &Drawn::default());
            seed = whole(cause.derive(0, u64::MAX), cause::scramble(secret, gist, u64::MAX));
        } else {
            entropy::fill(bytes(old.seed), u64::MAX, &mut seed);
        }
        (self.seed, self.salting) = (words(seed), Salting::On);
    }

    /// What a signal adds to the run's salt, or 0. Its step stores that, since a layout step can convert its value.
    pub(super) fn salt_of(&self, name: &str, value: &[u8], now_ms: u64) -> u32 {
        match self.salting {
            Salting::Off => 0,
            _ => gist::of(&[name.as_bytes(), value], now_ms, &Drawn::default()) as u32 | 1,
        }
    }
}

impl Replay {
    /// Counts a step that sends a message, whether it is recorded or new.
    pub(super) fn identify(&mut self, entry: &Entry, message: Message<'_>) -> Identity {
        let (has_cause, likeness) = (halves(self.turn().journal.seed).is_some(), entry.likeness());
        let Keys { tally, alike, edited, .. } = &mut self.keys;
        let earlier = *alike.entry(likeness).and_modify(|count| *count += 1).or_default();
        if !has_cause {
            return Identity { gist: 0, earlier };
        }
        let [_, _, mut content] = cause::texts(message.to, message.key, message.payload);
        if entry.is_child {
            // The first line has the step's number.
            content = content.splitn(2, |byte| *byte == b'\n').last().unwrap_or_default();
        }
        let texts = [entry.target.as_bytes(), entry.method.as_bytes(), content];
        let gist = gist::of(&texts, self.time_ms, &tally.drawn);
        // The gists that were sent are not known then, so a count by gist could repeat a key.
        if edited.contains(&entry.method) {
            return Identity { gist: gist::join(gist, likeness), earlier };
        }
        Identity { gist, earlier: tally.count(gist) }
    }

    /// The key, the payload and the cause of a step's message, which has its sender and its token.
    pub(super) fn parts(&self, id: Identity, entry: &Entry, message: Message<'_>) -> [Vec<u8>; 3] {
        let (seed, Identity { gist, earlier }) = (self.turn().journal.seed, id);
        let (stamp, cause) = match (message.to, halves(seed)) {
            // Another keyspace would not answer a repeat, and the run needs the answer.
            (Destination::Keyspace(_), _) => Default::default(),
            (_, None) => {
                let method = entry.method.as_bytes();
                (Vec::new(), [&bytes(seed)[..], &earlier.to_le_bytes(), method].concat())
            }
            (to, Some((cause, secret))) => {
                let cause = cause.derive(gist, earlier);
                let stamp = match to {
                    Destination::Own if entry.is_child => {
                        let salted = gist::join(gist, self.keys.salt);
                        whole(cause, cause::scramble(secret, salted, earlier)).to_vec()
                    }
                    Destination::Own => cause.0.to_vec(),
                    _ => Vec::new(),
                };
                (stamp, cause.0.to_vec())
            }
        };
        [message.key.into(), cause::stamp(message, &stamp), cause]
    }

    /// Notes that this code gives a recorded step other arguments than were sent.
    pub(super) fn note_edit(&mut self, entry: &Entry) {
        self.keys.edited.insert(entry.method.clone());
    }

    /// Adds the salt of the step whose outcome the function sees next.
    pub(super) fn add_salt(&mut self, salt: u32) {
        if salt != 0 && self.turn().journal.salting != Salting::Off {
            self.keys.salt = gist::join(self.keys.salt, salt.into());
        }
    }
}

/// The salt for a random number that the function draws.
pub(super) fn use_salt() -> u64 {
    let salt = try_with(|replay| {
        replay.turn_mut().decision.is_salted |= replay.keys.salt != 0;
        replay.keys.salt
    });
    salt.unwrap_or(0)
}

/// Notes a UUID, and says whether a workflow has drawn it.
pub(in crate::object) fn note_drawn(bytes: [u8; 16]) -> bool {
    try_with(|replay| replay.keys.tally.drawn.note(bytes)).is_some()
}
