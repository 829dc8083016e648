//! Replays a plugin's native tests against its module in the sandbox, and compares the outcomes.
//!
//! The SDK's test host writes records, in the format of `sdk/src/testing/record.rs`. Each holds one
//! host's commands and queries with their outcomes.

use std::{fs, path::Path};

use bytes::Bytes;
use raft_kv_sandbox::{
    Call, Environment, Executor, FailureKind, HostError, Limits, MAX_MESSAGE_BYTES, MemoryStorage,
    PluginEngine, PluginFailure, PluginModule, PluginResult, QueryResult, Reuse, Seed,
};

use super::outcome::{Effects, Outcome, Sent, shown_bytes};

/// The environment variable that makes test hosts write records into a folder.
pub const RECORD_FOLDER: &str = "RAFTKV_TEST_RECORD";

/// Why records cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// A record cannot be read.
    #[error("cannot read the record {path}: {source}")]
    Read { path: String, source: std::io::Error },
    /// A line is malformed.
    #[error(
        "the record {path} cannot be read at line {line}: is the plugin's SDK of another version?"
    )]
    Line {
        path: String,
        /// Which line, from 1.
        line: usize,
    },
}

/// The recorded steps of one test host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The type of its state machine.
    pub machine: String,
    steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// The test changed a row directly.
    Row { slot: u32, key: Vec<u8>, value: Option<Vec<u8>> },
    /// The test set the fuel limit of the calls that follow.
    Fuel(u64),
    /// A call and its outcome.
    Run { what: What, call: RecordedCall, came: Box<Outcome> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    Apply,
    Query,
    Migrate,
    Wake,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct RecordedCall {
    slot: u32,
    index: u64,
    time_ms: u64,
    position: u32,
    generation: u64,
    seed: [u8; 32],
    input: Vec<u8>,
    key: Vec<u8>,
    caller: Option<Vec<u8>>,
    config: Vec<u8>,
    origin: Option<Box<[u8]>>,
}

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

/// Reads all records in a folder.
///
/// # Errors
/// If one cannot be read.
pub fn read(folder: &Path) -> Result<Vec<Record>, RecordError> {
    let failed =
        |path: &Path, source| RecordError::Read { path: path.display().to_string(), source };
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).map_err(|error| failed(folder, error))? {
        files.push(entry.map_err(|error| failed(folder, error))?.path());
    }
    files.sort();
    let read = |path: &std::path::PathBuf| {
        let text = fs::read_to_string(path).map_err(|error| failed(path, error))?;
        parse(&text).map_err(|line| RecordError::Line { path: path.display().to_string(), line })
    };
    files.iter().map(read).collect()
}

/// Runs all of the records with the module, each on storage of its own.
///
/// # Errors
/// If this machine cannot run the plugin.
pub fn run(
    engine: &PluginEngine,
    module: &PluginModule,
    records: &[Record],
) -> Result<Report, HostError> {
    let mut report = Report { hosts: records.len(), ..Report::default() };
    for record in records {
        let mut host = Host {
            module,
            executor: Executor::new(engine, Reuse::Keep)?,
            storage: MemoryStorage::default(),
            limits: Limits::default(),
        };
        for step in &record.steps {
            let (what, call, natively) = match step {
                Step::Row { slot, key, value } => {
                    host.storage.set(*slot, key, value.clone());
                    continue;
                }
                Step::Fuel(limit) => {
                    host.limits.fuel_per_command = *limit;
                    continue;
                }
                Step::Run { what, call, came } => (*what, call, &**came),
            };
            match what {
                What::Query => report.queries += 1,
                What::Apply | What::Migrate | What::Wake => report.commands += 1,
            }
            let came = host.run(what, call)?;
            if came != *natively {
                report.difference = Some(format!(
                    "{} {} (log index {}, slot {}) comes out differently:\n  natively it {natively}\n  \
                     in the module it {came}\nWas the module built from these sources? Does the plugin \
                     depend on the size of `usize`, on the order of a `HashMap`, on a `static`, or on a clock?",
                    match what {
                        What::Apply => "the command",
                        What::Query => "the query",
                        What::Migrate => "the migration",
                        What::Wake => "the wake",
                    },
                    shown_bytes(&call.input),
                    call.index,
                    call.slot,
                ));
                return Ok(report);
            }
        }
    }
    Ok(report)
}

/// The module on storage in memory.
struct Host<'a> {
    module: &'a PluginModule,
    executor: Executor,
    storage: MemoryStorage,
    limits: Limits,
}

impl Host<'_> {
    fn run(&mut self, what: What, recorded: &RecordedCall) -> Result<Outcome, HostError> {
        let RecordedCall {
            slot,
            index,
            time_ms,
            position,
            generation,
            seed,
            input,
            key,
            caller,
            config,
            origin,
        } = recorded.clone();
        let seed = Seed::Given(seed);
        let call = Call {
            slot,
            environment: Environment::configured(config.into()),
            index,
            time_ms,
            position,
            generation,
            seed,
            payload: input.into(),
            key: Some(key.into()),
            caller: caller.map(Bytes::from),
            is_wake: what == What::Wake,
            may_take_turn: false,
        };
        let storage = Box::new(std::mem::take(&mut self.storage));
        let (module, limits) = (self.module, self.limits);
        let batch = match what {
            What::Apply | What::Wake => match origin {
                Some(origin) => {
                    self.executor
                        .apply_mail(module, &limits, call.clone(), (origin.into(), 1), storage)?
                        .0
                }
                None => self.executor.apply(module, &limits, vec![call.clone()], storage)?,
            },
            What::Migrate => self.executor.migrate(
                module,
                &limits,
                limits.fuel_per_command,
                call.clone(),
                storage,
            )?,
            What::Query => {
                let answered = self.executor.query_one(module, &limits, None, call, storage)?;
                self.storage = MemoryStorage::back(answered.storage).unwrap_or_default();
                let QueryResult::Done(result) = answered.result else {
                    unreachable!("the query has no inline budget")
                };
                return Ok(Outcome { time_ms, result, effects: Effects::default() });
            }
        };
        let mut outcomes = Outcome::of_batch(&[call], batch, &mut self.storage);
        Ok(outcomes.pop().expect("the first command of a batch always runs"))
    }
}

/// Parses a record, or returns the number of the bad line. An unfinished run comes from a failed
/// test, and is ignored.
fn parse(text: &str) -> Result<Record, usize> {
    let mut record = Record { machine: String::new(), steps: Vec::new() };
    let mut open = None;
    for (number, line) in (1_usize..).zip(text.lines()) {
        take(&mut record, &mut open, line).ok_or(number)?;
    }
    Ok(record)
}

/// A run whose lines are being read.
struct Open {
    what: What,
    call: RecordedCall,
    result: Option<PluginResult>,
    effects: Effects,
}

/// Parses one line; `None` if it is invalid at this point.
fn take(record: &mut Record, open: &mut Option<Open>, line: &str) -> Option<()> {
    let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
    let mut fields = rest.split(' ');
    match (word, &mut *open) {
        ("machine", None) => rest.clone_into(&mut record.machine),
        ("fuel", None) => record.steps.push(Step::Fuel(rest.parse().ok()?)),
        ("row", None) => record.steps.push(Step::Row {
            slot: fields.next()?.parse().ok()?,
            key: bytes(fields.next()?)?,
            value: value(fields.next()?)?,
        }),
        ("apply" | "query" | "migrate" | "wake", None) => {
            let what = match word {
                "apply" => What::Apply,
                "query" => What::Query,
                "wake" => What::Wake,
                _ => What::Migrate,
            };
            let call = RecordedCall {
                slot: fields.next()?.parse().ok()?,
                index: fields.next()?.parse().ok()?,
                time_ms: fields.next()?.parse().ok()?,
                position: fields.next()?.parse().ok()?,
                seed: bytes(fields.next()?)?.try_into().ok()?,
                input: bytes(fields.next()?)?,
                // An older SDK records none.
                key: bytes(fields.next().unwrap_or("."))?,
                caller: value(fields.next().unwrap_or("-"))?,
                generation: fields.next().unwrap_or("0").parse().ok()?,
                config: bytes(fields.next().unwrap_or("."))?,
                origin: None,
            };
            *open = Some(Open { what, call, result: None, effects: Effects::default() });
        }
        ("ok", Some(run)) => run.result = Some(Ok(bytes(fields.next()?)?.into())),
        ("failed", Some(run)) => {
            let code = fields.next()?.parse().ok()?;
            let message = String::from_utf8(bytes(fields.next()?)?).ok()?;
            run.result = Some(Err(failure(code, message)));
        }
        ("wrote", Some(run)) => {
            let key = [&run.call.slot.to_be_bytes()[..], &bytes(fields.next()?)?].concat();
            run.effects.writes.insert(key, value(fields.next()?)?);
        }
        ("emitted", Some(run)) => {
            run.effects.events.push((bytes(fields.next()?)?, bytes(fields.next()?)?));
        }
        ("origin", Some(run)) => run.call.origin = Some(bytes(rest)?.into()),
        ("sent", Some(run)) => run.effects.sent.push(
            Sent {
                kind: fields.next()?.parse().ok()?,
                to: bytes(fields.next()?)?,
                key: bytes(fields.next()?)?,
                payload: bytes(fields.next()?)?,
                from: bytes(fields.next()?)?,
                token: bytes(fields.next()?)?,
            }
            .without_cause(),
        ),
        ("armed", Some(run)) => run.effects.wake_ms = Some(fields.next()?.parse().ok()?),
        ("done", Some(_)) => {
            let Open { what, call, result, effects } = open.take()?;
            let came = Box::new(Outcome { time_ms: call.time_ms, result: result?, effects });
            record.steps.push(Step::Run { what, call, came });
        }
        _ => return None,
    }
    Some(())
}

/// A failure as the host records it: its message has a limit.
fn failure(code: u32, mut message: String) -> PluginFailure {
    while message.len() > MAX_MESSAGE_BYTES {
        message.pop();
    }
    PluginFailure { kind: FailureKind::Failed, code, message }
}

fn value(field: &str) -> Option<Option<Vec<u8>>> {
    if field == "-" { Some(None) } else { bytes(field).map(Some) }
}

fn bytes(field: &str) -> Option<Vec<u8>> {
    if field == "." { Some(Vec::new()) } else { hex::decode(field).ok() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{each, engine};

    /// Echoes the command and stores it under itself.
    const ECHO: &str = "(call $put (i32.const 4096) (local.get $n) (i32.const 4096) (local.get $n))
         (call $respond (i32.const 4096) (local.get $n))";

    fn record(lines: &str) -> Record {
        let seed = "00".repeat(32);
        let lines = lines.replace("SEED", &seed).replace("; ", "\n");
        parse(&format!("machine m::M\n{lines}")).unwrap()
    }

    fn compared(lines: &str) -> Report {
        run(engine(), &each(ECHO), &[record(lines)]).unwrap()
    }

    #[test]
    fn what_comes_out_the_same_is_counted() {
        let report = compared(
            "row 3 6b 76; apply 3 1 0 0 SEED 61; ok 61; wrote 61 61; done; row 3 61 -; \
             apply 3 2 0 0 SEED .; ok .; wrote . .; done; apply 3 3 0 0 SEED 62",
        );
        assert_eq!(report, Report { hosts: 1, commands: 2, queries: 0, difference: None });
    }

    #[test]
    fn what_comes_out_differently_is_told_with_both_sides() {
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
            ("armed 50", "armed 51", "asks for a wake in 51ms"),
            ("emitted . 00; ", "", "the wake"),
        ] {
            let difference = compared(&same.replace(recorded, other)).difference.unwrap();
            assert!(difference.contains(words), "{difference}");
        }
    }

    #[test]
    fn a_line_that_is_none_is_told() {
        for (text, line) in [
            ("machine m\nwrote 61 61", 2),
            ("apply 1 1 0 0 00 61", 1),
            ("machine m\nrow 1 6 61", 2),
            ("machine m\nrow 1 61 -\nsomething", 3),
        ] {
            assert_eq!(parse(text), Err(line), "{text}");
        }
        assert!(matches!(read(Path::new("/nowhere")), Err(RecordError::Read { .. })));
    }
}
