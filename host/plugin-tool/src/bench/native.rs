//! Compares a module with its crate compiled natively.
//!
//! Each round gives the same calls to three subjects in turn: the module and the native program, both on
//! the store of `shared`, and the module on the node's storage. The first two begin empty, and all their
//! results and writes are compared, so their states are equal unless a difference is reported.

mod process;
mod shared;
mod storage;
mod trace;

use std::{
    any::Any,
    io, mem,
    path::Path,
    time::{Duration, Instant},
};

use raft_kv_sandbox::{
    Call, Events, HostError, PluginEngine, PluginResult, PluginStorage, QueryResult,
};
use raft_kv_sdk::record::{self, Ending, FaultKind, Outcome};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

use super::{Bench, BenchError, Plan};
use crate::{
    commands::Command,
    outcome::{shown_against, shown_ending},
};
use process::Process;
use shared::Store;

/// The files that make a program of a plugin, by their paths among the SDK's sources.
pub(crate) const PROGRAM: [(&str, &str); 2] = [
    ("native_program.rs", include_str!("native/program.rs.txt")),
    ("native_program/shared.rs", include_str!("native/shared.rs")),
];

/// Rounds grow until the module takes this long, so that the caches that a turn finds cold count little.
const ROUND: Duration = Duration::from_millis(20);
/// They also stop growing at this many calls.
const ROUND_CALLS: usize = 8192;
/// A measurement ends early when it has added this much to the rows in memory.
const MAX_GROWTH_BYTES: usize = 256 << 20;

/// Why nothing was compared.
#[derive(Debug, thiserror::Error)]
pub enum NativeError {
    /// This machine cannot measure.
    #[error(transparent)]
    Bench(#[from] BenchError),
    /// The program does not start.
    #[error("cannot start the native program: {0}")]
    Start(io::Error),
    /// The program ended or hangs.
    #[error("the native code did not finish calls that the module finished ({0})")]
    Crashed(String),
    /// The sandbox ended a call.
    #[error(
        "{0}\nOnly the sandbox can stop such a call, so it is not run natively. Remove it from the file, \
         or shorten --duration if repeating the file causes this"
    )]
    Stopped(String),
}

/// The mean CPU time of one kind of call.
#[derive(Clone, Copy, Debug, Serialize)]
#[non_exhaustive]
pub struct Cost {
    /// Calls per batch.
    pub batch: usize,
    /// The module on the store in memory.
    pub module_microseconds: f64,
    /// The native code on the same.
    pub native_microseconds: f64,
    /// The first divided by the second.
    pub ratio: f64,
    /// The module on the node's storage.
    pub stored_microseconds: f64,
    /// An estimate: the ratio if the node's storage added as much to the native code as to the module.
    pub stored_ratio: f64,
    /// The share that failed in the module.
    pub failed: f64,
}

/// The results of a comparison.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Comparison {
    /// Commands one by one, and in large batches.
    pub commands: [Cost; 2],
    /// Queries one by one, if there are any.
    pub queries: Option<Cost>,
    /// The calls that each side ran.
    pub calls: u64,
    /// The first call whose outcomes differ.
    pub difference: Option<String>,
}

/// Compares the plan's module with `program`. If the plan has no queries, they are those commands that
/// the module also answers as queries. Its start must be the default.
///
/// # Errors
/// If a side cannot run the calls. A difference is no error.
pub fn run(
    engine: &PluginEngine,
    plan: &Plan<'_>,
    program: &Path,
) -> Result<Comparison, NativeError> {
    let mut sides = Sides {
        bench: Bench::new(engine, plan)?,
        store: Box::default(),
        native: Process::start(program).map_err(NativeError::Start)?,
        time: plan.time,
        calls: 0,
        difference: None,
    };
    let commands = [
        sides.measure(plan.commands, Way { batch: 1, is_query: false })?,
        sides.measure(plan.commands, Way { batch: plan.batch, is_query: false })?,
    ];
    let queries = match plan.queries {
        [] => sides.answered_as_queries(plan.commands)?,
        given => given.to_vec(),
    };
    let queries = (!queries.is_empty()).then(|| sides.measure(&queries, QUERIES)).transpose()?;
    Ok(Comparison { commands, queries, calls: sides.calls, difference: sides.difference })
}

/// How calls enter the module.
#[derive(Clone, Copy)]
struct Way {
    batch: usize,
    is_query: bool,
}

const QUERIES: Way = Way { batch: 1, is_query: true };

/// One side's turn.
struct Ran {
    took: Duration,
    outcomes: Vec<Outcome>,
}

/// The results and events of the module's turn so far.
struct Output {
    results: Vec<PluginResult>,
    events: Vec<Events>,
}

struct Sides<'a> {
    bench: Bench<'a>,
    store: Box<Store>,
    native: Process,
    time: Duration,
    calls: u64,
    difference: Option<String>,
}

impl Sides<'_> {
    /// Repeats the file, at least once. The rounds of the first tenth of the time are a warm-up.
    fn measure(&mut self, file: &[Command], way: Way) -> Result<Cost, NativeError> {
        let (began, full) = (Instant::now(), self.store.bytes + MAX_GROWTH_BYTES);
        let (mut lines, mut size, mut is_warm) = (file.iter().cycle(), way.batch, false);
        let (mut seconds, mut counted, mut failed) = ([0.0; 3], 0, 0);
        while counted < file.len() || (began.elapsed() < self.time && self.store.bytes < full) {
            let calls = Vec::from_iter(lines.by_ref().take(size).map(|line| self.bench.call(line)));
            let module = self.in_memory(&calls, way)?;
            check_not_stopped(&calls, &module.outcomes, way)?;
            let native = self.native.run(&calls, way.is_query, module.took)?;
            let stored = self.on_storage(&calls, way)?;
            self.calls += size as u64;
            if self.difference.is_none() {
                self.difference = difference(&calls, [&module, &native], way);
            }
            if is_warm {
                for (sum, took) in seconds.iter_mut().zip([module.took, native.took, stored]) {
                    *sum += took.as_secs_f64();
                }
                counted += size;
                failed += module.outcomes.iter().filter(|outcome| outcome.has_failed()).count();
            }
            let is_long = module.took >= ROUND || size >= ROUND_CALLS;
            is_warm |= is_long && (began.elapsed() >= self.time / 10 || self.store.bytes >= full);
            if !is_long {
                size *= 2;
            }
        }
        let [module, native, stored] = seconds.map(|sum| sum * 1e6 / counted as f64);
        let storage = (stored - module).max(0.0);
        Ok(Cost {
            batch: way.batch,
            module_microseconds: module,
            native_microseconds: native,
            ratio: module / native,
            stored_microseconds: stored,
            stored_ratio: (module + storage) / (native + storage),
            failed: failed as f64 / counted as f64,
        })
    }

    fn answered_as_queries(&mut self, commands: &[Command]) -> Result<Vec<Command>, BenchError> {
        let mut answered = Vec::new();
        for command in commands {
            let call = self.bench.call(command);
            if !self.in_memory(&[call], QUERIES)?.outcomes[0].has_failed() {
                answered.push(command.clone());
            }
        }
        Ok(answered)
    }

    fn in_memory(&mut self, calls: &[Call], way: Way) -> Result<Ran, BenchError> {
        let mut store: Box<dyn PluginStorage> = mem::take::<Box<Store>>(&mut self.store);
        let (batches, mut output) = prepare(calls, way);
        let began = cpu_time();
        for batch in batches {
            store = self.execute(batch, way, store, &mut output)?;
        }
        let took = cpu_time() - began;
        self.store = (store as Box<dyn Any>).downcast().expect("an executor returns its storage");
        let outcomes = trace::of_module(calls, output.results, &output.events, &self.store.trace);
        self.store.trace.clear();
        Ok(Ran { took, outcomes })
    }

    fn on_storage(&mut self, calls: &[Call], way: Way) -> Result<Duration, BenchError> {
        let (batches, mut output) = prepare(calls, way);
        let began = cpu_time();
        for batch in batches {
            let overlay = self.execute(batch, way, self.bench.overlay(), &mut output)?;
            if !way.is_query {
                self.bench.write(overlay)?;
            }
        }
        Ok(cpu_time() - began)
    }

    /// Runs a batch, in several parts if it reaches the limits of one.
    fn execute(
        &mut self,
        (mut left, mut calls): Batch<'_>,
        way: Way,
        mut storage: Box<dyn PluginStorage>,
        output: &mut Output,
    ) -> Result<Box<dyn PluginStorage>, HostError> {
        let Bench { executor, module, limits, .. } = &mut self.bench;
        if way.is_query {
            let mut outcome = executor.query(module, limits, None, calls, storage)?;
            let Some(QueryResult::Done(result)) = outcome.results.pop() else {
                unreachable!("a single query without a budget runs to its end")
            };
            output.results.push(result);
            return Ok(outcome.storage);
        }
        loop {
            let mut outcome = executor.apply(module, limits, calls, storage)?;
            left = &left[outcome.results.len()..];
            output.results.append(&mut outcome.results);
            output.events.push(outcome.events);
            if left.is_empty() {
                return Ok(outcome.storage);
            }
            (calls, storage) = (left.to_vec(), outcome.storage);
        }
    }
}

/// Calls, and the copy of them that the executor consumes.
type Batch<'a> = (&'a [Call], Vec<Call>);

/// Allocates for a turn before its clock starts.
fn prepare(calls: &[Call], way: Way) -> (Vec<Batch<'_>>, Output) {
    let batches = Vec::from_iter(calls.chunks(way.batch).map(|batch| (batch, batch.to_vec())));
    let (results, events) = (Vec::with_capacity(calls.len()), Vec::with_capacity(batches.len()));
    (batches, Output { results, events })
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("CPU time is not negative")
}

fn fault_kind(outcome: &Outcome) -> Option<FaultKind> {
    match outcome.ending {
        Ending::Fault { kind, .. } => Some(kind),
        _ => None,
    }
}

fn check_not_stopped(calls: &[Call], outcomes: &[Outcome], way: Way) -> Result<(), NativeError> {
    calls.iter().zip(outcomes).try_for_each(|(call, outcome)| match fault_kind(outcome) {
        None | Some(FaultKind::Panic) => Ok(()),
        _ => Err(NativeError::Stopped(format!(
            "{} {}",
            shown(call, way),
            shown_ending(&outcome.ending)
        ))),
    })
}

fn difference(calls: &[Call], [module, native]: [&Ran; 2], way: Way) -> Option<String> {
    // A module adds the place to the text of a panic.
    let panics = |outcome| fault_kind(outcome) == Some(FaultKind::Panic);
    let mut pairs = calls.iter().zip(module.outcomes.iter().zip(&native.outcomes));
    let (call, (module, native)) = pairs
        .find(|(_, (module, native))| module != native && !(panics(*module) && panics(*native)))?;
    Some(format!(
        "{}\n  in the module it {}\n  natively it {}",
        shown(call, way),
        shown_against(module, native, call.time_ms),
        shown_against(native, module, call.time_ms)
    ))
}

fn shown(call: &Call, way: Way) -> String {
    let kind = if way.is_query { "query" } else { "command" };
    let key = call.key.as_ref().map(|key| format!(" for the key {}", record::shown(key)));
    format!(
        "the {kind} {}{} (call {})",
        record::shown(&call.payload),
        key.unwrap_or_default(),
        call.index
    )
}
