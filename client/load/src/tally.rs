//! The outcomes of calls: counts, latencies and failures.

use std::{collections::BTreeMap, time::Duration};

use hdrhistogram::Histogram;

use crate::{cluster::Answer, phase::Kind, timeline::Timeline, watchers::Deliveries};

/// Latencies are capped at this value.
const LONGEST_MICROS: u64 = 3600 * 1_000_000;
/// The histograms' precision, in significant decimal digits.
const DIGITS: u8 = 3;

/// The outcomes of calls so far.
#[derive(Clone, Debug)]
pub struct Tally {
    /// Latencies, in microseconds, of the calls of which an operation succeeded, and the
    /// waits of the unsent calls.
    pub latencies: Histogram<u64>,
    /// Calls of an open loop that were due but not sent when the phase ended.
    pub unsent: u64,
    /// The outcomes of the sent calls by their kind, in a phase that has several.
    pub kinds: BTreeMap<Kind, OfKind>,
    /// The CPU time that the servers used meanwhile, if it was measured.
    pub server_cpu: Option<Duration>,
    /// The events of the calls, if there were watchers.
    pub deliveries: Option<Deliveries>,
    /// Counts per interval, with `--report`.
    pub timeline: Option<Timeline>,
    /// Operations that succeeded.
    pub operations: u64,
    /// Successful gets that found no key.
    pub missing: u64,
    /// Operations that failed, by the kind of failure.
    pub errors: BTreeMap<String, Errors>,
}

/// The outcomes of one kind of operation.
#[derive(Clone, Debug)]
pub struct OfKind {
    /// Latencies, in microseconds, of those that succeeded.
    pub latencies: Histogram<u64>,
    pub failed: u64,
}

/// Failures of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Errors {
    pub operations: u64,
    /// The message of the first failure.
    pub message: String,
}

impl Tally {
    pub fn new() -> Self {
        Self {
            latencies: histogram(),
            unsent: 0,
            kinds: BTreeMap::new(),
            server_cpu: None,
            deliveries: None,
            timeline: None,
            operations: 0,
            missing: 0,
            errors: BTreeMap::new(),
        }
    }

    /// Operations that failed.
    pub fn failed(&self) -> u64 {
        self.errors.values().map(|errors| errors.operations).sum()
    }

    /// Counts a call.
    pub fn record(&mut self, latency: Duration, answer: Answer) {
        if answer.done > 0 {
            self.latencies.saturating_record(micros(latency));
        }
        self.operations += answer.done;
        self.missing += answer.missing;
        for failure in answer.failures {
            self.add_errors(failure.kind, failure.operations, failure.message);
        }
    }

    /// Counts a call of one operation under its kind, in addition to [`Tally::record`].
    pub fn record_kind(&mut self, kind: Kind, latency: Duration, answer: &Answer) {
        let of_kind = self.of_kind(kind);
        match answer.done {
            0 => of_kind.failed += 1,
            _ => of_kind.latencies.saturating_record(micros(latency)),
        }
    }

    /// Counts calls that were never sent. Their wait so far is a lower bound of their latency;
    /// without it, a stall at the end of a phase would not show in the percentiles.
    pub fn record_unsent(&mut self, waited: Duration, calls: u64) {
        self.latencies.saturating_record_n(micros(waited), calls);
        self.unsent += calls;
    }

    pub fn merge(&mut self, other: Self) {
        self.latencies.add(other.latencies).expect("all histograms have the same bounds");
        self.unsent += other.unsent;
        for (kind, theirs) in other.kinds {
            let ours = self.of_kind(kind);
            ours.latencies.add(theirs.latencies).expect("all histograms have the same bounds");
            ours.failed += theirs.failed;
        }
        self.operations += other.operations;
        self.missing += other.missing;
        for (kind, errors) in other.errors {
            self.add_errors(kind, errors.operations, errors.message);
        }
    }

    fn of_kind(&mut self, kind: Kind) -> &mut OfKind {
        self.kinds.entry(kind).or_insert_with(|| OfKind { latencies: histogram(), failed: 0 })
    }

    fn add_errors(&mut self, kind: String, operations: u64, message: String) {
        let errors = self.errors.entry(kind).or_insert(Errors { operations: 0, message });
        errors.operations += operations;
    }
}

pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LONGEST_MICROS, DIGITS)
        .expect("the bounds are in order and the digits are few")
}

pub fn micros(latency: Duration) -> u64 {
    u64::try_from(latency.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Failure;

    fn failed(kind: &str, operations: u64, message: &str) -> Answer {
        let (kind, message) = (kind.to_owned(), message.to_owned());
        Answer { failures: vec![Failure { kind, message, operations }], ..Answer::default() }
    }

    #[test]
    fn only_calls_that_did_something_have_a_latency() {
        let mut tally = Tally::new();
        tally.record(Duration::from_micros(700), Answer { done: 1, ..Answer::default() });
        tally.record(Duration::from_secs(10), failed("Timeout", 1, "no answer"));
        assert_eq!((tally.latencies.len(), tally.latencies.max()), (1, 700));
        assert_eq!(tally.operations, 1);
    }

    #[test]
    fn a_latency_beyond_the_longest_is_the_longest() {
        let mut tally = Tally::new();
        tally.record(Duration::MAX, Answer { done: 1, ..Answer::default() });
        assert!(tally.latencies.max() >= LONGEST_MICROS);
    }

    #[test]
    fn tallies_add_up_and_keep_the_first_message_of_each_kind() {
        let mut one = Tally::new();
        one.record(Duration::from_micros(100), Answer { done: 8, missing: 2, ..Answer::default() });
        one.record(Duration::ZERO, failed("NotLeader", 3, "ask node2"));
        let mut other = Tally::new();
        other.record(
            Duration::from_micros(300),
            Answer { done: 2, missing: 1, ..Answer::default() },
        );
        other.record(Duration::ZERO, failed("NotLeader", 4, "ask node3"));
        other.record(Duration::ZERO, failed("Timeout", 1, "no answer"));
        one.merge(other);

        assert_eq!((one.operations, one.missing), (10, 3));
        assert_eq!((one.latencies.len(), one.latencies.min(), one.latencies.max()), (2, 100, 300));
        let errors = |operations, message: &str| Errors { operations, message: message.to_owned() };
        let expected = [
            ("NotLeader".to_owned(), errors(7, "ask node2")),
            ("Timeout".to_owned(), errors(1, "no answer")),
        ];
        assert!(one.errors.into_iter().eq(expected));
    }
}
