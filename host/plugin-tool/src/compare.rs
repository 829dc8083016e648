//! Replays a plugin's native tests against its module in the sandbox, and compares the outcomes.
//!
//! Each test host of the SDK writes a [`Transcript`] of its calls with their outcomes.

use std::{fs, mem, path::Path};

use raft_kv_sandbox::{
    Executor, HostError, Invocation, Limits, MemoryStorage, PluginEngine, PluginModule, Reuse,
};
use raft_kv_sdk::record::{Call, Ending, Entry, FileError, Outcome, Step, Transcript};
use raft_kv_topology::fuel_advice::{self, ANY_ACTIVATION};

use crate::replay::backtrace;

/// The environment variable that makes test hosts write transcripts into a folder.
pub const RECORD_FOLDER: &str = "RAFTKV_TEST_RECORD";

/// A transcript cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}; is the plugin's SDK of another version?")]
pub struct RecordError(#[from] FileError);

/// The result of a replay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Test hosts.
    pub hosts: usize,
    /// Commands, wakes and migrations that were run again.
    pub commands: usize,
    /// Queries that were run again.
    pub queries: usize,
    /// The first mismatch.
    pub difference: Option<String>,
}

/// Reads all transcripts in a folder.
///
/// # Errors
/// If one cannot be read.
pub fn read(folder: &Path) -> Result<Vec<Transcript>, RecordError> {
    let failed = |error| FileError::Read(folder.to_owned(), error);
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        files.push(entry.map_err(failed)?.path());
    }
    files.sort();
    files.iter().map(|file| Transcript::read(file).map_err(RecordError)).collect()
}

/// Runs all of the transcripts with the module, each on storage of its own.
///
/// # Errors
/// If this machine cannot run the plugin.
pub fn run(
    engine: &PluginEngine,
    module: &PluginModule,
    transcripts: &[Transcript],
) -> Result<Report, HostError> {
    let mut report = Report { hosts: transcripts.len(), ..Report::default() };
    for transcript in transcripts {
        let mut executor = Executor::new(engine, Reuse::Keep)?;
        let (mut storage, mut limits) = (MemoryStorage::default(), Limits::default());
        for step in &transcript.steps {
            let (call, natively) = match step {
                Step::Row { slot, key, value } => {
                    storage.set(*slot, key, value.clone());
                    continue;
                }
                Step::Fuel(limit) => {
                    limits.fuel_per_command = *limit;
                    continue;
                }
                Step::Run(run) => &**run,
            };
            match call.entry {
                Entry::Query => report.queries += 1,
                Entry::Apply | Entry::Migrate | Entry::Wake => report.commands += 1,
            }
            let (invocation, lent) = (Invocation::from_record(call), mem::take(&mut storage));
            let rerun = executor.rerun(module, &limits, &invocation, Box::new(lent))?;
            storage = MemoryStorage::back(rerun.storage).unwrap_or_default();
            storage.take_sealed();
            storage.take_sent();
            if !natively.differences(&rerun.outcome).is_empty() {
                let details = match rerun.outcome.ending {
                    Ending::Fault { .. } => {
                        backtrace(engine, (module, &limits), &invocation, Box::new(storage))?
                    }
                    _ => natively.account(&rerun.outcome, ["natively", "in the module"]),
                };
                report.difference = Some(difference(call, [natively, &rerun.outcome], &details));
                return Ok(report);
            }
        }
    }
    Ok(report)
}

fn difference(call: &Call, [natively, sandboxed]: [&Outcome; 2], details: &[String]) -> String {
    let mut sandboxed = sandboxed.to_string();
    fuel_advice::add(&mut sandboxed, None, || ANY_ACTIVATION.to_owned());
    format!(
        "{} (log index {}, slot {}) comes out differently:\n  natively it {natively}\n  in the \
         module it {sandboxed}\n    {}\nWas the module built from these sources? Does the plugin \
         depend on the size of `usize`, on the order of a `HashMap`, on a `static`, or on a clock?",
        call.describe(),
        call.index,
        call.slot,
        details.join("\n    "),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{each, engine};

    /// Echoes the command and stores it under itself.
    const ECHO: &str = "(call $put (i32.const 4096) (local.get $n) (i32.const 4096) (local.get $n))
         (call $respond (i32.const 4096) (local.get $n))";

    fn record(lines: &str) -> Transcript {
        let seed = "00".repeat(32);
        let lines = lines.replace("SEED", &seed).replace("; ", "\n");
        Transcript::parse(format!("machine m::M\n{lines}").as_bytes()).unwrap()
    }

    fn compared(lines: &str) -> Report {
        run(engine(), &each(ECHO), &[record(lines)]).unwrap()
    }

    #[test]
    fn equal_outcomes_are_counted() {
        let report = compared(
            "row 3 6b 76; apply 3 1 0 0 SEED 61; ok 61; wrote 61 61; done; row 3 61 -; \
             apply 3 2 0 0 SEED .; ok .; wrote . .; done; apply 3 3 0 0 SEED 62",
        );
        assert_eq!(report, Report { hosts: 1, commands: 2, queries: 0, difference: None });
    }

    #[test]
    fn a_difference_is_reported_with_both_sides() {
        for (lines, words) in [
            ("apply 3 7 0 0 SEED 61; ok 62; wrote 61 61; done", r#"natively it answers "b""#),
            ("apply 3 7 0 0 SEED 61; ok 61; done", r#"it answers "a"; writes "a" = "a""#),
            ("apply 3 7 0 0 SEED 61; ok 61; wrote 61 -; done", r#"writes "a" = nothing"#),
            ("apply 3 7 0 0 SEED 61; failed 4 6e6f; done", "natively it fails (code 4): no"),
            ("query 3 7 0 0 SEED 61; ok 61; done", "the query \"a\" (log index 7, slot 3)"),
            ("fuel 9; apply 3 7 0 0 SEED 61; ok 61; done", "more than its 9 units of fuel"),
            ("migrate 3 7 0 0 SEED 61; ok 61; done", "the migration"),
        ] {
            let difference = compared(lines).difference.unwrap();
            assert!(difference.contains(words), "{lines}: {difference}");
        }
    }

    #[test]
    fn a_call_is_replayed_with_its_configuration() {
        let module = each(
            "(call $respond (i32.const 0) (i32.wrap_i64 (call $config (i32.const 0) (i32.const 9))))",
        );
        let lines =
            "apply 3 1 0 0 SEED . 6b - 0 6162; ok 6162; done; query 3 1 0 0 SEED .; ok .; done";
        let report = run(engine(), &module, &[record(lines)]).unwrap();
        assert_eq!(report, Report { hosts: 1, commands: 1, queries: 1, difference: None });
    }

    #[test]
    fn wakes_are_replayed_and_events_and_wake_times_compared() {
        let module = each(
            "(call $emit (i32.const 4096) (local.get $n) (i32.const 0) (call $is_wake))
             (call $wake_at (i64.const 50))",
        );
        let same = "apply 3 1 0 0 SEED 61; ok .; emitted 61 .; armed 50; done; \
                    wake 3 2 10 0 SEED .; ok .; emitted . 00; armed 50; done";
        let compared = |lines: &str| run(engine(), &module, &[record(lines)]).unwrap();
        assert_eq!(compared(same), Report { hosts: 1, commands: 2, queries: 0, difference: None });
        for (recorded, other, words) in [
            ("emitted 61", "emitted 62", r#"natively it answers ""; emits "b": """#),
            ("armed 50", "armed 51", "asks for a wake at 51 ms"),
            ("emitted . 00; ", "", "the wake"),
        ] {
            let difference = compared(&same.replace(recorded, other)).difference.unwrap();
            assert!(difference.contains(words), "{difference}");
        }
    }

    #[test]
    fn a_malformed_line_is_reported_with_its_number() {
        for (text, line) in [
            ("machine m\nwrote 61 61", 2),
            ("apply 1 1 0 0 00 61", 1),
            ("machine m\nrow 1 6 61", 2),
            ("machine m\nrow 1 61 -\nsomething", 3),
        ] {
            assert_eq!(Transcript::parse(text.as_bytes()).unwrap_err().line, line, "{text}");
        }
        assert!(matches!(read(Path::new("/nowhere")), Err(RecordError(FileError::Read(..)))));
    }
}
