//! The host's state for a running instance: the batch, the current command and the limits.
//!
//! Invariants:
//! - `job.results.len()` is the position in the batch of the command that runs, or else of the one
//!   that comes next. Results are pushed once and never touched again.
//! - While the phase is `Running`, the storage has a command layer open; else it has none, and no
//!   scan is open. Only a command that waits for its [first turn](FirstTurn) leaves its layer open.
//! - `job.events` holds the events of sealed commands, and after them those of the running one.
//! - In the phase `Over` nothing that the plugin does can reach a result any more.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raft_kv_common::bounds::Bound;
use wasmtime::{Memory, ResourceLimiter};

use super::abi;
use super::environment::Environment;
use super::error::{FailureKind, HostError, PluginFailure, PluginResult, Stop, StorageError};
use super::events::{Event, Events, HEADER_LEN};
use super::executor::{FirstTurn, Starter};
use super::limits::{
    Limits, MAX_EMITTED_BYTES, MAX_ENTRY_COST, MAX_LOG_LINE_BYTES, MAX_OUTPUT_BYTES,
    MAX_TABLE_ELEMENTS, MAX_WRITES, MAX_WRITTEN_BYTES, WRITE_OVERHEAD_BYTES,
};
use super::log::PluginLog;
use super::read_cost::ReadCost;
use super::run_ends::RunEnd;
use super::seed::Seed;
use super::storage::{Detached, PluginStorage, ScanId};
use super::subject::{InlineRun, LogSubject};

/// One command or query, as the plugin gets it.
#[derive(Clone, Debug)]
pub struct Call {
    /// The storage's slot that it runs in, one of its keyspace's.
    pub slot: u32,
    /// Its keyspace.
    pub environment: Environment,
    /// The log index of its entry; for a query the applied index of the state that it reads.
    pub index: u64,
    /// Replicated time in milliseconds since 1970-01-01 UTC.
    pub time_ms: u64,
    /// Its position in its entry.
    pub position: u32,
    /// The generation of its shard.
    pub generation: u64,
    /// The random seed.
    pub seed: Seed,
    /// The client's request.
    pub payload: Bytes,
    /// The routing key. A migration and a scan have none, and other calls only need it if the module
    /// asks for it.
    pub key: Option<Bytes>,
    /// The name of the user who sent it. An empty name counts as none.
    pub caller: Option<Bytes>,
    /// Whether the host sent it for the slot's wake time. It then has no key and no caller.
    pub is_wake: bool,
    /// Whether a workflow run that it starts may take its first turn within it. Replicas must agree on this.
    pub may_take_turn: bool,
}

impl Call {
    /// The slot as the plugin sees it.
    pub(super) fn relative_slot(&self) -> u32 {
        self.slot - self.environment.first_slot
    }

    /// The 64 bytes that `context` writes.
    pub(super) fn context(&self) -> [u8; abi::CONTEXT_BYTES] {
        let mut out = [0; abi::CONTEXT_BYTES];
        out[..abi::PLACE_BYTES].copy_from_slice(&self.place());
        out[24..32].copy_from_slice(&self.generation.to_le_bytes());
        out[32..].copy_from_slice(&self.seed.bytes());
        out
    }

    /// The context's prefix, which holds the call's log position.
    pub(super) fn place(&self) -> [u8; abi::PLACE_BYTES] {
        let mut out = [0; abi::PLACE_BYTES];
        out[0..8].copy_from_slice(&self.index.to_le_bytes());
        out[8..16].copy_from_slice(&self.time_ms.to_le_bytes());
        out[16..20].copy_from_slice(&self.relative_slot().to_le_bytes());
        out[20..24].copy_from_slice(&self.position.to_le_bytes());
        out
    }
}

/// Which export runs, and so what it may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// Commands: may write.
    Apply,
    /// Reads: may not write.
    Query,
    /// Migrations of slots from another version: may write.
    Migrate,
    /// The check of a configuration, over a storage that is thrown away.
    ValidateConfig,
}

/// A batch on its way through instances. Moves into an instance to run and out again.
pub(super) struct Job {
    pub(super) entry: Entry,
    pub(super) calls: Vec<Call>,
    /// Calls from this index on are left for another job: `calls.len()`, or less once the job has
    /// reached its limits.
    end: usize,
    /// Calls from here on are not offered yet: `end`, or less while one runs alone.
    until: usize,
    pub(super) results: Vec<PluginResult>,
    pub(super) events: Events,
    /// The shard's fuel setting. The instance's own limit may be lower, and differs between replicas.
    pub(super) fuel_limit: u64,
    /// A call asked for its context, so that its result may depend on the time.
    pub(super) asked_context: bool,
    pub(super) storage: Box<dyn PluginStorage>,
    /// Fuel used by the finished calls, including discarded runs.
    pub(super) fuel: u64,
    /// The wakes' part of it.
    pub(super) wake_fuel: u64,
    /// The part of it that stands for the time before traps.
    pub(super) trap_fuel: u64,
    /// Whether the last visit ended in a trap before which fuel may have gone uncounted.
    pub(super) has_lost_fuel: bool,
    /// The value of `fuel` at the last result.
    fuel_at_result: u64,
    /// Fuel that the last visit used before it pulled its first call.
    pub(super) setup_fuel: u64,
    /// Bytes that the calls have answered, written and emitted.
    pub(super) output_bytes: usize,
    /// The part of `output_bytes` that belongs to the current log entry.
    entry_bytes: usize,
    /// The cost of that entry so far, the same on every replica: see [`MAX_ENTRY_COST`].
    pub(super) entry_cost: u64,
    /// If its only call is a message or a callback: the bytes of `origin`, and the hops of what it sends.
    pub(super) origin: Option<(Bytes, u32)>,
    /// The cause of what that call sends without one.
    pub(super) cause: Bytes,
    /// For the log: the token of the workflow's step or turn that its only call is.
    pub(super) token: Bytes,
    /// For the log: the position of the latest wake or callback, and the method that it has read from a row.
    pub(super) stored_call: Option<Box<(usize, LogSubject)>>,
    /// For the log: the workflow that runs within a method's command.
    pub(super) inline_run: InlineRun,
    /// If its only call is a callback that ends a workflow run.
    pub(super) run_end: Option<RunEnd>,
    /// The runs that have ended in their first turns.
    pub(super) run_ends: Vec<RunEnd>,
    pub(super) first_turn: FirstTurn,
    /// The trace contexts of the calls that have one, by rising position.
    pub(super) traces: Vec<(usize, Bytes)>,
}

impl Job {
    pub(super) fn new(entry: Entry, calls: Vec<Call>, storage: Box<dyn PluginStorage>) -> Job {
        let results = Vec::with_capacity(calls.len());
        Job::with_results(entry, calls, results, storage)
    }

    /// The same, with an empty list whose allocation takes the results.
    pub(super) fn with_results(
        entry: Entry,
        calls: Vec<Call>,
        results: Vec<PluginResult>,
        storage: Box<dyn PluginStorage>,
    ) -> Job {
        Job {
            entry,
            end: calls.len(),
            until: calls.len(),
            results,
            calls,
            events: Events::default(),
            fuel_limit: 0,
            asked_context: false,
            storage,
            fuel: 0,
            wake_fuel: 0,
            trap_fuel: 0,
            has_lost_fuel: false,
            fuel_at_result: 0,
            setup_fuel: 0,
            output_bytes: 0,
            entry_bytes: 0,
            entry_cost: 0,
            origin: None,
            cause: Bytes::new(),
            token: Bytes::new(),
            stored_call: None,
            inline_run: InlineRun::default(),
            run_end: None,
            run_ends: Vec::new(),
            first_turn: FirstTurn::Withheld,
            traces: Vec::new(),
        }
    }

    /// The placeholder that an instance holds between batches. Allocates nothing.
    pub(super) fn none() -> Job {
        Job::new(Entry::Apply, Vec::new(), Box::new(Detached))
    }

    /// The method that the running wake or callback has read from a row.
    pub(super) fn stored_call(&self) -> Option<&LogSubject> {
        let (position, subject) = self.stored_call.as_deref()?;
        (*position == self.results.len()).then_some(subject)
    }

    /// The running call's trace context; empty for none.
    pub(super) fn trace(&self) -> Bytes {
        self.trace_at(self.results.len())
    }

    pub(super) fn trace_at(&self, position: usize) -> Bytes {
        let found = self.traces.binary_search_by_key(&position, |(position, _)| *position);
        found.map_or_else(|_| Bytes::new(), |place| self.traces[place].1.clone())
    }

    pub(super) fn is_done(&self) -> bool {
        self.results.len() >= self.end
    }

    /// Makes room for each command's key and payload as an event, which is enough for plain puts.
    pub(super) fn expect_events(&mut self) {
        let len = |call: &Call| call.key.as_ref().map_or(0, Bytes::len) + call.payload.len();
        self.events = Events::with_room_for(self.calls.iter().map(len));
    }

    /// Offers one more call and no other.
    pub(super) fn offer_one(&mut self) {
        self.until = self.results.len() + 1;
    }

    /// Leaves out the calls that have no result yet.
    pub(super) fn end_here(&mut self) {
        self.end = self.results.len();
        self.until = self.until.min(self.end);
    }

    /// Offers all calls that are left.
    pub(super) fn offer_all(&mut self) {
        self.until = self.end;
    }

    /// Adds to the cost of the next call's entry, before that call's result is pushed.
    pub(super) fn charge_entry(&mut self, cost: u64) {
        self.entry_cost = self.entry_cost.saturating_add(cost);
    }

    /// Records the next call's result, and the bytes that it wrote and emitted.
    ///
    /// The job ends with the call whose entry has reached the limit by itself, so that the same
    /// calls of an entry run however entries were batched; or else between two entries.
    #[inline]
    pub(super) fn push(&mut self, result: PluginResult, written_bytes: usize) {
        let answered = result.as_ref().map_or_else(|failure| failure.message.len(), Bytes::len);
        self.results.push(result);
        self.output_bytes += answered + written_bytes;
        self.entry_bytes += answered + written_bytes;
        let done = self.results.len();
        if self.calls.get(done - 1).is_some_and(|call| call.is_wake) {
            self.wake_fuel += self.fuel - self.fuel_at_result;
        }
        self.fuel_at_result = self.fuel;
        let Some(next) = self.calls.get(done) else { return };
        let is_same_entry = next.index == self.calls[done - 1].index;
        let bytes = if is_same_entry { self.entry_bytes } else { self.output_bytes };
        // Fuel differs between replicas: it may end a job only where that rejects no command.
        let rejects = is_same_entry && self.entry != Entry::Query;
        let cost = if rejects { self.entry_cost } else { self.fuel };
        if rejects && cost >= MAX_ENTRY_COST {
            Bound::EntryCost.reached();
        }
        if bytes >= MAX_OUTPUT_BYTES || cost >= MAX_ENTRY_COST {
            self.end_here();
        }
        if self.entry == Entry::Query && self.storage.is_out_of_time() {
            self.end_here();
        }
        if !is_same_entry {
            self.entry_bytes = 0;
            self.entry_cost = 0;
        }
    }
}

/// Where the plugin is between two pulls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Before a command: the next one has not begun.
    Idle,
    /// In a command.
    Running,
    /// It was told that the batch is over.
    Over,
}

/// The data of a wasmtime store.
pub(super) struct GuestState {
    /// Set once, right after instantiation; looking it up by name costs a hash on every call.
    pub(super) memory: Option<Memory>,
    /// Where the plugin's lines go.
    pub(super) log: Arc<PluginLog>,
    pub(super) job: Job,
    pub(super) phase: Phase,
    /// Whether a row that the running call reads may name its method.
    pub(super) seeks_stored_call: bool,
    pub(super) fuel_per_command: u64,
    pub(super) limiter: MemoryLimiter,
    pub(super) scratch: Vec<u8>,
    response: Bytes,
    failure: Option<PluginFailure>,
    open_scans: u16,
    /// Bytes of keys and values that the running command has written.
    written_bytes: usize,
    /// Its puts and deletes.
    writes: usize,
    /// Its calls of `send`.
    pub(super) sends: u64,
    /// How often it has sent for each cause, destination and key, by their hash.
    pub(super) repeats: BTreeMap<[u8; 32], u64>,
    /// Bytes of its packed events.
    emitted_bytes: usize,
    /// The earliest time that it has given to `wake_at`.
    wake_ms: Option<u64>,
    pub(super) reads: ReadCost,
    /// The blocks that `random_get` has given since the command or the visit began.
    pub(super) random_blocks: u64,
    /// The log level and text of an unfinished line of standard output.
    printed: (u32, Vec<u8>),
}

impl GuestState {
    pub(super) fn new(log: Arc<PluginLog>, limits: Limits) -> GuestState {
        GuestState {
            memory: None,
            log,
            job: Job::none(),
            phase: Phase::Over,
            seeks_stored_call: false,
            fuel_per_command: limits.fuel_per_command,
            limiter: MemoryLimiter { limit_bytes: limits.memory_bytes, granted_bytes: 0 },
            scratch: Vec::new(),
            response: Bytes::new(),
            failure: None,
            open_scans: 0,
            written_bytes: 0,
            writes: 0,
            sends: 0,
            repeats: BTreeMap::new(),
            emitted_bytes: 0,
            wake_ms: None,
            reads: ReadCost::default(),
            random_blocks: 0,
            printed: (0, Vec::new()),
        }
    }

    /// Takes standard output, and logs each line that it ends.
    pub(super) fn print(&mut self, level: u32, text: &[u8]) {
        for piece in text.split_inclusive(|byte| *byte == b'\n') {
            let (line_level, line) = &mut self.printed;
            let (content, room) = (piece.strip_suffix(b"\n"), MAX_LOG_LINE_BYTES + 1 - line.len());
            *line_level = level;
            line.extend(content.unwrap_or(piece).iter().take(room));
            if content.is_some() {
                self.flush();
            }
        }
    }

    /// Logs what is left of standard output.
    #[inline]
    pub(super) fn flush(&mut self) {
        if !self.printed.1.is_empty() {
            let (level, line) = std::mem::take(&mut self.printed);
            let call = self.call().map(|call| (&self.job, call));
            self.log.write(level, call, &super::host_calls::clip(&line, MAX_LOG_LINE_BYTES));
        }
    }

    /// The call that runs, or comes next.
    pub(super) fn call(&self) -> Option<&Call> {
        let position = self.job.results.len();
        if position < self.job.until { self.job.calls.get(position) } else { None }
    }

    /// Fails the host call `what` unless a command is running.
    pub(super) fn running(&self, what: &str) -> wasmtime::Result<()> {
        if self.phase == Phase::Running {
            return Ok(());
        }
        Err(Stop::bad_call(format!("`{what}` was called while no command was running")))
    }

    /// Like [`running`](Self::running), and the command may write.
    pub(super) fn writing(&self, what: &str) -> wasmtime::Result<()> {
        if self.job.entry == Entry::Query {
            return Err(Stop::bad_call(format!(
                "`{what}` was called in a query, which only reads"
            )));
        }
        self.running(what)
    }

    /// The next command starts.
    pub(super) fn begin(&mut self) -> Result<(), StorageError> {
        let Some(&Call { slot, is_wake, ref payload, .. }) = self.call() else { return Ok(()) };
        let has_objects = self.log.has_objects;
        let names_run = has_objects && InlineRun::is_named_by(payload);
        self.seeks_stored_call = (is_wake || payload.is_empty()) && has_objects;
        if names_run {
            self.job.inline_run.expect(self.job.results.len());
        }
        if matches!(self.job.first_turn, FirstTurn::Joining) {
            self.job.first_turn = FirstTurn::Withheld;
        } else {
            self.job.storage.begin(slot);
        }
        self.written_bytes = 0;
        self.writes = 0;
        if std::mem::take(&mut self.sends) > 0 {
            self.repeats.clear();
        }
        self.emitted_bytes = 0;
        self.wake_ms = None;
        self.reads.reset();
        self.random_blocks = 0;
        self.phase = Phase::Running;
        if is_wake { self.job.storage.clear_wake() } else { Ok(()) }
    }

    /// Notes a wake time. The storage gets it when the command ends, so many calls cost one write.
    pub(super) fn wake_at(&mut self, time_ms: u64) {
        self.wake_ms = Some(self.wake_ms.map_or(time_ms, |earlier| earlier.min(time_ms)));
    }

    /// Appends an event of the running command. A migration has none.
    #[inline]
    pub(super) fn emit(&mut self, topic: &[u8], data: &[u8]) -> wasmtime::Result<()> {
        let (Entry::Apply, Some(&Call { index, position, slot, .. })) =
            (self.job.entry, self.call())
        else {
            return Ok(());
        };
        let emitted_bytes = self.emitted_bytes + HEADER_LEN + topic.len() + data.len();
        if emitted_bytes > MAX_EMITTED_BYTES {
            let message = format!(
                "the command emits more than {MAX_EMITTED_BYTES} bytes of events (command-events)"
            );
            return Err(Stop::plugin(FailureKind::MemoryLimit, message));
        }
        self.emitted_bytes = emitted_bytes;
        self.job.events.push(Event { index, position, slot, topic, data });
        Ok(())
    }

    /// Counts a write of the running command. The keys and values of all its writes
    /// are held in memory until it ends.
    #[inline]
    pub(super) fn write(&mut self, bytes: usize) -> wasmtime::Result<()> {
        self.written_bytes += bytes;
        self.writes += 1;
        if self.written_bytes > MAX_WRITTEN_BYTES || self.writes > MAX_WRITES {
            return Err(self.wrote_too_much());
        }
        Ok(())
    }

    #[cold]
    fn wrote_too_much(&self) -> wasmtime::Error {
        let message = if self.written_bytes > MAX_WRITTEN_BYTES {
            format!("the command writes more than {MAX_WRITTEN_BYTES} bytes")
        } else {
            format!("the command makes more than {MAX_WRITES} puts and deletes (command-writes)")
        };
        Stop::plugin(FailureKind::MemoryLimit, message)
    }

    /// The running command is over: keeps its writes and events if it did not `fail`, and its result.
    pub(super) fn end(&mut self) -> Result<(), StorageError> {
        let response = std::mem::take(&mut self.response);
        self.end_with(response)
    }

    /// The same, with this response and not the one it gave before.
    pub(super) fn end_with(&mut self, response: Bytes) -> Result<(), StorageError> {
        if !self.response.is_empty() {
            self.response = Bytes::new();
        }
        self.close_scans();
        self.flush();
        let result = match self.failure.take() {
            Some(failure) => Err(failure),
            None => Ok(response),
        };
        let is_kept = result.is_ok() && self.job.entry != Entry::Query;
        self.job.charge_entry(self.reads.total());
        let emitted_bytes = self.emitted_bytes;
        let held_bytes = self.written_bytes + self.writes * WRITE_OVERHEAD_BYTES + emitted_bytes;
        if is_kept {
            if let Some(time_ms) = self.wake_ms {
                self.job.storage.wake_at(time_ms)?;
            }
            if let (FirstTurn::Asked(token), Ok(response)) = (&self.job.first_turn, &result) {
                let (token, response) = (token.clone(), response.clone());
                let starter = Starter { token, response, held_bytes, emitted_bytes };
                self.job.first_turn = FirstTurn::Due(Box::new(starter));
                (self.job.until, self.phase) = (self.job.results.len(), Phase::Idle);
                return Ok(());
            }
            self.job.storage.seal();
            if let Some(RunEnd::Failed(error)) = &self.job.run_end {
                self.log.failed_run(error, self.call().map(|call| (&self.job, call)));
            }
        } else {
            self.discard();
        }
        self.job.push(result, if is_kept { held_bytes } else { 0 });
        self.phase = Phase::Idle;
        Ok(())
    }

    fn discard(&mut self) {
        self.job.storage.discard();
        self.job.run_end = None;
        self.job.events.remove_last(self.emitted_bytes);
    }

    /// Rolls back the running command, if any, without recording a result.
    pub(super) fn abandon(&mut self) {
        self.close_scans();
        self.response = Bytes::new();
        self.failure = None;
        if self.phase == Phase::Running {
            self.discard();
            self.phase = Phase::Idle;
        }
    }

    pub(super) fn set_response(&mut self, response: Bytes) {
        self.response = response;
    }

    pub(super) fn set_failure(&mut self, code: u32, message: String) {
        let failure = PluginFailure { kind: FailureKind::Failed, code, message };
        // A module may call this in a loop, and formatting costs it no fuel.
        if self.log.has_objects
            && self.failure.is_none()
            && let Some(call) = self.call()
        {
            self.log.refusal(&failure, &self.job, call);
        }
        self.failure = Some(failure);
    }

    /// The lowest free scan id, which is the handle that the plugin gets.
    pub(super) fn free_scan(&self) -> Option<ScanId> {
        let free = self.open_scans.trailing_ones() as u8;
        (usize::from(free) < abi::MAX_OPEN_SCANS).then_some(ScanId(free))
    }

    pub(super) fn scan_opened(&mut self, scan: ScanId) {
        self.open_scans |= 1 << scan.0;
    }

    /// The open scan behind a plugin's handle.
    pub(super) fn scan(&self, handle: u32) -> wasmtime::Result<ScanId> {
        let open = (handle as usize) < abi::MAX_OPEN_SCANS && self.open_scans & (1 << handle) != 0;
        if !open {
            return Err(Stop::bad_call(format!("no scan is open under the handle {handle}")));
        }
        Ok(ScanId(handle as u8))
    }

    pub(super) fn close_scan(&mut self, scan: ScanId) {
        self.open_scans &= !(1 << scan.0);
        self.job.storage.scan_close(scan);
    }

    fn close_scans(&mut self) {
        while self.open_scans != 0 {
            self.close_scan(ScanId(self.open_scans.trailing_zeros() as u8));
        }
    }
}

/// Ends a command that grows memory or a table beyond the limit.
///
/// Growth never fails softly with −1: a plugin that leaks would see it or not depending on what its
/// instance did before, and could answer accordingly.
pub(super) struct MemoryLimiter {
    pub(super) limit_bytes: usize,
    /// The size of the one memory that a module has. Asking wasmtime for it is slower.
    pub(super) granted_bytes: usize,
}

impl MemoryLimiter {
    fn check(
        what: &str,
        desired: usize,
        limit: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let limit = maximum.map_or(limit, |maximum| maximum.min(limit));
        if desired <= limit {
            return Ok(true);
        }
        let message = format!("{what} was to grow to {desired}, its limit is {limit}");
        let failure = PluginFailure::of(FailureKind::MemoryLimit, message);
        Err(wasmtime::Error::new(Stop::Growth(failure)))
    }

    fn refused(what: &'static str, source: wasmtime::Error) -> wasmtime::Error {
        wasmtime::Error::new(Stop::Host(HostError::OutOfMemory { what, source }))
    }
}

impl ResourceLimiter for MemoryLimiter {
    fn memory_growing(
        &mut self,
        _current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        MemoryLimiter::check("memory (in bytes)", desired, self.limit_bytes, maximum)?;
        self.granted_bytes = desired;
        Ok(true)
    }

    // Only asked after `memory_growing` allowed it, so the plugin is not to blame.
    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        Err(MemoryLimiter::refused("memory", error))
    }

    fn table_growing(
        &mut self,
        _current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        MemoryLimiter::check("a table (in elements)", desired, MAX_TABLE_ELEMENTS, maximum)
    }

    fn table_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        Err(MemoryLimiter::refused("table", error))
    }
}
