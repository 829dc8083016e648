//! The results of one shard's commands and queries since its plugin was activated, by which a canary is judged.
//!
//! Each replica counts in memory, and starts again when its node does.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use parking_lot::{Mutex, MutexGuard};
use raft_kv_sandbox::{FailureKind, PluginFailure, PluginResult, QueryResult, RunEnd};

/// The SDK's code for stored data that the plugin cannot read (`codes::UNREADABLE`).
pub const UNREADABLE: u32 = 1_000_002;
/// Distinct failure codes that are tracked.
const MAX_CODES: usize = 64;
/// Characters of a fault that are quoted. Every report of the replica carries them.
const QUOTED_CHARS: usize = 300;
/// The minimum sample size for comparing failure rates.
const MIN_CALLS: u64 = 20;
/// The rise of a code's share of all commands, in percentage points, that counts as a regression.
const REGRESSION_POINTS: u64 = 50;

/// Runs are far fewer than calls, so this many failed ones are enough to tell a regression.
const MIN_FAILED_RUNS: u64 = 3;

/// The query by which `raft-kv-plugin deploy` has a canary read its objects.
pub(super) const PROBE: &[u8] = b"$check";

#[derive(Clone, Debug, Default)]
struct Counts {
    calls: u64,
    /// Calls that the plugin refused, by its code.
    refused: BTreeMap<u32, u64>,
}

impl Counts {
    /// The share of the calls that were refused with a code, if enough is known.
    fn percent(&self, code: u32) -> Option<u64> {
        let unlisted = (self.refused.len() < MAX_CODES).then_some(0);
        let refused = self.refused.get(&code).copied().or(unlisted)?;
        (self.calls >= MIN_CALLS).then(|| refused * 100 / self.calls)
    }
}

/// The commands, or the queries, since the activation and before it.
#[derive(Clone, Debug, Default)]
struct Comparison {
    now: Counts,
    before: Counts,
}

impl Comparison {
    fn successor(&self) -> Self {
        Comparison { now: Counts::default(), before: self.now.clone() }
    }

    fn regression(&self, what: &str) -> Option<String> {
        self.now.refused.keys().find_map(|code| {
            let (now, before) = (self.now.percent(*code)?, self.before.percent(*code)?);
            (now >= before + REGRESSION_POINTS).then(|| {
                format!("{now} % of the {what} ({before} % before) failed with code {code}")
            })
        })
    }

    fn warning(&self, what: &str) -> Option<String> {
        let (failed, calls) = (self.now.refused.values().sum::<u64>(), self.now.calls);
        (failed > 0 && calls.min(self.before.calls) < MIN_CALLS).then(|| {
            format!(
                "{failed} of {calls} {what} failed, nothing to compare with (that needs \
                 {MIN_CALLS} {what} before the switch and after it)"
            )
        })
    }
}

/// The workflow runs that are done or have failed.
#[derive(Clone, Debug, Default)]
struct Runs {
    ended: u64,
    failed: u64,
    last_error: String,
}

impl Runs {
    /// Without any run it is 0: a version that fails most runs must not pass for lack of a comparison.
    fn failed_percent(&self) -> u64 {
        (self.failed * 100).checked_div(self.ended).unwrap_or(0)
    }
}

/// A tally that the apply thread and all readers add to. A query that succeeds takes no lock.
#[derive(Default)]
pub(super) struct SharedTally {
    tally: Mutex<Tally>,
    successful_queries: AtomicU64,
}

impl SharedTally {
    pub(super) fn lock(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock()
    }

    /// Counts the queries that ran to their end.
    #[inline]
    pub(super) fn count_queries(&self, results: &[QueryResult]) {
        let mut successes = 0;
        for result in results {
            match result {
                QueryResult::Done(Ok(_)) => successes += 1,
                QueryResult::Done(Err(failure)) => {
                    let mut tally = self.lock();
                    tally.queries.now.calls += 1;
                    tally.count_failure(failure, |tally| &mut tally.queries);
                }
                QueryResult::OverBudget => {}
            }
        }
        self.successful_queries.fetch_add(successes, Ordering::Relaxed);
    }

    /// Counts a single query. Successful probes count separately, so as not to dilute failure
    /// rates.
    #[inline]
    pub(super) fn count_query(&self, result: &QueryResult, is_probe: bool) {
        match result {
            QueryResult::Done(Ok(_)) if is_probe => self.lock().probes += 1,
            _ => self.count_queries(std::slice::from_ref(result)),
        }
    }

    pub(super) fn read(&self) -> Tally {
        let mut tally = self.lock().clone();
        tally.queries.now.calls += self.successful_queries.load(Ordering::Relaxed);
        tally
    }
}

/// The results of a shard's commands and queries on this node since the last activation.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    faults: u64,
    first_fault: String,
    last_fault_at: Option<Instant>,
    last_wake_fault_at: Option<Instant>,
    refusals: u64,
    probes: u64,
    usual_fuel: u64,
    commands: Comparison,
    queries: Comparison,
    runs: Runs,
    runs_before: Runs,
}

impl Tally {
    /// The tally that the next activation starts with.
    pub(super) fn successor(&self) -> Tally {
        Tally {
            commands: self.commands.successor(),
            queries: self.queries.successor(),
            runs_before: self.runs.clone(),
            ..Tally::default()
        }
    }

    pub(super) fn count(&mut self, results: &[PluginResult]) {
        self.commands.now.calls += results.len() as u64;
        for failure in results.iter().filter_map(|result| result.as_ref().err()) {
            self.count_failure(failure, |tally| &mut tally.commands);
        }
    }

    fn count_failure(&mut self, failure: &PluginFailure, among: fn(&mut Self) -> &mut Comparison) {
        if failure.kind != FailureKind::Failed || failure.code == UNREADABLE {
            return self.count_fault(failure);
        }
        self.refusals += 1;
        let refused = &mut among(self).now.refused;
        if refused.len() < MAX_CODES || refused.contains_key(&failure.code) {
            *refused.entry(failure.code).or_default() += 1;
        }
    }

    pub(super) fn count_fault(&mut self, fault: &dyn Display) {
        if self.faults == 0 {
            self.first_fault = fault.to_string().chars().take(QUOTED_CHARS).collect();
        }
        self.faults += 1;
        self.last_fault_at = Some(Instant::now());
    }

    pub(super) fn count_run(&mut self, end: RunEnd) {
        self.runs.ended += 1;
        if let RunEnd::Failed(error) = end {
            self.runs.failed += 1;
            self.runs.last_error = error.chars().take(QUOTED_CHARS).collect();
        }
    }

    /// The workflow runs that have failed, and those that are done or have failed.
    pub fn failed_runs(&self) -> (u64, u64) {
        (self.runs.failed, self.runs.ended)
    }

    /// Describes the failed runs, if there are this many and their share has risen by these percentage points.
    fn rise_of_failed_runs(&self, count: u64, points: u64) -> Option<String> {
        let Runs { ended, failed, last_error } = &self.runs;
        let Runs { ended: ended_before, failed: failed_before, .. } = self.runs_before;
        let has_risen = self.runs.failed_percent() >= self.runs_before.failed_percent() + points;
        (*failed >= count && has_risen).then(|| {
            format!(
                "{failed} of {ended} workflow runs failed ({failed_before} of {ended_before} before; the last: \
                 {last_error})"
            )
        })
    }

    /// Also for a fault that recurs, and is not counted again.
    pub(super) fn date_wake_fault(&mut self) {
        self.last_fault_at = Some(Instant::now());
        self.last_wake_fault_at = self.last_fault_at;
    }

    /// Notes the fuel of a batch. The estimate rises at once, and at most halves with each batch.
    pub(super) fn note_fuel(&mut self, fuel: u64, commands: usize) {
        if let Some(average) = fuel.checked_div(commands as u64) {
            self.usual_fuel = average.max(self.usual_fuel / 2);
        }
    }

    pub(super) fn usual_fuel(&self) -> u64 {
        self.usual_fuel
    }

    /// Commands that ran.
    pub fn commands(&self) -> u64 {
        self.commands.now.calls
    }

    /// Queries that ran.
    pub fn queries(&self) -> u64 {
        self.queries.now.calls + self.probes
    }

    /// Whether probes have succeeded, and no other command or query ran.
    pub fn has_only_probes(&self) -> bool {
        self.probes > 0 && self.commands.now.calls + self.queries.now.calls == 0
    }

    /// Commands and queries that failed with one of the plugin's own codes.
    pub fn refusals(&self) -> u64 {
        self.refusals
    }

    /// Commands and queries that trapped, exceeded a limit or could not read the stored data, and failed wakes.
    pub fn faults(&self) -> u64 {
        self.faults
    }

    /// The kind and message of the first fault; empty if there was none.
    pub fn first_fault(&self) -> &str {
        &self.first_fault
    }

    /// When the last fault occurred here, which may have been in a replay of the log.
    pub fn last_fault_at(&self) -> Option<Instant> {
        self.last_fault_at
    }

    /// Likewise for the faults of timers and gradual steps alone.
    pub fn last_wake_fault_at(&self) -> Option<Instant> {
        self.last_wake_fault_at
    }

    /// Describes a failure code, or failed runs, if they are much more frequent than before the activation.
    pub fn regression(&self) -> Option<String> {
        (self.commands.regression("commands").or_else(|| self.queries.regression("queries")))
            .or_else(|| self.rise_of_failed_runs(MIN_FAILED_RUNS, REGRESSION_POINTS))
    }

    /// Describes the failures, if more runs fail than before, or too few calls ran to tell a regression.
    pub fn warning(&self) -> Option<String> {
        (self.rise_of_failed_runs(1, 1).or_else(|| self.commands.warning("commands")))
            .or_else(|| self.queries.warning("queries"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusals(code: u32, count: usize) -> Vec<PluginResult> {
        vec![Err(PluginFailure { kind: FailureKind::Failed, code, message: String::new() }); count]
    }

    #[test]
    fn queries_are_judged_apart_from_commands() {
        let shared = SharedTally::default();
        let done = |results: Vec<_>| results.into_iter().map(QueryResult::Done).collect::<Vec<_>>();
        shared.count_queries(&done(vec![Ok(bytes::Bytes::new()); 30]));
        let next = SharedTally::default();
        *next.lock() = shared.read().successor();
        next.lock().count(&vec![Ok(bytes::Bytes::new()); 1000]);
        next.count_queries(&done(refusals(7, 20)));
        next.count_queries(&[QueryResult::OverBudget]);
        assert_eq!(next.read().queries(), 20);
        (0..1000).for_each(|_| next.count_query(&QueryResult::Done(Ok("null".into())), true));
        let tally = next.read();
        assert_eq!((tally.queries(), tally.refusals()), (1020, 20));
        assert_eq!(
            tally.regression().unwrap(),
            "100 % of the queries (0 % before) failed with code 7"
        );
    }

    #[test]
    fn failed_runs_are_a_regression_unless_they_were_as_usual_before() {
        let end = |tally: &mut Tally, done: usize, failed: usize| {
            (0..done).for_each(|_| tally.count_run(RunEnd::Done));
            (0..failed).for_each(|_| tally.count_run(RunEnd::Failed("taken: no".into())));
        };
        let mut first = Tally::default();
        end(&mut first, 0, 2);
        assert_eq!(first.regression(), None);
        assert!(first.warning().unwrap().starts_with("2 of 2 workflow runs failed"));
        end(&mut first, 2, 1);
        let expected = "3 of 5 workflow runs failed (0 of 0 before; the last: taken: no)";
        assert_eq!(first.regression().unwrap(), expected);
        let mut second = first.successor();
        end(&mut second, 4, 6);
        assert_eq!((second.regression(), second.warning()), (None, None));
    }

    #[test]
    fn unreadable_data_is_the_plugins_fault_and_other_refusals_are_not() {
        let mut tally = Tally::default();
        tally.count(&refusals(1, 3));
        tally.count(&refusals(UNREADABLE, 2));
        assert_eq!((tally.commands(), tally.faults()), (5, 2));
        assert_eq!(tally.successor().faults(), 0);
    }

    #[test]
    fn a_code_is_a_regression_only_if_it_was_much_rarer_before() {
        let mut old = Tally::default();
        old.count(&refusals(1, 30));
        assert_eq!(old.regression(), None, "there is nothing to compare with");
        assert!(old.warning().unwrap().starts_with("30 of 30 commands failed"));
        let mut new = old.successor();
        new.count(&refusals(1, 30));
        new.count(&refusals(2, 10));
        assert_eq!((new.regression(), new.warning()), (None, None));
        new.count(&refusals(2, 80));
        assert_eq!(
            new.regression().unwrap(),
            "75 % of the commands (0 % before) failed with code 2"
        );
    }
}
