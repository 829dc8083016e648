//! Measures a plugin as a node runs it: kept instances, batches, the overlay over RocksDB.
//!
//! A no-op plugin is measured as a baseline. Its time is the host's share: entering the plugin,
//! pulling and ending a command, the overlay and the batch write. No log, network or other replica
//! is involved.

pub mod native;

use std::{
    any::Any,
    fs::Permissions,
    os::unix::fs::PermissionsExt,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_engine::OverlayStorage;
use raft_kv_sandbox::{
    Call, Executor, FailureKind, HostError, Limits, ModuleError, PluginEngine, PluginModule,
    PluginResult, PluginStorage, QueryResult, Reuse, idle_module,
};
use raft_kv_storage::{Overlay, ReadView, Slot, Storage, StorageError, StorageOptions, WriteSet};
use raft_kv_topology::mail::HEAD_KEY;
use serde::Serialize;

use super::{commands::Command, start::Start};

/// The most commands whose fuel is measured. Each takes about thirty runs.
const MAX_WEIGHED: usize = 1_000;

/// Why nothing was measured.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// No folder for the database.
    #[error("cannot make a temporary folder: {0}")]
    Folder(#[from] std::io::Error),
    /// The database failed.
    #[error("the temporary database failed: {0}")]
    Storage(#[from] StorageError),
    /// This machine cannot run plugins.
    #[error(transparent)]
    Host(#[from] HostError),
    /// The no-op baseline plugin was refused.
    #[error("the plugin to compare with is refused: {0}")]
    Idle(#[from] ModuleError),
}

/// The workload and duration of a benchmark.
pub struct Plan<'a> {
    /// The plugin.
    pub module: &'a PluginModule,
    /// The keyspace that each measurement begins with.
    pub start: &'a Start,
    /// Its commands, repeated as often as there is time.
    pub commands: &'a [Command],
    /// Its queries.
    pub queries: &'a [Command],
    /// Commands of a large batch.
    pub batch: usize,
    /// The duration of each measurement.
    pub time: Duration,
}

/// Measured throughput and latency.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Speed {
    /// Calls per batch.
    pub batch: usize,
    /// Calls per second.
    pub per_second: f64,
    /// The mean time per call.
    pub microseconds: f64,
    /// The mean time per call of the no-op plugin.
    pub crossing_microseconds: f64,
    /// The share that failed.
    pub failed: f64,
}

/// Fuel used per command.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Fuel {
    pub min: u64,
    pub median: u64,
    pub max: u64,
    /// The fuel limit of one command.
    pub limit: u64,
    /// `max` as a fraction of `limit`.
    pub max_share: f64,
}

/// The results of a benchmark.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Commands one by one, and in large batches.
    pub commands: [Speed; 2],
    /// Queries one by one.
    pub queries: Speed,
    /// Fuel of commands that run on instances of their own.
    pub fuel: Fuel,
    /// Bytes that an unbatched command writes to the database. A batch writes each key only once.
    pub bytes_written: f64,
}

/// Measures a plugin on fresh databases in temporary folders.
///
/// # Errors
/// If this machine cannot do it. A plugin whose commands fail is measured all the same.
pub fn run(engine: &PluginEngine, plan: &Plan<'_>) -> Result<Report, BenchError> {
    let idle = PluginModule::compile(engine, &idle_module())?;
    let nothing = [Command::new(Bytes::new())];
    let empty = Start::default();
    let baseline = Plan { module: &idle, start: &empty, commands: &nothing, ..*plan };
    let (mut commands, mut bytes_written) = (Vec::new(), 0.0);
    for batch in [1, plan.batch] {
        let crossing = Bench::new(engine, &baseline)?.commands(batch, plan.time)?;
        let mut bench = Bench::new(engine, plan)?;
        let measured = bench.commands(batch, plan.time)?;
        if batch == 1 {
            bytes_written = measured.bytes as f64 / measured.calls as f64;
        }
        commands.push(measured.speed(batch, &crossing));
    }
    let crossing = Bench::new(engine, &baseline)?.queries(&nothing, plan.time)?;
    let mut bench = Bench::new(engine, plan)?;
    let fuel = bench.weigh()?;
    let queries = bench.queries(plan.queries, plan.time)?.speed(1, &crossing);
    Ok(Report { commands: [commands[0], commands[1]], queries, fuel, bytes_written })
}

/// The totals of one measurement.
struct Measured {
    calls: u64,
    failed: u64,
    bytes: u64,
    took: Duration,
}

impl Measured {
    fn microseconds(&self) -> f64 {
        self.took.as_secs_f64() * 1e6 / self.calls as f64
    }

    fn speed(&self, batch: usize, crossing: &Measured) -> Speed {
        Speed {
            batch,
            per_second: 1e6 / self.microseconds(),
            microseconds: self.microseconds(),
            crossing_microseconds: crossing.microseconds(),
            failed: self.failed as f64 / self.calls as f64,
        }
    }
}

/// A plugin with a database of its own.
struct Bench<'a> {
    module: &'a PluginModule,
    start: &'a Start,
    commands: &'a [Command],
    executor: Executor,
    /// Runs each command on a fresh instance, for measuring fuel.
    alone: Executor,
    storage: Arc<Storage>,
    limits: Limits,
    /// Commands begun so far.
    index: u64,
    _folder: tempfile::TempDir,
}

impl<'a> Bench<'a> {
    fn new(engine: &PluginEngine, plan: &Plan<'a>) -> Result<Self, BenchError> {
        let Plan { module, start, commands, .. } = *plan;
        // The rows may be a backup's.
        let private = Permissions::from_mode(0o700);
        let folder = tempfile::Builder::new().permissions(private).tempdir()?;
        let storage = Storage::open(folder.path(), StorageOptions::default())?;
        let mut rows = WriteSet::new();
        for (key, value) in start.storage.rows() {
            let (slot, key) = key.split_first_chunk().expect("a stored key begins with its slot");
            rows.put_row(Slot(u32::from_be_bytes(*slot)), key, value);
        }
        storage.write(rows)?;
        Ok(Bench {
            module,
            start,
            commands,
            executor: Executor::new(engine, Reuse::Keep)?,
            alone: Executor::new(engine, Reuse::Never)?,
            storage: Arc::new(storage),
            limits: start.limits,
            index: 0,
            _folder: folder,
        })
    }

    fn overlay(&self) -> Box<OverlayStorage> {
        Box::new(OverlayStorage(Overlay::new(ReadView::Latest(Arc::clone(&self.storage)))))
    }

    fn call(&mut self, command: &Command) -> Call {
        self.index += 1;
        let mut call = self.start.call(command, self.index);
        call.time_ms = self.start.time_ms + self.index;
        call.key = call.key.filter(|_| self.module.info().takes_key);
        call
    }

    /// The file's next commands, wrapping around at its end.
    fn next_calls(&mut self, count: usize) -> Vec<Call> {
        let commands = self.commands;
        (0..count)
            .map(|_| {
                let place = self.index as usize % commands.len();
                self.call(&commands[place])
            })
            .collect()
    }

    /// Applies batches for as long as given, after a tenth of that to warm up.
    fn commands(&mut self, batch: usize, time: Duration) -> Result<Measured, BenchError> {
        for _ in repeat(time / 10) {
            self.apply(batch)?;
        }
        let mut measured = Measured { calls: 0, failed: 0, bytes: 0, took: Duration::ZERO };
        let started = Instant::now();
        for _ in repeat(time) {
            let (results, bytes) = self.apply(batch)?;
            measured.calls += results.len() as u64;
            measured.failed += results.iter().filter(|result| result.is_err()).count() as u64;
            measured.bytes += bytes;
        }
        measured.took = started.elapsed();
        Ok(measured)
    }

    /// Applies one batch as the node does it, and tells how many bytes it wrote.
    fn apply(&mut self, batch: usize) -> Result<(Vec<PluginResult>, u64), BenchError> {
        let calls = self.next_calls(batch);
        let overlay = self.overlay();
        let outcome = self.executor.apply(self.module, &self.limits, calls, overlay)?;
        let bytes = self.write(outcome.storage)?;
        Ok((outcome.results, bytes))
    }

    fn write(&self, storage: Box<dyn PluginStorage>) -> Result<u64, BenchError> {
        let storage: Box<dyn Any> = storage;
        let mut writes = WriteSet::new();
        let mut letters = None;
        if let Ok(mut overlay) = storage.downcast::<OverlayStorage>() {
            overlay.0.drain_into(&mut writes);
            letters = overlay.0.take_letters();
        }
        let bytes = writes.bytes();
        // Nothing delivers the messages, so the outbox starts anew before it fills.
        let mut slots = Vec::from_iter(letters.iter().flatten().map(|(slot, _)| *slot));
        slots.dedup();
        for slot in slots {
            writes.put_mail_row(slot, HEAD_KEY, &[]);
        }
        self.storage.write(writes)?;
        Ok(bytes)
    }

    fn queries(&mut self, queries: &[Command], time: Duration) -> Result<Measured, BenchError> {
        let mut measured = Measured { calls: 0, failed: 0, bytes: 0, took: Duration::ZERO };
        let started = Instant::now();
        for round in repeat(time) {
            let call = self.call(&queries[round % queries.len()]);
            let overlay = self.overlay();
            let outcome =
                self.executor.query(self.module, &self.limits, None, vec![call], overlay)?;
            measured.calls += 1;
            let done = matches!(outcome.results[..], [QueryResult::Done(Ok(_))]);
            measured.failed += u64::from(!done);
        }
        measured.took = started.elapsed();
        Ok(measured)
    }

    /// Applies each command once, and bisects for the least fuel with which it completes.
    fn weigh(&mut self) -> Result<Fuel, BenchError> {
        let limit = self.limits.fuel_per_command;
        let mut found = Vec::new();
        for _ in 0..self.commands.len().min(MAX_WEIGHED) {
            let calls = self.next_calls(1);
            let (mut too_little, mut enough) = (0, limit);
            while enough - too_little > 1 {
                let middle = u64::midpoint(too_little, enough);
                match self.suffices(&calls, middle)? {
                    true => enough = middle,
                    false => too_little = middle,
                }
            }
            found.push(enough);
            let overlay = self.overlay();
            let outcome = self.alone.apply(self.module, &self.limits, calls, overlay)?;
            self.write(outcome.storage)?;
        }
        found.sort_unstable();
        let max = found.last().copied().unwrap_or(0);
        Ok(Fuel {
            min: found.first().copied().unwrap_or(0),
            median: found.get(found.len() / 2).copied().unwrap_or(0),
            max,
            limit,
            max_share: max as f64 / limit as f64,
        })
    }

    /// Whether a command ends without running out of this fuel. Its writes are discarded.
    fn suffices(&mut self, calls: &[Call], fuel_per_command: u64) -> Result<bool, BenchError> {
        let limits = Limits { fuel_per_command, ..self.limits };
        let overlay = self.overlay();
        let outcome = self.alone.apply(self.module, &limits, calls.to_vec(), overlay)?;
        let out_of_fuel = |result: &PluginResult| {
            result.as_ref().is_err_and(|failure| failure.kind == FailureKind::OutOfFuel)
        };
        Ok(!outcome.results.iter().any(out_of_fuel))
    }
}

/// Rounds, at least one, until the time is over.
fn repeat(time: Duration) -> impl Iterator<Item = usize> {
    let until = Instant::now() + time;
    (0..).take_while(move |round| *round == 0 || Instant::now() < until)
}
