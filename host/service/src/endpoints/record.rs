//! The track record of an endpoint. A busy service has some errors, so a failure counts only among others.

use std::time::Instant;

use parking_lot::Mutex;
use raft_kv_common::track_record::{Rule, TrackRecord};

/// This many answers make up for one failed attempt.
const ANSWERS_PER_FAILURE: u32 = 4;
const MOST_OWED: u32 = 4 * ANSWERS_PER_FAILURE;

/// With the answers that the endpoint owes for its failures.
pub(super) struct Record(Mutex<(TrackRecord, u32)>);

impl Default for Record {
    fn default() -> Self {
        Record(Mutex::new((TrackRecord::new(Rule::ENDPOINT), 0)))
    }
}

impl Record {
    pub(super) fn note(&self, has_failed: bool, now: Instant) {
        let (record, owed) = &mut *self.0.lock();
        record.note(has_failed && *owed > 0, now);
        *owed = match has_failed {
            true => (*owed + ANSWERS_PER_FAILURE).min(MOST_OWED),
            false => owed.saturating_sub(1),
        };
    }

    pub(super) fn is_failing(&self, now: Instant) -> bool {
        let (record, owed) = &*self.0.lock();
        *owed > 0 && record.is_failing(now)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_endpoint_is_failing_if_more_than_a_fifth_of_its_attempts_do() {
        for (every, expected) in [(1, true), (2, true), (4, true), (5, false), (100, false)] {
            let (record, start) = (Record::default(), Instant::now());
            let at = |attempt: u32| start + Duration::from_millis(100) * attempt;
            (0..=1000).for_each(|attempt| record.note(attempt % every == 0, at(attempt)));
            assert_eq!(record.is_failing(at(1000)), expected, "one in {every}");
        }
    }
}
