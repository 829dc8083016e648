//! The messages that a test host holds, with the bounds of a node's outbox.

use std::collections::{BTreeMap, VecDeque};

use super::endpoints::Call;
use crate::mail::{Destination, Message, Outcome, status};
use crate::{Failure, Place};

const MAX_ROWS: usize = 10_000;
const MAX_BYTES: usize = 16 << 20;
const MAX_OTHER_DESTINATIONS: usize = 16;

/// A message or HTTP call of a command that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The target's routing key, or the request's method and path.
    pub key: Vec<u8>,
    /// The target's command, or the request's headers and body.
    pub payload: Vec<u8>,
    /// The sending key.
    pub from: Vec<u8>,
    /// Empty without a callback.
    pub token: Vec<u8>,
    /// Set once the target has answered.
    pub outcome: Option<Outcome>,
    pub(super) to: (u32, String),
    pub(super) place: Place,
    pub(super) number: u64,
    pub(super) call: Call,
}

impl Sent {
    pub(super) fn new(message: &Message<'_>, place: Place) -> Self {
        let (kind, name) = message.to.parts();
        let [key, payload, from, token] =
            [message.key, message.payload, message.from, message.token].map(Vec::from);
        Self {
            key,
            payload,
            from,
            token,
            outcome: None,
            to: (kind, name.into()),
            place,
            number: 0,
            call: Call::default(),
        }
    }

    /// Its keyspace or endpoint.
    #[must_use]
    pub fn to(&self) -> Destination<'_> {
        match &self.to {
            (0, _) => Destination::Own,
            (1, name) => Destination::Keyspace(name),
            (_, name) => Destination::Endpoint(name),
        }
    }

    #[cfg(not(feature = "objects"))]
    pub(super) fn is_step(&self) -> bool {
        false
    }

    #[cfg(not(feature = "objects"))]
    fn is_turn(&self) -> bool {
        false
    }

    fn size(&self) -> usize {
        self.key.len() + self.payload.len() + self.from.len() + self.token.len()
    }
}

/// A message that failed without a callback, or whose callback failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The message, with its outcome.
    pub message: Sent,
    /// The failure of the target or of the callback.
    pub failure: Failure,
}

/// The rows and bytes that wait in one slot, by destination.
#[derive(Clone, Default)]
pub(super) struct Load(BTreeMap<(u32, String), (usize, usize)>);

impl Load {
    /// The result of `send`. A handler or callback is no new work.
    pub(super) fn admit(&self, sent: &Sent, is_new_work: bool) -> u32 {
        let others = self.0.keys().filter(|(_, name)| !name.is_empty()).count();
        match self.0.get(&sent.to) {
            _ if sent.is_turn() => status::SENT,
            Some(&(rows, bytes)) if is_new_work && (rows >= MAX_ROWS || bytes >= MAX_BYTES) => {
                status::FULL
            }
            None if sent.to() != Destination::Own && others >= MAX_OTHER_DESTINATIONS => {
                status::TOO_MANY_DESTINATIONS
            }
            _ => status::SENT,
        }
    }

    pub(super) fn add(&mut self, sent: &Sent) {
        let (rows, bytes) = self.0.entry(sent.to.clone()).or_default();
        (*rows, *bytes) = (*rows + 1, *bytes + sent.size());
    }

    pub(super) fn remove(&mut self, sent: &Sent) {
        if let Some((to, (rows @ 2.., bytes))) = self.0.remove_entry(&sent.to) {
            self.0.insert(to, (rows - 1, bytes - sent.size()));
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Outbox {
    pub(super) waiting: VecDeque<Sent>,
    pub(super) dead: Vec<DeadLetter>,
    /// The letters that ask for a workflow's turn, and how many each run has had.
    pub(super) turns: VecDeque<Sent>,
    #[cfg(feature = "objects")]
    pub(super) turn_counts: BTreeMap<Vec<u8>, u64>,
    #[cfg(feature = "objects")]
    pub(super) is_in_turn: bool,
    /// Why the first run since the last delivery is held.
    pub(super) held: Option<Failure>,
    loads: BTreeMap<u32, Load>,
    count: u64,
}

impl Outbox {
    pub(super) fn load(&mut self, slot: u32) -> &mut Load {
        self.loads.entry(slot).or_default()
    }

    pub(super) fn push_new(&mut self, sent: Sent) {
        if sent.is_turn() {
            return self.turns.push_back(sent);
        }
        self.count += 1;
        self.push(Sent { number: self.count, ..sent });
    }

    pub(super) fn push(&mut self, sent: Sent) {
        self.load(sent.place.slot).add(&sent);
        self.waiting.push_back(sent);
    }
}
