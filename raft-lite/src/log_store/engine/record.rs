//! A group's metadata in raft-engine: one small key-value with its hard state and log bounds,
//! rewritten in each batch that changes them.
//!
//! The end is there to find damage: entries that vanished from the log are
//! noticed when it is opened. Raft-engine's checksums cover the bytes.

use crate::{
    log_store::LogState,
    types::{HardState, Index, LogPosition, ReplicaId, Term},
};

/// The record's key among a group's key-values.
pub(super) const RECORD_KEY: &[u8] = b"r";

const VERSION: u8 = 1;
const NUMBERS: usize = 7;
/// Version, whether there is a vote, and the numbers in little endian.
const RECORD_BYTES: usize = 2 + NUMBERS * 8;

/// Encodes a group's state.
pub(super) fn encode(state: &LogState) -> Vec<u8> {
    let hard_state = &state.hard_state;
    let numbers: [u64; NUMBERS] = [
        hard_state.term.0,
        hard_state.vote.unwrap_or_default().0,
        hard_state.commit.0,
        state.start.index.0,
        state.start.term.0,
        state.last.index.0,
        state.last.term.0,
    ];
    let mut record = Vec::with_capacity(RECORD_BYTES);
    record.extend([VERSION, u8::from(hard_state.vote.is_some())]);
    record.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
    record
}

/// Decodes a group's state; the error says what is wrong with the record.
pub(super) fn decode(record: &[u8]) -> Result<LogState, String> {
    let &[VERSION, has_vote @ (0 | 1), ref rest @ ..] = record else {
        return Err("its record is of an unknown version".to_owned());
    };
    if record.len() != RECORD_BYTES {
        return Err(format!("its record has {} bytes instead of {RECORD_BYTES}", record.len()));
    }
    let mut numbers = rest.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    let mut next = || numbers.next().expect("the length was checked");
    let term = Term(next());
    let vote = ReplicaId(next());
    let hard_state =
        HardState { term, vote: (has_vote == 1).then_some(vote), commit: Index(next()) };
    let mut position = || LogPosition { index: Index(next()), term: Term(next()) };
    let (start, last) = (position(), position());
    if last.index < start.index {
        return Err("its record says that it ends before it begins".to_owned());
    }
    Ok(LogState { hard_state, start, last })
}

/// A group's record in the log store, decoded and encoded again.
pub fn recode_record(record: &[u8]) -> Option<Vec<u8>> {
    decode(record).ok().map(|state| encode(&state))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(vote: Option<ReplicaId>) -> LogState {
        LogState {
            hard_state: HardState { term: Term(1), vote, commit: Index(3) },
            start: LogPosition { index: Index(4), term: Term(5) },
            last: LogPosition { index: Index(6), term: Term(7) },
        }
    }

    #[test]
    fn record_is_read_back_as_written() {
        for vote in [None, Some(ReplicaId(2)), Some(ReplicaId(u64::MAX))] {
            assert_eq!(decode(&encode(&state(vote))), Ok(state(vote)));
        }
    }

    #[test]
    fn malformed_record_is_refused() {
        let record = encode(&state(None));
        for length in 0..record.len() {
            decode(&record[..length]).unwrap_err();
        }
        decode(&[record.as_slice(), &[0]].concat()).unwrap_err();
        decode(&[&[VERSION + 1], &record[1..]].concat()).unwrap_err();
        decode(&[&[VERSION, 2], &record[2..]].concat()).unwrap_err();
        let mut backwards = state(None);
        backwards.last.index = Index(3);
        decode(&encode(&backwards)).unwrap_err();
    }

    #[test]
    fn the_bytes_of_a_record_stay_as_they_are() {
        let samples =
            [("key", RECORD_KEY.to_vec()), ("record", encode(&state(Some(ReplicaId(2)))))];
        raft_kv_golden::check_stored("raft_log", &samples.into());
    }
}
