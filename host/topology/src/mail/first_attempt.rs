//! When a call that had to wait was first attempted.
//!
//! A service forgets an idempotency key a day after it has got it, so no attempt may begin later. A new leader has
//! to assume that an inherited call was attempted as soon as it was sent, unless this row tells it otherwise.
//!
//! Invariant: while a call's row has no time, no attempt has begun in that generation.

use bytes::Bytes;
use prost::Message;

use super::{Host, Letter, Receipt, Rows, Scope, first_attempt_key, settle::waiting};

/// The row beside a call's letter.
#[derive(Clone, Copy, PartialEq, Message)]
#[non_exhaustive]
pub struct FirstAttempt {
    #[prost(uint64, tag = "1")]
    generation: u64,
    /// None until a leader is about to make it.
    #[prost(uint64, optional, tag = "2")]
    time_ms: Option<u64>,
}

impl FirstAttempt {
    /// The earliest time at which a letter with this row may have been attempted; none if it was not.
    pub fn earliest_ms(row: Option<Self>, letter: &Letter, generation: u64) -> Option<u64> {
        match row {
            Some(FirstAttempt { time_ms: Some(time_ms), .. }) => Some(time_ms),
            Some(row) if row.generation == generation => None,
            // The writes that a new generation has lost may have had the time.
            _ => Some(letter.sent_ms),
        }
    }

    pub(super) fn remove<R: Rows>(rows: &mut R, letter: &Letter) -> Result<(), R::Error> {
        let key = first_attempt_key(letter.number);
        // A needless deletion would change the state hash of entries below feature level 6.
        if letter.to.scope() == Scope::Endpoint && rows.get(&key)?.is_some() {
            rows.set(&key, None);
        }
        Ok(())
    }
}

/// Writes a call's [`FirstAttempt`]. It requires feature level 6, and only the leader that makes the call may
/// append it: forwarded, it could deny an attempt of the next leader.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct NoteAttempt {
    #[prost(bytes = "bytes", tag = "1")]
    stream: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    channel: Bytes,
    #[prost(uint64, tag = "3")]
    number: u64,
    #[prost(message, required, tag = "4")]
    row: FirstAttempt,
}

impl NoteAttempt {
    /// Without a time, it says that no attempt has begun.
    pub fn of(letter: &Letter, generation: u64, time_ms: Option<u64>) -> Self {
        let (stream, channel) = (letter.stream.clone(), letter.channel().into());
        let row = FirstAttempt { generation, time_ms };
        NoteAttempt { stream, channel, number: letter.number, row }
    }

    /// The first time that is noted stays, so a late or repeated order changes nothing.
    pub(super) fn apply<H: Host>(&self, host: &mut H) -> Result<Receipt, H::Error> {
        let key = first_attempt_key(self.number);
        if waiting(host, &self.stream, &self.channel, self.number)?.is_some()
            && host.read::<FirstAttempt>(&key)?.is_none_or(|row| row.time_ms.is_none())
        {
            host.set(&key, Some(&self.row.encode_to_vec()));
        }
        Ok(Receipt { passed: 1, ..Receipt::default() })
    }
}
