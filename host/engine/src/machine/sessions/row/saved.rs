//! Outcomes in a backup, so that a retry after a restore is not applied a second time.
//!
//! Each outcome is a row of a block. Its key is the session and the sequence number, big endian. Its value is a
//! [`Row`] with this outcome alone, however long, and with its expiry in the shard's plain time.
//!
//! Invariant: a restore records an outcome as the command itself did. So it merges with the session's row, and
//! no block can leave a row that breaks the rules of sessions.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use raft_kv_storage::{ReadView, RowSink, ShardDescriptor, Slot, StorageError};
use raft_kv_topology::rows::rows_of;
use raft_lite::{Command, CommandOutcome};

use super::{Answered, Kept, MAX_KEPT_BYTES, Row, decode, decode_outcome};

/// Stands for an answer that was too long to keep.
static TOO_LONG: [u8; MAX_KEPT_BYTES + 1] = [0; MAX_KEPT_BYTES + 1];

/// A shard at one position of its log.
pub(in crate::machine) struct SavedShard<'a> {
    pub view: &'a ReadView,
    pub shard: &'a ShardDescriptor,
    pub time_ms: u64,
}

impl SavedShard<'_> {
    /// Offers the outcomes that clients may still ask for, from the key `from` on, until `take` breaks.
    pub fn scan(
        &self,
        slot: Slot,
        from: &[u8],
        take: &mut RowSink<'_>,
    ) -> Result<(), StorageError> {
        let (from, mut failure) = (split_key(from).unwrap_or_default(), None);
        self.view.scan_sessions((slot, from.0), &mut |session, stored| {
            let session = session.first_chunk().map_or(0, |id| u64::from_be_bytes(*id));
            let first = if session == from.0 { from.1 } else { 0 };
            self.offer((slot, session), stored, first, take).unwrap_or_else(|error| {
                failure = Some(error);
                ControlFlow::Break(())
            })
        })?;
        failure.map_or(Ok(()), Err)
    }

    /// Offers the outcomes of one session, from the sequence number `first` on.
    fn offer(
        &self,
        session: (Slot, u64),
        stored: &[u8],
        first: u64,
        take: &mut RowSink<'_>,
    ) -> Result<ControlFlow<()>, StorageError> {
        let Row { acked_below, answered, .. } = decode(stored)?;
        let now_ms = self.shard.session_time(self.time_ms);
        for mut one in answered {
            if one.sequence < first.max(acked_below) || one.not_after_ms < now_ms {
                continue;
            }
            if one.is_apart() {
                let lost = || StorageError::Session("an outcome is missing".to_owned());
                let apart = self.view.outcome(session, one.sequence)?.ok_or_else(lost)?;
                one.set(&decode_outcome(&apart)?);
                one.set_kept(Kept::InRow);
            }
            one.not_after_ms -= now_ms - self.time_ms;
            let key = [session.1.to_be_bytes(), one.sequence.to_be_bytes()];
            let value = Row { acked_below, answered: vec![one], ..Row::default() };
            if take(key.as_flattened(), &value.encode_to_vec()).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// The commands of a block, without their slots and payloads, and their outcomes. None if it is malformed.
pub fn saved_outcomes(block: &[u8]) -> Option<Vec<(Command, CommandOutcome)>> {
    let read = |(key, value): (&[u8], &[u8])| {
        let (session, sequence) = split_key(key).filter(|(session, _)| *session != 0)?;
        let Row { acked_below, answered, .. } = decode(value).ok()?;
        let [one]: [Answered; 1] = answered.try_into().ok()?;
        let outcome = match one.kept() {
            Kept::InRow => one.outcome(),
            Kept::Nowhere => CommandOutcome::Applied(Bytes::from_static(&TOO_LONG)),
            Kept::Apart => return None,
        };
        let Answered { not_after_ms, fingerprint, .. } = one;
        let command = Command {
            session,
            sequence,
            not_after_ms,
            acked_below,
            fingerprint,
            ..Command::default()
        };
        Some((command, outcome))
    };
    rows_of(block)?.into_iter().map(read).collect()
}

fn split_key(key: &[u8]) -> Option<(u64, u64)> {
    let ([session, sequence], []) = key.as_chunks() else { return None };
    Some((u64::from_be_bytes(*session), u64::from_be_bytes(*sequence)))
}
