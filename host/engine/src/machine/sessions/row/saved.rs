//! Outcomes in a backup, so that a retry after a restore is not applied a second time.
//!
//! Each outcome is a row of a block. Its key is the session and the sequence number, big endian. Its value is a
//! [`Row`] with this outcome alone, however long, and with its expiry in the shard's plain time.
//!
//! Invariant: a restore records an outcome as the command itself did. So it merges with the session's row, and
//! no block can leave a row that breaks the rules of sessions.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use prost::Message;
use raft_kv_storage::{ReadView, RowSink, ShardDescriptor, Slot, SlotChange, StorageError};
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
        for one in answered {
            if one.sequence < first.max(acked_below) || one.not_after_ms < now_ms {
                continue;
            }
            let mut apart = None;
            if one.is_apart() {
                let lost = || StorageError::Session("an outcome is missing".to_owned());
                let stored = self.view.outcome(session, one.sequence)?.ok_or_else(lost)?;
                apart = Some(decode_outcome(&stored)?);
            }
            let key = [session.1.to_be_bytes(), one.sequence.to_be_bytes()];
            let value = saved_value(one, apart, [acked_below, now_ms - self.time_ms]);
            if take(key.as_flattened(), &value).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// The last values of the sessions' rows that some whole batches have written, for a followed copy.
#[derive(Default)]
pub struct ChangedSessions(BTreeMap<(Slot, Vec<u8>), Vec<u8>>);

impl ChangedSessions {
    /// Takes the next change of the rows of sessions.
    pub fn note(&mut self, change: SlotChange<'_>) {
        match (change.key, change.value) {
            (Some(key), Some(value)) => {
                self.0.insert((change.slot, key.to_vec()), value.to_vec());
            }
            (Some(key), None) => {
                self.0.remove(&(change.slot, key.to_vec()));
            }
            (None, _) => self.0.retain(|(slot, _), _| *slot != change.slot),
        }
    }

    /// Offers their unacknowledged outcomes as rows of a backup. `ahead_ms` gives the lead of a slot's session time.
    ///
    /// # Errors
    /// If a row is malformed.
    pub fn offer(
        &self,
        ahead_ms: impl Fn(Slot) -> u64,
        mut take: impl FnMut(Slot, &[u8], &[u8]),
    ) -> Result<(), StorageError> {
        let sessions = self.0.iter().filter(|((_, key), _)| split_key(key).is_none());
        for ((slot, session), stored) in sessions {
            let (Row { acked_below, answered, .. }, ahead_ms) = (decode(stored)?, ahead_ms(*slot));
            for one in answered.into_iter().filter(|one| one.sequence >= acked_below) {
                let place = (*slot, [session.as_slice(), &one.sequence.to_be_bytes()].concat());
                let apart = match (one.is_apart(), self.0.get(&place)) {
                    (false, _) => None,
                    (true, Some(stored)) => Some(decode_outcome(stored)?),
                    // An earlier batch has stored it, so the copy has it already.
                    (true, None) => continue,
                };
                take(*slot, &place.1, &saved_value(one, apart, [acked_below, ahead_ms]));
            }
        }
        Ok(())
    }
}

/// The value of an outcome's row. `apart` is the outcome itself, if it is stored separately.
fn saved_value(
    mut one: Answered,
    apart: Option<CommandOutcome>,
    [acked_below, ahead_ms]: [u64; 2],
) -> Vec<u8> {
    if let Some(outcome) = apart {
        one.set(&outcome);
        one.set_kept(Kept::InRow);
    }
    one.not_after_ms = one.not_after_ms.saturating_sub(ahead_ms);
    Row { acked_below, answered: vec![one], ..Row::default() }.encode_to_vec()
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
