//! Runs a node's record on a module in the sandbox, and reports how the outcomes compare.

mod storage;
#[cfg(test)]
mod tests;

use raft_kv_sandbox::{
    Executor, HostError, Invocation, Limits, MemoryStorage, PluginEngine, PluginModule,
    PluginStorage, Reuse, Tracer,
};
use raft_kv_sdk::record::{Call, Ending, Outcome, Plugin, Ranges, Record, Unrecorded, shown};
use serde_json::{Value, json};

use self::storage::RecordedStorage;
use crate::start::use_real_slots;

/// The names of the two outcomes.
const SIDES: [&str; 2] = ["recorded", "this build"];

/// Why a record cannot run on a module.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The names in the manifests differ.
    #[error("the record is of the plugin {recorded}, but this module is the plugin {built}")]
    OtherPlugin { recorded: String, built: String },
    /// Only the newer version has the steps down.
    #[error(
        "the record has layout {recorded}, but this module has the older layout {built}: replay it \
         with a version of layout {recorded} or later"
    )]
    NewerLayout { recorded: u32, built: u32 },
    /// The migration failed.
    #[error("the record's rows cannot be migrated from layout {recorded} to {built}: {reason}")]
    Migration { recorded: u32, built: u32, reason: String },
    /// The call needs rows that the record lacks.
    #[error(transparent)]
    Unrecorded(#[from] Unrecorded),
    /// This machine cannot run the plugin.
    #[error(transparent)]
    Host(HostError),
}

impl From<HostError> for ReplayError {
    fn from(error: HostError) -> Self {
        if let HostError::Storage(cause) = &error
            && let Some(unrecorded) = cause.own::<Unrecorded>()
        {
            return unrecorded.clone().into();
        }
        ReplayError::Host(error)
    }
}

/// A record, and its outcome with a module.
#[derive(Debug)]
pub struct Replay {
    /// The record.
    pub record: Record,
    /// The module's outcome.
    pub outcome: Outcome,
    /// The module's functions at its fault, innermost first.
    pub backtrace: Vec<String>,
    /// The record's slot after the call.
    pub(crate) storage: MemoryStorage,
}

/// Runs a record with its own limits. Rows of an older layout are migrated first, as if the slot had no others.
///
/// # Errors
/// If the record does not suit the module, or this machine cannot run the plugin.
pub fn run(
    engine: &PluginEngine,
    module: &PluginModule,
    record: Record,
) -> Result<Replay, ReplayError> {
    let manifest = &module.info().manifest;
    if record.plugin.name != manifest.name {
        let [recorded, built] =
            [&record.plugin.name, &manifest.name].map(|it| shown(it.as_bytes()));
        return Err(ReplayError::OtherPlugin { recorded, built });
    }
    use_real_slots(engine);
    let limits = Limits {
        fuel_per_command: record.fuel_limit,
        memory_bytes: usize::try_from(record.memory_bytes).unwrap_or(usize::MAX),
        fresh_instances: false,
    };
    let mut runner = Runner { executor: Executor::new(engine, Reuse::Never)?, module, limits };
    let mut storage = RecordedStorage::of(&record);
    let (recorded, built) = (record.plugin.layout.max(1), manifest.layout.unwrap_or(1));
    if recorded > built {
        return Err(ReplayError::NewerLayout { recorded, built });
    }
    if recorded < built {
        let call = record.migration(&manifest.version, built);
        let (outcome, migrated) = runner.run(&call, storage.knowing(Ranges::whole()))?;
        if !matches!(outcome.ending, Ending::Answer(_)) {
            let reason = format!("the migration {outcome}");
            return Err(ReplayError::Migration { recorded, built, reason });
        }
        storage = migrated.knowing(record.known_after(&outcome));
    }
    let (mut outcome, after) = runner.run(&record.call, storage.clone())?;
    outcome.has_incomparable_writes = recorded != built;
    let backtrace = match outcome.ending {
        Ending::Fault { .. } => {
            let invocation = Invocation::from_record(&record.call);
            backtrace(engine, (module, &limits), &invocation, Box::new(storage))?
        }
        _ => Vec::new(),
    };
    Ok(Replay { record, outcome, backtrace, storage: after.rows })
}

/// The functions at the fault of a call. `storage` holds the rows before the call.
pub(crate) fn backtrace(
    engine: &PluginEngine,
    (module, limits): (&PluginModule, &Limits),
    invocation: &Invocation,
    storage: Box<dyn PluginStorage>,
) -> Result<Vec<String>, HostError> {
    let backtrace = Tracer::new(engine)?
        .backtrace(module, |executor, twin| executor.rerun(twin, limits, invocation, storage))?;
    Ok(backtrace.lines())
}

struct Runner<'a> {
    executor: Executor,
    module: &'a PluginModule,
    limits: Limits,
}

impl Runner<'_> {
    fn run(
        &mut self,
        call: &Call,
        storage: RecordedStorage,
    ) -> Result<(Outcome, RecordedStorage), ReplayError> {
        let invocation = Invocation::from_record(call);
        let rerun =
            self.executor.rerun(self.module, &self.limits, &invocation, Box::new(storage))?;
        Ok((rerun.outcome.judged(call), RecordedStorage::back(rerun.storage)))
    }
}

impl Replay {
    /// Whether the module does not fault, and either mends a recorded fault or agrees with the recorded outcome.
    pub fn passes(&self) -> bool {
        self.outcome.passes(&self.record.outcome)
    }

    /// `same`, `mended`, `differs` or `faults`. The first two pass.
    pub fn verdict(&self) -> &'static str {
        match (self.passes(), self.outcome.is_fault(), self.record.outcome.is_fault()) {
            (_, true, _) => "faults",
            (false, ..) => "differs",
            (_, _, true) => "mended",
            _ => "same",
        }
    }

    /// The call, both outcomes with their backtraces, and their differences.
    pub fn lines(&self) -> Vec<String> {
        let Record { plugin: Plugin { name, version, .. }, method, call, .. } = &self.record;
        let ran = if method.is_empty() { "it".to_owned() } else { format!("the method {method}") };
        let mut lines = vec![
            format!("call        {}", call.describe()),
            format!("            {name} {version} ran {ran} at log index {}", call.index),
        ];
        let sides =
            [(&self.record.outcome, &self.record.backtrace), (&self.outcome, &self.backtrace)];
        for (name, (outcome, backtrace)) in SIDES.into_iter().zip(sides) {
            lines.push(format!("{name:12}{outcome}"));
            lines.extend(backtrace.iter().map(|frame| format!("              {frame}")));
        }
        if !self.outcome.is_fault() && !self.record.outcome.is_fault() {
            lines.extend(self.record.outcome.account(&self.outcome, SIDES));
        }
        if self.outcome.has_incomparable_writes {
            lines.push("the rows were migrated first, so the writes are not compared".to_owned());
        }
        lines.iter().map(|line| raft_kv_text::escape(line).into_owned()).collect()
    }

    /// The same for programs.
    pub fn json(&self) -> Value {
        let Record { plugin, method, call, outcome: recorded, backtrace, .. } = &self.record;
        json!({
            "plugin": plugin.name,
            "version": plugin.version,
            "key": text(&call.key),
            "method": method,
            "request": text(&call.input),
            "recorded": outcome_json(recorded, backtrace),
            "outcome": outcome_json(&self.outcome, &self.backtrace),
            "differences": self.outcome.differences(recorded).names(),
            "migrated": self.outcome.has_incomparable_writes,
            "verdict": self.verdict(),
            "passes": self.passes(),
        })
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn outcome_json(outcome: &Outcome, backtrace: &[String]) -> Value {
    let (answer, failure) = match &outcome.ending {
        Ending::Answer(answer) => (Some(text(answer)), None),
        Ending::Refusal { code, message } => {
            (None, Some(json!({ "kind": "failed", "code": code, "message": message })))
        }
        Ending::Fault { kind, message } => {
            let kind = kind.word().replace('-', "_");
            (None, Some(json!({ "kind": kind, "code": 0, "message": message })))
        }
    };
    json!({
        "answer": answer,
        "failure": failure,
        "writes": outcome.writes.len(),
        "events": outcome.events.len(),
        "messages": outcome.messages.len(),
        "backtrace": backtrace,
    })
}
