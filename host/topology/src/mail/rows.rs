//! The values of a slot's mail rows. They name no node, group or absolute slot, so they can move as they are.

use bytes::Bytes;
use prost::{Enumeration, Message};

/// The kind of a destination, numbered as in the import `send`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
#[non_exhaustive]
pub enum Scope {
    Own = 0,
    Keyspace = 1,
    Endpoint = 2,
    /// The shard's leader, which takes a workflow's turn.
    Runner = 3,
}

/// A destination as its sender spelled it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
#[non_exhaustive]
pub struct Destination {
    #[prost(enumeration = "Scope", tag = "1")]
    pub scope: i32,
    /// Empty for the sender's own keyspace.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// A message, or a call to an endpoint.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Letter {
    /// Counts its slot's letters from 1.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// That of its slot's head when it was sent.
    #[prost(bytes = "bytes", tag = "2")]
    pub stream: Bytes,
    #[prost(message, required, tag = "3")]
    pub to: Destination,
    /// The target's slot in the own keyspace, a hash of the key for another, and 0 for an endpoint.
    #[prost(uint32, tag = "4")]
    pub bucket: u32,
    /// The target's routing key, or the method and path of an HTTP request.
    #[prost(bytes = "bytes", tag = "5")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    pub payload: Bytes,
    /// The sender's routing key.
    #[prost(bytes = "bytes", tag = "7")]
    pub from: Bytes,
    /// Empty without a callback.
    #[prost(bytes = "bytes", tag = "8")]
    pub token: Bytes,
    /// By its shard's time.
    #[prost(uint64, tag = "9")]
    pub sent_ms: u64,
    /// The handlers and callbacks between it and a client's command or a wake; more if it found its lane full.
    #[prost(uint32, tag = "10")]
    pub hops: u32,
    /// 16 bytes in a call to an endpoint, and in a message that has a cause.
    #[prost(bytes = "bytes", tag = "11")]
    pub idempotency_key: Bytes,
    /// Whether its callback can read [`Outcome::response`].
    #[prost(bool, tag = "12")]
    pub takes_response: bool,
    /// Whether its key follows from a cause.
    #[prost(bool, tag = "13")]
    pub has_cause: bool,
    /// Whether it is a workflow's step or turn.
    #[prost(bool, tag = "14")]
    pub is_step: bool,
    /// The trace context of the client's command that it follows from, if that had one.
    #[prost(bytes = "bytes", tag = "15")]
    pub trace: Bytes,
}

impl Letter {
    /// The bytes that count against its lane's allowance.
    pub fn size(&self) -> u64 {
        (self.key.len() + self.payload.len() + self.from.len() + self.token.len()) as u64
    }

    /// The cause of what its handler or callback sends; `role` tells those apart.
    pub(super) fn cause(&self, role: u8, stream: &[u8]) -> Bytes {
        match &self.idempotency_key[..] {
            [] => [&[role], stream, &self.number.to_le_bytes()].concat().into(),
            key => [&[role], key].concat().into(),
        }
    }
}

/// The counters of a slot's outbox.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Head {
    /// 16 random bytes, drawn anew in each generation: after a loss, numbers are given out again.
    #[prost(bytes = "bytes", tag = "1")]
    pub stream: Bytes,
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// The number of the newest letter.
    #[prost(uint64, tag = "3")]
    pub last: u64,
    #[prost(message, repeated, tag = "4")]
    pub lanes: Vec<Lane>,
    /// The number of dead letters.
    #[prost(uint64, tag = "5")]
    pub dead: u64,
}

impl Head {
    /// The number of waiting letters.
    pub fn waiting(&self) -> u64 {
        self.lanes.iter().map(|lane| lane.letters).sum()
    }
}

/// The waiting letters of a slot for one destination; at least one.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Lane {
    #[prost(message, required, tag = "1")]
    pub to: Destination,
    #[prost(uint64, tag = "2")]
    pub letters: u64,
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
}

/// Numbered as in the import `origin`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
#[non_exhaustive]
pub enum OutcomeKind {
    Done = 0,
    /// It took effect, and its answer was too long.
    AnswerNotKept = 1,
    /// It certainly had no effect.
    Refused = 2,
    Unknown = 3,
}

/// How a letter fared at its target.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Outcome {
    #[prost(enumeration = "OutcomeKind", tag = "1")]
    pub kind: i32,
    /// The code or the HTTP status of a refusal.
    #[prost(uint32, tag = "2")]
    pub code: u32,
    /// The answer, the refusal, or why neither is known.
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
    /// If it is unknown: the endpoint's last response, if any.
    #[prost(bytes = "bytes", tag = "4")]
    pub response: Bytes,
    /// For a workflow's step: its attempts, and the last error if there was any.
    #[prost(uint32, tag = "5")]
    pub attempts: u32,
    #[prost(string, tag = "6")]
    pub last_error: String,
}

impl Outcome {
    pub fn done(answer: impl Into<Bytes>) -> Self {
        Outcome { data: answer.into(), ..Outcome::default() }
    }

    pub fn answer_not_kept() -> Self {
        Outcome { kind: OutcomeKind::AnswerNotKept.into(), ..Outcome::default() }
    }

    pub fn refused(code: u32, data: impl Into<Bytes>) -> Self {
        Outcome { kind: OutcomeKind::Refused.into(), code, data: data.into(), ..Outcome::default() }
    }

    /// The outcome as a callback gets it, which may pass it on to an end user: without the text of a plugin's
    /// panic. The target has logged that. Only a proposer calls this, so old entries apply as before.
    #[must_use]
    pub fn without_internals(self) -> Self {
        match self.code == 1_000_500 && self.data.starts_with(b"internal: panic: ") {
            true => {
                Outcome::refused(self.code, "internal: panic: the details are in the plugin's log")
            }
            false => self,
        }
    }

    /// The same for a workflow's step, which keeps the text where only operators see it.
    #[must_use]
    pub fn for_step(self) -> Self {
        let shown = self.clone().without_internals();
        match shown == self {
            true => self,
            false => shown.after(1, &String::from_utf8_lossy(&self.data)),
        }
    }

    /// Adds a step's attempts and its last error.
    #[must_use]
    pub fn after(self, attempts: u32, error: &str) -> Self {
        let last_error = error[..error.floor_char_boundary(1024)].to_owned();
        Outcome { attempts, last_error, ..self }
    }

    /// The command that tells a step of those.
    pub fn tried(&self) -> Option<Bytes> {
        let Outcome { attempts, last_error, .. } = self;
        (*attempts > 0).then(|| format!("$tried {attempts} {last_error}").into())
    }

    pub fn unknown(reason: impl Into<Bytes>) -> Self {
        Outcome { kind: OutcomeKind::Unknown.into(), data: reason.into(), ..Outcome::default() }
    }

    /// Whether the letter took effect.
    pub fn is_done(&self) -> bool {
        matches!(self.kind(), OutcomeKind::Done | OutcomeKind::AnswerNotKept)
    }
}

/// A letter that failed without a callback, or whose callback failed.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct DeadLetter {
    #[prost(message, required, tag = "1")]
    pub letter: Letter,
    #[prost(message, required, tag = "2")]
    pub outcome: Outcome,
    /// The failure of its callback, if it has one.
    #[prost(string, optional, tag = "3")]
    pub callback_error: Option<String>,
}

/// What a target remembers of a channel and stream.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Mark {
    /// The highest number that has run.
    #[prost(uint64, tag = "1")]
    pub(super) last: u64,
    /// The outcomes that the source may not have settled, by number.
    #[prost(btree_map = "uint64, message", tag = "2")]
    pub(super) outcomes: std::collections::BTreeMap<u64, Outcome>,
    /// Only in the rows of [`seen`](super::seen).
    #[prost(bytes = "vec", tag = "3")]
    pub(super) seen: Vec<u8>,
}
