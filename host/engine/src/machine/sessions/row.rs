//! One session's row in one slot: the outcomes that its client may still ask for.

pub(in crate::machine) mod saved;

use bytes::Bytes;
use prost::Message;
use raft_kv_storage::StorageError;
use raft_lite::{Command, CommandFailure, CommandOutcome, Rejection};

use super::Admission;

/// Outcomes that a client may leave unacknowledged in one slot.
pub const MAX_OUTCOMES: usize = 1 << 17;
/// The largest response or failure message that is kept.
pub const MAX_KEPT_BYTES: usize = 16 << 10;
/// The charge to an entry for a retried command. It is the maximum answer size, because the answer
/// is not known yet if the original is in the same batch.
pub(crate) const REPEATED_BYTES: usize = MAX_KEPT_BYTES;
/// The largest outcome stored inline. Longer ones are stored separately.
pub(crate) const MAX_IN_ROW_BYTES: usize = 64;
/// The most bytes that one outcome adds to a row.
pub(crate) const OUTCOME_BYTES: usize = MAX_IN_ROW_BYTES + 32;
/// Shorter rows drop each outcome as soon as it is acknowledged. Longer ones drop them in bulk,
/// because a removal shifts all later outcomes.
const LONG_ROW: usize = 64;

/// The answer to a retry whose original took effect, but whose outcome was too long to keep.
const NOT_KEPT: CommandOutcome = CommandOutcome::Rejected(Rejection::AnswerNotKept);

/// A session's row, as stored.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Row {
    /// The client needs no outcome below this sequence number.
    #[prost(uint64, tag = "1")]
    acked_below: u64,
    /// `not_after` of all its commands is at most this.
    #[prost(uint64, tag = "2")]
    pub(super) expires_ms: u64,
    /// In the order of their sequence numbers. Some at the beginning may be acknowledged.
    #[prost(message, repeated, tag = "3")]
    answered: Vec<Answered>,
    /// A lower bound on `not_after` in `answered`.
    #[prost(uint64, tag = "4")]
    first_end_ms: u64,
    /// Only in a slot's cursor: the last session that was swept; 0 at the start of a round.
    #[prost(uint64, tag = "5")]
    pub(super) swept_until: u64,
    /// Only in a slot's cursor: the number of rows that are due to be swept.
    #[prost(uint64, tag = "6")]
    pub(super) rows_due: u64,
}

/// A command's outcome.
#[derive(Clone, PartialEq, Message)]
struct Answered {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(uint64, tag = "2")]
    not_after_ms: u64,
    /// The plugin's response, unless it failed.
    #[prost(bytes = "bytes", tag = "3")]
    response: Bytes,
    #[prost(message, optional, tag = "4")]
    failure: Option<Failure>,
    /// The fingerprint of the [`Command`].
    #[prost(fixed32, tag = "5")]
    fingerprint: u32,
    #[prost(enumeration = "Kept", tag = "6")]
    kept: i32,
    /// In memory only: the 1-based index of the batch's call that will supply the outcome.
    #[prost(uint64, tag = "15")]
    pending: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Failure {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint32, tag = "2")]
    code: u32,
    #[prost(string, tag = "3")]
    message: String,
}

/// Where an outcome is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
enum Kept {
    InRow = 0,
    /// Stored under its own key.
    Apart = 1,
    /// It was too long.
    Nowhere = 2,
}

/// The result of checking a command against its session's row.
pub(super) struct Admitted {
    pub(super) what: Admission,
    /// The outcome is stored separately.
    pub(super) is_apart: bool,
    /// Whether the row was modified.
    pub(super) changes: bool,
    /// Bytes of the row that had to be moved, or of the answer, roughly.
    pub(super) cost_bytes: usize,
}

impl Admitted {
    fn rejected(rejection: Rejection, changes: bool) -> Self {
        let what = Admission::Rejected(rejection);
        Admitted { what, is_apart: false, changes, cost_bytes: 0 }
    }
}

impl Row {
    /// The row's weight in the cache.
    pub(super) fn weight(&self) -> usize {
        1 + self.answered.len()
    }

    /// Frees the room that an earlier burst left, so that its memory stays in proportion to its weight.
    pub(super) fn trim(&mut self) {
        if self.answered.capacity() > 4 * self.weight() {
            self.answered.shrink_to(2 * self.weight());
        }
    }

    /// The approximate stored size. It does not depend on whether outcomes are still pending.
    pub(super) fn bytes(&self) -> usize {
        self.answered.len() * OUTCOME_BYTES
    }

    /// Decides whether a command runs at `now_ms`, as call `next_call` of its batch. Separately
    /// stored outcomes that are no longer needed are added to `gone`.
    pub(super) fn admit(
        &mut self,
        command: &Command,
        now_ms: u64,
        next_call: usize,
        gone: &mut Vec<u64>,
    ) -> Admitted {
        if command.not_after_ms < now_ms {
            return Admitted::rejected(Rejection::Expired, false);
        }
        if command.sequence < self.acked_below {
            return Admitted::rejected(Rejection::Answered, false);
        }
        self.expires_ms = self.expires_ms.max(command.not_after_ms);
        self.acked_below = self.acked_below.max(command.acked_below);
        let moved = self.forget(now_ms, gone);
        let place = match self.answered.binary_search_by_key(&command.sequence, |a| a.sequence) {
            Ok(place) => return self.answered[place].again(command),
            Err(_) if self.answered.len() >= MAX_OUTCOMES => {
                return Admitted::rejected(Rejection::SessionFull, true);
            }
            Err(place) => place,
        };
        self.first_end_ms = match self.answered.is_empty() {
            true => command.not_after_ms,
            false => self.first_end_ms.min(command.not_after_ms),
        };
        let moved = moved + self.answered.len() - place;
        let answered = Answered {
            sequence: command.sequence,
            not_after_ms: command.not_after_ms,
            fingerprint: command.fingerprint,
            pending: next_call as u64 + 1,
            ..Answered::default()
        };
        self.answered.insert(place, answered);
        let cost_bytes = moved * OUTCOME_BYTES;
        Admitted { what: Admission::Run, is_apart: false, changes: true, cost_bytes }
    }

    /// The result of [`Row::admit`] for a retry whose outcome is recorded. It changes nothing.
    pub(super) fn recall(&self, command: &Command, now_ms: u64) -> Option<Admitted> {
        let place = self.answered.binary_search_by_key(&command.sequence, |a| a.sequence).ok()?;
        let answered = &self.answered[place];
        let is_open = answered.not_after_ms >= now_ms && answered.sequence >= self.acked_below;
        is_open.then(|| answered.again(command))
    }

    /// Drops acknowledged and expired outcomes. Returns the number moved or visited in a long row.
    fn forget(&mut self, now_ms: u64, gone: &mut Vec<u64>) -> usize {
        let length = self.answered.len();
        let acked_below = self.acked_below;
        let acked = self.answered.partition_point(|answered| answered.sequence < acked_below);
        if now_ms > self.first_end_ms {
            let is_over = |a: &mut Answered| a.sequence < acked_below || a.not_after_ms < now_ms;
            let over = self.answered.extract_if(.., is_over);
            gone.extend(over.filter(Answered::is_apart).map(|answered| answered.sequence));
            let ends = self.answered.iter().map(|answered| answered.not_after_ms);
            self.first_end_ms = ends.min().unwrap_or(0);
        } else if acked > 0 && (length < LONG_ROW || 2 * acked >= length || length >= MAX_OUTCOMES)
        {
            let over = self.answered.drain(..acked);
            gone.extend(over.filter(Answered::is_apart).map(|answered| answered.sequence));
        } else {
            return 0;
        }
        if length < LONG_ROW { 0 } else { length }
    }

    /// Sequence numbers of the separately stored outcomes.
    pub(super) fn stored_apart(&self) -> impl Iterator<Item = u64> {
        self.answered
            .iter()
            .filter(|answered| answered.is_apart())
            .map(|answered| answered.sequence)
    }

    /// Fills in the pending outcomes. Long ones go to `store_apart`.
    pub(super) fn finish(
        &mut self,
        outcomes: &[CommandOutcome],
        store_apart: &mut dyn FnMut(u64, &[u8]),
    ) {
        let mut any_left_out = false;
        for answered in self.answered.iter_mut().filter(|answered| answered.pending != 0) {
            let outcome = &outcomes[answered.pending as usize - 1];
            if matches!(outcome, CommandOutcome::Rejected(_)) {
                any_left_out = true;
                continue;
            }
            answered.pending = 0;
            let bytes = outcome_bytes(outcome);
            if bytes > MAX_KEPT_BYTES {
                answered.set_kept(Kept::Nowhere);
            } else if bytes > MAX_IN_ROW_BYTES {
                let mut whole = Answered::default();
                whole.set(outcome);
                store_apart(answered.sequence, &whole.encode_to_vec());
                answered.set_kept(Kept::Apart);
            } else {
                answered.set(outcome);
            }
        }
        if any_left_out {
            self.answered.retain(|answered| answered.pending == 0);
        }
    }
}

impl Answered {
    fn is_apart(&self) -> bool {
        self.kept() == Kept::Apart
    }

    /// Handles a command that repeats this sequence number.
    fn again(&self, command: &Command) -> Admitted {
        if is_other(self.fingerprint, command.fingerprint) {
            return Admitted::rejected(Rejection::OtherCommand, true);
        }
        let what = match self.pending {
            0 if self.kept() == Kept::Nowhere => Admission::Known(NOT_KEPT),
            0 => Admission::Known(self.outcome()),
            pending => Admission::SameAs(pending as usize - 1),
        };
        Admitted { what, is_apart: self.is_apart(), changes: true, cost_bytes: REPEATED_BYTES }
    }

    fn outcome(&self) -> CommandOutcome {
        match self.failure.clone() {
            None => CommandOutcome::Applied(self.response.clone()),
            Some(Failure { kind, code, message }) => {
                CommandOutcome::Failed(CommandFailure { kind, code, message })
            }
        }
    }

    fn set(&mut self, outcome: &CommandOutcome) {
        match outcome {
            CommandOutcome::Applied(response) => self.response = response.clone(),
            CommandOutcome::Failed(failure) => {
                let CommandFailure { kind, code, message } = failure.clone();
                self.failure = Some(Failure { kind, code, message });
            }
            CommandOutcome::Rejected(_) => unreachable!("a rejected call has no outcome to keep"),
        }
    }
}

/// Whether two fingerprints prove that the commands differ. The top byte names the scheme, and
/// fingerprints of different schemes are not comparable.
fn is_other(one: u32, other: u32) -> bool {
    one != other && one >> 24 == other >> 24
}

/// The length of an outcome's response or message.
pub(super) fn outcome_bytes(outcome: &CommandOutcome) -> usize {
    match outcome {
        CommandOutcome::Applied(response) => response.len(),
        CommandOutcome::Failed(failure) => failure.message.len(),
        CommandOutcome::Rejected(_) => 0,
    }
}

/// The outcome for a duplicate within one batch: the same as for a retry in a later batch.
pub(in crate::machine) fn answer_again(outcome: &CommandOutcome) -> CommandOutcome {
    match outcome_bytes(outcome) > MAX_KEPT_BYTES {
        true => NOT_KEPT,
        false => outcome.clone(),
    }
}

pub(super) fn decode(stored: &[u8]) -> Result<Row, StorageError> {
    let row = Row::decode(stored).map_err(|error| StorageError::Session(error.to_string()))?;
    if row.answered.iter().any(|answered| answered.pending != 0) {
        return Err(StorageError::Session("a stored outcome is marked as pending".to_owned()));
    }
    Ok(row)
}

/// Decodes a separately stored outcome.
pub(super) fn decode_outcome(stored: &[u8]) -> Result<CommandOutcome, StorageError> {
    let answered = Answered::decode(stored);
    answered.map(|answered| answered.outcome()).map_err(|e| StorageError::Session(e.to_string()))
}

/// A stored row after a command that has `outcome` if it runs; `None` if the bytes are refused.
/// For fuzz targets.
#[doc(hidden)]
pub fn row_after(
    stored: &[u8],
    command: &Command,
    now_ms: u64,
    outcome: CommandOutcome,
) -> Option<Vec<u8>> {
    std::hint::black_box(decode_outcome(stored).ok());
    let mut row = decode(stored).ok()?;
    row.admit(command, now_ms, 0, &mut Vec::new());
    row.finish(&[outcome], &mut |_, _| {});
    Some(row.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trimmed_row_keeps_no_room_for_a_past_burst() {
        let mut row = Row { answered: vec![Answered::default(); 1000], ..Row::default() };
        row.answered.truncate(1);
        row.trim();
        assert_eq!(row.weight(), 2);
        assert!(row.answered.capacity() <= 8, "room for {}", row.answered.capacity());
    }

    #[test]
    fn the_bytes_of_a_row_stay_as_they_are() {
        let answered = Answered {
            sequence: 1,
            not_after_ms: 2,
            response: vec![3].into(),
            failure: Some(Failure { kind: 4, code: 5, message: "a".into() }),
            fingerprint: 6,
            kept: Kept::Apart as i32,
            pending: 0,
        };
        let row = Row {
            acked_below: 7,
            expires_ms: 8,
            answered: vec![answered],
            first_end_ms: 9,
            swept_until: 10,
            rows_due: 11,
        };
        raft_kv_golden::check_stored("sessions", &[("row", row.encode_to_vec())].into());
    }
}
