//! Judges a link, a disk, a replica, a node or an endpoint by what happened to the work that went through it.
//!
//! The owner of a part reports each failure, whatever its cause. A part that fails often enough is *failing*: it is
//! avoided and named until it has gone for a time, its *hold*, without another failure. The hold doubles with each
//! relapse, because a part that is avoided gets little work that could fail.
//!
//! This module reads no clock. It has the rules of all parts, and `docs/operate/faults.md` repeats them.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// Failures closer together than this have one cause, and count once.
const APART: Duration = Duration::from_millis(400);
/// The next hold is the shortest again after a part has worked for this long.
const FORGIVEN_AFTER: Duration = Duration::from_mins(16);
/// A part is on probation for this long after the last failure that met its rule.
const PROBATION: Duration = Duration::from_mins(2);

/// When one kind of part is failing, and for how long.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    failures: usize,
    within: Duration,
    shortest_hold: Duration,
    longest_hold: Duration,
}

impl Rule {
    /// The direct path to a node: a relay was faster, or connections on it keep breaking or stalling. The shortest
    /// hold spans so many races that a path which loses packets at intervals does not win them all.
    pub const PATH: Rule = Rule::new(1, 0, [10, 320]);
    /// The link to a node, on any path: a connection broke although the node kept running.
    pub const LINK: Rule = Rule::new(2, 120, [10, 40]);
    /// The same link: the network held up a connection. Only keep-alives show that, so the hold has to outlast
    /// the gaps between the few that are hit. A loss of 1 % hits one keep-alive in 25 s, and seldom meets this rule.
    pub const STALLS: Rule = Rule::new(5, 20, [30, 40]);
    /// The same stalls, by a rule that such a loss meets all the time. The link is not avoided for that.
    pub const LOSS: Rule = Rule::new(3, 120, [120, 120]);
    /// A node: most shards had no majority that it reached.
    pub const REACH: Rule = Rule::new(4, 10, [1, 4]);
    /// A replica: it was behind its leader by more than an election timeout.
    pub const REPLICA: Rule = Rule::new(1, 0, [3, 24]);
    /// The disk of the log: writes took far longer than on the other nodes.
    pub const SLOW_DISK: Rule = Rule::new(3, 30, [30, 960]);
    /// Either disk: a write did not end.
    pub const HUNG_DISK: Rule = Rule::new(1, 0, [5, 40]);
    /// A node: it refused a call for overload.
    pub const LOAD: Rule = Rule::new(1, 0, [10, 10]);
    /// An endpoint: attempts to call it failed.
    pub const ENDPOINT: Rule = Rule::new(3, 60, [30, 120]);

    const fn new(failures: usize, within_seconds: u64, hold_seconds: [u64; 2]) -> Self {
        Rule {
            failures,
            within: Duration::from_secs(within_seconds),
            shortest_hold: Duration::from_secs(hold_seconds[0]),
            longest_hold: Duration::from_secs(hold_seconds[1]),
        }
    }
}

/// The recent failures of one part.
#[derive(Clone, Debug)]
pub struct TrackRecord {
    rule: Rule,
    /// At most as many as the rule needs.
    failures: VecDeque<Instant>,
    /// The last failure that met the rule, and the hold after it.
    held: Option<(Instant, Duration)>,
}

impl TrackRecord {
    /// A part that has never failed.
    pub const fn new(rule: Rule) -> Self {
        TrackRecord { rule, failures: VecDeque::new(), held: None }
    }

    /// Takes the outcome of some work, and returns whether the part is failing.
    pub fn note(&mut self, has_failed: bool, now: Instant) -> bool {
        if has_failed && self.failures.back().is_none_or(|last| now >= *last + APART) {
            self.note_failure(now);
        }
        self.is_failing(now)
    }

    fn note_failure(&mut self, now: Instant) {
        let Rule { failures, within, shortest_hold, longest_hold } = self.rule;
        if self.failures.len() == failures {
            self.failures.pop_front();
        }
        self.failures.push_back(now);
        let hold = match self.held {
            Some((_, hold)) if self.is_failing(now) => hold,
            _ if self.failures.len() < failures || now > self.failures[0] + within => return,
            Some((_, hold)) if !self.is_forgiven(now) => (2 * hold).min(longest_hold),
            _ => shortest_hold,
        };
        self.held = Some((now, hold));
    }

    /// Whether the cluster avoids the part, and `status` names it.
    pub fn is_failing(&self, now: Instant) -> bool {
        self.held.is_some_and(|(at, hold)| now < at + hold)
    }

    /// Whether the part is failing, or was lately.
    pub fn is_on_probation(&self, now: Instant) -> bool {
        self.held.is_some_and(|(at, hold)| now < at + hold.max(PROBATION))
    }

    /// Whether no earlier hold counts any more.
    pub fn is_forgiven(&self, now: Instant) -> bool {
        self.held.is_none_or(|(at, hold)| now >= at + hold + FORGIVEN_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds in which the part is failing, if it fails in those that `fails` chooses.
    fn failing(rule: Rule, seconds: u64, fails: impl Fn(u64) -> bool) -> Vec<u64> {
        let (mut record, start) = (TrackRecord::new(rule), Instant::now());
        let is_failing = |at: &u64| record.note(fails(*at), start + Duration::from_secs(*at));
        (0..seconds).filter(is_failing).collect()
    }

    #[test]
    fn rare_failures_are_tolerated_and_those_of_one_moment_count_once() {
        assert_eq!(failing(Rule::SLOW_DISK, 1000, |at| at % 16 == 0), [0u64; 0]);
        let (mut record, now) = (TrackRecord::new(Rule::LINK), Instant::now());
        assert!((0..100).all(|ms| !record.note(true, now + Duration::from_millis(ms))));
    }

    #[test]
    fn a_part_is_avoided_until_a_hold_after_its_last_failure() {
        assert_eq!(failing(Rule::SLOW_DISK, 1000, |at| at < 10), Vec::from_iter(2..39));
    }

    #[test]
    fn a_part_that_fails_at_any_interval_within_its_longest_hold_ends_up_avoided() {
        for every in 1..320 {
            let found = failing(Rule::PATH, 4000, |at| at % every == 0);
            assert!(found.ends_with(&Vec::from_iter(2000..4000)), "every {every} s");
        }
    }

    #[test]
    fn each_relapse_doubles_the_hold_up_to_the_longest_until_the_part_is_forgiven() {
        let relapses = [0, 100, 200, 300, 400, 2000];
        let found = failing(Rule::HUNG_DISK, 3000, |at| relapses.contains(&at));
        let hold = |from: u64| found.iter().filter(|at| (from..from + 100).contains(*at)).count();
        assert_eq!(relapses.map(hold), [5, 10, 20, 40, 40, 5]);
    }
}
