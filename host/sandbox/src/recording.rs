//! Runs an [`Invocation`] again, and notes its reads and its outcome in the terms of a record.

use std::any::Any;
use std::mem;

use bytes::Bytes;
use raft_kv_sdk::record::{self, Ending, FaultKind, Message, Outcome, Ranges};

use super::environment::Environment;
use super::error::{FailureKind, HostError, PluginFailure, PluginResult, StorageError};
use super::events::Events;
use super::executor::{BatchOutcome, Executor, first_turn_seed};
use super::invocation::{Invocation, InvocationKind};
use super::limits::Limits;
use super::module::PluginModule;
use super::outgoing::Outgoing;
use super::seed::Seed;
use super::state::Call;
use super::storage::{PluginStorage, RowFn, ScanId, ScanRange};
use super::tap::digest;
use super::turn::{self, Turn};

/// The result of running one call again.
pub struct Rerun {
    /// Its result and effects.
    pub outcome: Outcome,
    /// The keys whose rows it has read, or found absent.
    pub reads: Ranges,
    /// The result of each `send`, up to the last that was refused.
    pub send_results: Vec<u32>,
    /// A hash of its result and its events, which two runs of a deterministic call share.
    pub digest: u64,
    /// Whether it is a workflow's turn that was given up before its decision, because the run is very long.
    pub is_unfinished: bool,
    /// The fuel that it used.
    pub fuel: u64,
    /// The storage, with the call's writes if it has succeeded.
    pub storage: Box<dyn PluginStorage>,
}

impl Executor {
    /// Runs one call on a clean instance. `limits` are its shard's. The plugin's lines are logged, unless the caller
    /// uses [`without_log`](super::without_log).
    ///
    /// # Errors
    /// If this node failed.
    pub fn rerun(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
        invocation: &Invocation,
        storage: Box<dyn PluginStorage>,
    ) -> Result<Rerun, HostError> {
        let (call, recorder) = (invocation.call.clone(), Box::new(Recorder::over(storage)));
        let parts = |mut ran: BatchOutcome| {
            let result = ran.results.pop().expect("a job runs its first call");
            (result, ran.events, ran.fuel - ran.trap_fuel, ran.storage)
        };
        let (result, events, fuel, storage) = match invocation.kind {
            InvocationKind::Command | InvocationKind::Query => {
                let fresh_instances = limits.fresh_instances || module.reuses_instances();
                let (job, limits) =
                    (invocation.job(limits, recorder), Limits { fresh_instances, ..*limits });
                parts(self.untapped().run_costed(module, &limits, job)?.0)
            }
            InvocationKind::Migration => {
                parts(self.migrate(module, limits, limits.fuel_per_command, call, recorder)?)
            }
            InvocationKind::Turn => {
                let mut turn = Turn::of_request((module, *limits), call, recorder);
                let (result, fuel) = turn.replay(self)?;
                (result, Events::default(), fuel, turn.finish().0)
            }
        };
        let storage: Box<dyn Any> = storage;
        let recorder = storage.downcast::<Recorder>().expect("the executor gives it back");
        let Recorder { storage, reads, mut send_results, sealed, .. } = *recorder;
        while send_results.pop_if(|status| *status == 0).is_some() {}
        let digest = digest(&result, events.as_bytes());
        let is_unfinished = invocation.kind == InvocationKind::Turn && turn::goes_on(&result);
        let events = events.iter().map(|it| (it.topic.to_vec(), it.data.to_vec())).collect();
        let outcome = Outcome { ending: ending_of(result), events, ..sealed };
        let outcome = outcome.judged(&invocation.to_record());
        Ok(Rerun { outcome, reads, send_results, digest, is_unfinished, fuel, storage })
    }
}

/// A result in the terms of a record.
pub fn ending_of(result: PluginResult) -> Ending {
    let PluginFailure { kind, code, message } = match result {
        Ok(response) => return Ending::Answer(response.into()),
        Err(failure) => failure,
    };
    let kind = match kind {
        FailureKind::Failed => return Ending::Refusal { code, message },
        FailureKind::Panic => FaultKind::Panic,
        FailureKind::Trap => FaultKind::Trap,
        FailureKind::OutOfFuel => FaultKind::OutOfFuel,
        FailureKind::MemoryLimit => FaultKind::MemoryLimit,
        FailureKind::CallDepth => FaultKind::CallDepth,
        FailureKind::BadCall => FaultKind::BadCall,
    };
    Ending::Fault { kind, message }
}

impl Invocation {
    /// Its inputs as a record has them.
    pub fn to_record(&self) -> record::Call {
        let call = &self.call;
        let bytes = |part: &Option<Bytes>| part.as_deref().unwrap_or_default().to_vec();
        let caller = call.caller.as_deref().filter(|name| !name.is_empty());
        record::Call {
            entry: match self.kind {
                InvocationKind::Command if call.is_wake => record::Entry::Wake,
                InvocationKind::Command => record::Entry::Apply,
                InvocationKind::Query | InvocationKind::Turn => record::Entry::Query,
                InvocationKind::Migration => record::Entry::Migrate,
            },
            slot: call.relative_slot(),
            slots: call.environment.slots,
            index: call.index,
            time_ms: call.time_ms,
            position: call.position,
            generation: call.generation,
            seed: call.seed.bytes(),
            input: call.payload.to_vec(),
            key: bytes(&call.key),
            caller: caller.map(|name| String::from_utf8_lossy(name).into_owned()),
            config: bytes(&call.environment.config),
            mail: self.origin.as_ref().map(|(origin, hops)| record::Mail {
                origin: origin.to_vec(),
                hops: *hops,
                cause: self.cause.to_vec(),
                token: self.token.to_vec(),
            }),
            turn_seed: call.may_take_turn.then(|| first_turn_seed(call.seed)),
        }
    }

    /// A recorded call, in a keyspace that begins at the storage's slot 0.
    pub fn from_record(recorded: &record::Call) -> Self {
        let bytes = Bytes::copy_from_slice;
        let kind = match recorded.entry {
            record::Entry::Apply | record::Entry::Wake => InvocationKind::Command,
            record::Entry::Query if turn::is_request(&recorded.input) => InvocationKind::Turn,
            record::Entry::Query => InvocationKind::Query,
            record::Entry::Migrate => InvocationKind::Migration,
        };
        let configured = Environment::configured(bytes(&recorded.config));
        let call = Call {
            slot: recorded.slot,
            environment: Environment { slots: recorded.slots, ..configured },
            index: recorded.index,
            time_ms: recorded.time_ms,
            position: recorded.position,
            generation: recorded.generation,
            seed: Seed::Given(recorded.seed),
            payload: bytes(&recorded.input),
            key: Some(bytes(&recorded.key)),
            caller: Some(recorded.caller.clone().unwrap_or_default().into()),
            is_wake: recorded.entry == record::Entry::Wake,
            may_take_turn: recorded.turn_seed.is_some(),
        };
        let mut invocation = Invocation::new(kind, call);
        if let Some(mail) = &recorded.mail {
            invocation.origin = Some((bytes(&mail.origin), mail.hops));
            (invocation.cause, invocation.token) = (bytes(&mail.cause), bytes(&mail.token));
        }
        invocation
    }
}

/// A storage that notes one call's reads and effects, and passes them on.
struct Recorder {
    storage: Box<dyn PluginStorage>,
    reads: Ranges,
    send_results: Vec<u32>,
    /// The range of each scan, by its id.
    scans: Vec<(ScanId, Scan)>,
    /// The effects of the running command, and those of the command that has succeeded.
    running: Outcome,
    sealed: Outcome,
}

struct Scan {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    reverse: bool,
}

impl Recorder {
    fn over(storage: Box<dyn PluginStorage>) -> Self {
        let (reads, send_results, scans, running, sealed) = Default::default();
        Recorder { storage, reads, send_results, scans, running, sealed }
    }
}

impl PluginStorage for Recorder {
    fn begin(&mut self, slot: u32) {
        self.storage.begin(slot);
    }

    fn seal(&mut self) {
        self.sealed = mem::take(&mut self.running);
        self.storage.seal();
    }

    fn discard(&mut self) {
        self.running = Outcome::default();
        self.storage.discard();
    }

    fn get(&mut self, key: &[u8], read: &mut dyn FnMut(Option<&[u8]>)) -> Result<(), StorageError> {
        self.reads.add_key(key);
        self.storage.get(key, read)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.running.writes.insert(key.to_vec(), Some(value.to_vec()));
        self.storage.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StorageError> {
        self.running.writes.insert(key.to_vec(), None);
        self.storage.delete(key)
    }

    fn wake_at(&mut self, time_ms: u64) -> Result<(), StorageError> {
        let wake_ms = &mut self.running.wake_ms;
        *wake_ms = Some(wake_ms.map_or(time_ms, |earlier| earlier.min(time_ms)));
        self.storage.wake_at(time_ms)
    }

    fn clear_wake(&mut self) -> Result<(), StorageError> {
        self.storage.clear_wake()
    }

    fn send(&mut self, message: Outgoing) -> Result<u32, StorageError> {
        let noted = Message {
            kind: message.kind,
            to: message.to.clone(),
            key: message.key.to_vec(),
            payload: message.payload.to_vec(),
            from: message.from.to_vec(),
            token: message.token.to_vec(),
        };
        let status = self.storage.send(message)?;
        self.send_results.push(status);
        self.running.messages.extend((status == 0).then_some(noted));
        Ok(status)
    }

    fn scan_open(&mut self, scan: ScanId, range: ScanRange<'_>) -> Result<usize, StorageError> {
        let (start, end) = (range.start.to_vec(), range.end.map(<[u8]>::to_vec));
        // An earlier call of the same rerun, such as the command before a first turn, may have left this id open.
        self.scans.retain(|(open, _)| *open != scan);
        self.scans.push((scan, Scan { start, end, reverse: range.reverse }));
        self.storage.scan_open(scan, range)
    }

    /// The row at which the reader breaks counts as read, since its size made the reader break.
    fn scan_next(&mut self, scan: ScanId, row: &mut RowFn<'_>) -> Result<(), StorageError> {
        let mut stopped_at = None;
        self.storage.scan_next(scan, &mut |key, value| {
            let flow = row(key, value);
            stopped_at = flow.is_break().then(|| key.to_vec());
            flow
        })?;
        if let Some((_, Scan { start, end, reverse })) = self.scans.iter().find(|it| it.0 == scan) {
            match stopped_at {
                None => self.reads.add(start, end.as_deref()),
                Some(key) if *reverse => self.reads.add(&key, end.as_deref()),
                Some(key) => self.reads.add(start, Some(&[&key[..], &[0]].concat())),
            }
        }
        Ok(())
    }

    fn scan_close(&mut self, scan: ScanId) {
        self.scans.retain(|(open, _)| *open != scan);
        self.storage.scan_close(scan);
    }
}
