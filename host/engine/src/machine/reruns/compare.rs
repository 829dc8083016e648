//! Runs a trial's candidate on a sample, and compares its outcome with the running version's.

use raft_kv_sandbox::{Environment, PluginModule, Rerun};
use raft_kv_sdk::record::Differences;
use raft_kv_storage::ShardDescriptor;

use super::{
    Candidate, KeptCall, MethodCounts, NotCompared,
    record::Draft,
    sample::{Attempt, Sample},
    worker::{Finding, Worker},
};
use crate::machine::{
    activation::{ForkSwitch, Migrated},
    environment_of, limits_of,
    steps::AnyError,
};

/// The lines of an example's summary.
const SUMMARY_LINES: usize = 12;
/// A method's first differing calls all become examples.
const FIRST_EXAMPLES: u64 = 3;

impl MethodCounts {
    /// Whether a call is among its method's first that differ, or is the first with one of its kinds of difference.
    fn wants_example(&self, differences: Differences, is_mended: bool) -> bool {
        let kinds = [
            (differences.answers && !is_mended, self.answers - self.mended),
            (differences.writes, self.writes),
            (differences.events, self.events),
            (differences.messages, self.messages),
            (differences.faults, self.faults),
            (is_mended, self.mended),
        ];
        (!differences.is_empty() && self.differing < FIRST_EXAMPLES) || kinds.contains(&(true, 0))
    }
}

/// The first line of an example's summary. `deploy` tells the kinds of examples apart by it.
fn heading(differences: Differences, is_mended: bool) -> String {
    let cause = if is_mended { ": only the running version faults" } else { "" };
    format!("differs in {}{cause}", differences.names().join(", "))
}

impl Worker {
    /// `running` is the rerun that has repeated the sample's real outcome. `earlier` has the counts of its method.
    pub(super) fn compare(
        &mut self,
        sample: &Sample,
        (module, terms): &(PluginModule, Candidate),
        mut running: Rerun,
        earlier: &MethodCounts,
    ) -> Result<Finding, AnyError> {
        let before = &sample.shard.record.shard;
        let allowance = terms.allowance.unwrap_or(before.allowance);
        let config = terms.config.as_ref().unwrap_or(&before.config).clone();
        let after = ShardDescriptor { allowance, config, ..before.clone() };
        let mut invocation = sample.invocation.clone();
        let slots = invocation.call.environment.slots;
        invocation.call.environment = Environment { slots, ..environment_of(&after) };
        let switch = ForkSwitch { from: (sample.original().module, before), to: (module, &after) };
        // A migration keeps normal priority: it can be far longer than the calls that decide the keyspace's priority.
        let migrated = match switch.run(&self.executors, &sample.fork, &sample.invocation.call)? {
            Migrated::Unchanged => None,
            Migrated::Changed(fork) => Some(fork),
            Migrated::TooLong => return Ok(Finding::NotCompared(NotCompared::LongMigration)),
            Migrated::Failed(failure) => {
                let summary = format!(
                    "the candidate's migration of the slot fails: {failure}\n\
                     a record of this has all rows of the slot, also those of other keys"
                );
                return failed_migration(sample, running, &summary, earlier);
            }
        };
        let fork = migrated.as_ref().unwrap_or(&sample.fork);
        let attempt =
            Attempt { module, limits: limits_of(allowance), invocation: &invocation, fork };
        let tried = attempt.run(&self.executors, &self.priorities)?;
        if tried.is_unfinished {
            return Ok(Finding::NotCompared(NotCompared::LongRun));
        }
        let skips_writes = migrated.is_some();
        running.outcome.has_incomparable_writes = skips_writes;
        let is_mended = running.outcome.is_fault() && !tried.outcome.is_fault();
        let differences = match is_mended {
            true => Differences { answers: true, ..Differences::default() },
            false => running.outcome.differences(&tried.outcome),
        };
        if !earlier.wants_example(differences, is_mended) {
            return Ok(Finding::Compared { differences, is_mended, skips_writes, example: None });
        }
        let mut account = running.outcome.account(&tried.outcome, ["running", "candidate"]);
        account.truncate(SUMMARY_LINES);
        account.insert(0, heading(differences, is_mended));
        let backtrace = match tried.outcome.is_fault() {
            true => self.backtrace(attempt).lines(),
            false => Vec::new(),
        };
        let mut draft = Draft::of(sample, running);
        // The author's settings may be the cause of the difference.
        draft.record.call.config = after.config.to_vec();
        draft.record.fuel_limit = attempt.limits.fuel_per_command;
        draft.record.memory_bytes = attempt.limits.memory_bytes as u64;
        tried.reads.iter().for_each(|(start, end)| draft.record.known.add(start, end));
        // An object's steps see one row at a time, so a replay can migrate the object by itself. Another
        // plugin's migration may depend on any row, so its example has the migrated rows.
        let whole = if skips_writes { draft.with_whole_object(&sample.fork)? } else { None };
        if skips_writes {
            draft.record.plugin.layout = module.info().manifest.layout.unwrap_or(0);
        }
        let record = match whole {
            Some(text) => Ok(text),
            None => draft.finish(fork)?,
        };
        let example =
            KeptCall { summary: account.join("\n"), backtrace, record, ..sample.listed.clone() };
        let example = Some(Box::new(example));
        Ok(Finding::Compared { differences, is_mended, skips_writes, example })
    }
}

/// A migration that fails is a fault of the candidate, whatever the running version did.
fn failed_migration(
    sample: &Sample,
    running: Rerun,
    account: &str,
    earlier: &MethodCounts,
) -> Result<Finding, AnyError> {
    let differences = Differences { faults: true, ..Differences::default() };
    let mut example = None;
    if earlier.wants_example(differences, false) {
        let summary = format!("{}\n{account}", heading(differences, false));
        let mut draft = Draft::of(sample, running);
        draft.record.outcome.has_incomparable_writes = true;
        let too_large =
            "its slot is too large for a record: try the migration with `deploy --dry-run`";
        let record = draft.with_whole_slot(&sample.fork)?.ok_or_else(|| too_large.to_owned());
        example = Some(Box::new(KeptCall { summary, record, ..sample.listed.clone() }));
    }
    Ok(Finding::Compared { differences, is_mended: false, skips_writes: true, example })
}
