//! Coordinates transactions, by the rules of [`raft_kv_topology::transaction`]. This file admits a request, and
//! makes its answer.

#![allow(clippy::result_large_err, reason = "a transaction has one result, which is seldom moved")]

mod attempts;
mod cleanup;
mod compares;
mod losers;
mod outages;
mod recovery;
mod unlocked;

use std::{
    collections::BTreeMap,
    slice,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use raft_kv_engine::{Machine, is_shipped_kv};
use raft_kv_sandbox::without_visitor;
use raft_kv_storage::Slot;
use raft_kv_topology::{
    DECLARED_KV_PROTOCOL, add_trace,
    transaction::{Call, Coordinator, Ending, MAX_CALLS, MAX_REQUEST_BYTES, Receipt},
};
use raft_lite::{Budget, Command, MultiRaft, NodeId, Tenant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Admission, CallOptions, KeyspaceId, KeyspaceRoute, LocalNode, MetaWatch, RequestKind,
    RequestTerms, Routing, ServiceError, WriteOptions,
    admission::{Counting, room_for},
    gate::Gate,
    handles::Handles,
    out_of_fuel::FuelAdviser,
    proposals::Proposals,
    reads::{Reach, Reads, is_lasting},
    request::{authorize, caller_of, check_once, command, plugin_terms, removes, trace_for},
    routing::ShardRoute,
};
use crate::metrics::OperationKind;

/// The most attempts across shards that a node coordinates at once.
const MAX_ATTEMPTS: usize = 4096;
/// The memory of a call beyond its bytes.
const OVERHEAD_BYTES: usize = 512;

/// A command or query of a transaction.
#[derive(Clone, Debug)]
pub struct TransactionCall {
    key: Bytes,
    payload: Bytes,
    kind: RequestKind,
    operation: OperationKind,
    expect: Bytes,
    expect_exact: Option<Bytes>,
}

impl TransactionCall {
    /// `operation` is `Apply` or `Query`, unless the node has encoded the payload for the key-value store.
    pub fn new(key: Bytes, payload: Bytes, kind: RequestKind, operation: OperationKind) -> Self {
        TransactionCall { key, payload, kind, operation, expect: Bytes::new(), expect_exact: None }
    }

    /// Aborts the transaction unless the answer begins with these bytes.
    #[must_use]
    pub fn expecting(self, expect: Bytes) -> Self {
        TransactionCall { expect, ..self }
    }

    /// Aborts the transaction unless the answer equals this, if it is given.
    #[doc(hidden)]
    #[must_use]
    pub fn expecting_exactly(self, expect_exact: Option<Bytes>) -> Self {
        Self { expect_exact, ..self }
    }

    fn bytes(&self) -> usize {
        let exact = self.expect_exact.as_ref().map_or(0, Bytes::len);
        self.key.len() + self.payload.len() + self.expect.len() + exact
    }

    fn is_opaque(&self) -> bool {
        matches!(self.operation, OperationKind::Apply | OperationKind::Query)
    }
}

/// Why a transaction failed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TransactionError {
    /// The position of the call that caused it, from 0.
    pub call: Option<usize>,
    pub error: ServiceError,
    /// The beginning of that call's answer, if another was expected.
    pub answer: Option<Bytes>,
}

impl TransactionError {
    /// The error of the call at this position.
    pub fn at(call: usize, error: ServiceError) -> Self {
        TransactionError { call: Some(call), error, answer: None }
    }

    fn unexpected(call: usize, answer: Bytes, admitted: &Admitted) -> Self {
        let shown = answer[..answer.len().min(64)].escape_ascii();
        let mismatch = match admitted.exact.contains(&call) {
            true => "and is not exactly the expected one",
            false => "which `expect` does not match",
        };
        let message =
            format!("its answer begins with \"{shown}\", {mismatch}: nothing was changed");
        TransactionError {
            answer: Some(answer),
            ..Self::at(call, ServiceError::Conflict { message })
        }
    }
}

impl From<ServiceError> for TransactionError {
    fn from(error: ServiceError) -> Self {
        TransactionError { call: None, error, answer: None }
    }
}

type Answer = Result<Vec<Bytes>, TransactionError>;

/// Coordinates the transactions that a node receives, and recovers those that others have left.
pub struct Transactions {
    raft: Arc<MultiRaft>,
    machine: Arc<Machine>,
    here: NodeId,
    meta: Arc<MetaWatch>,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
    gate: Arc<Gate>,
    proposals: Arc<Proposals>,
    reads: Arc<Reads>,
    fuel: Arc<FuelAdviser>,
    attempts: Arc<Budget>,
    /// The last fence that an attempt has met at each home. A wrong clock can have put it far ahead.
    fences: Mutex<BTreeMap<Slot, u64>>,
    /// They wait to be proposed together.
    forgets: Mutex<Vec<(KeyspaceId, Command)>>,
    losers: losers::Losers,
    silent: outages::Silent,
    counts: Counts,
}

#[derive(Default)]
struct Counts {
    committed: AtomicU64,
    aborted: AtomicU64,
    retried: AtomicU64,
    recovered: AtomicU64,
    in_doubt: AtomicU64,
}

impl Transactions {
    pub(super) fn new(node: &LocalNode, handles: &Handles) -> Self {
        Transactions {
            raft: Arc::clone(&node.raft),
            machine: Arc::clone(&node.machine),
            here: node.info.number,
            meta: Arc::clone(&handles.meta),
            routing: Arc::clone(&handles.routing),
            admission: Arc::clone(&handles.admission),
            gate: Arc::clone(&handles.gate),
            proposals: Arc::clone(&handles.proposals),
            reads: Arc::clone(&handles.reads),
            fuel: Arc::clone(&handles.fuel),
            attempts: Budget::new(MAX_ATTEMPTS),
            fences: Mutex::default(),
            forgets: Mutex::default(),
            losers: losers::Losers::default(),
            silent: outages::Silent::default(),
            counts: Counts::default(),
        }
    }

    /// Refuses too few or too many calls, and too many bytes in them.
    pub fn check_size(count: usize, bytes: usize) -> Result<(), ServiceError> {
        let (found, limit, advice) = match count {
            0 => ("no calls".to_owned(), format!("1 to {MAX_CALLS}"), "add one"),
            1..=MAX_CALLS if bytes <= MAX_REQUEST_BYTES => return Ok(()),
            1..=MAX_CALLS => {
                (format!("{bytes} bytes"), format!("at most {MAX_REQUEST_BYTES}"), "split it")
            }
            _ => (format!("{count} calls"), format!("1 to {MAX_CALLS}"), "split it"),
        };
        let message = format!("the transaction has {found}, and takes {limit}: {advice}");
        Err(ServiceError::invalid("calls", &limit, &message))
    }

    /// The totals since the node started.
    pub fn counters(&self) -> [(&'static str, u64); 5] {
        let Counts { committed, aborted, retried, recovered, in_doubt } = &self.counts;
        [
            ("committed", committed),
            ("aborted", aborted),
            ("retried", retried),
            ("recovered", recovered),
            ("in_doubt", in_doubt),
        ]
        .map(|(name, count)| (name, count.load(Relaxed)))
    }
}

/// A transaction that has passed its checks.
struct Admitted {
    /// The positions of the calls that expect an exact answer.
    exact: Vec<usize>,
    coordinator: Coordinator,
    space: Arc<KeyspaceRoute>,
    home: Arc<ShardRoute>,
    /// How it is counted.
    operation: OperationKind,
    /// Its id, if it has one but only reads. Another version of the plugin may have run it as commands.
    unused_id: Option<Command>,
    /// The hash of the keys of the update that it may belong to, or 0.
    update: u64,
    options: CallOptions,
}

impl Transactions {
    /// Runs calls of one keyspace together or not at all, and gives their answers.
    pub(super) async fn transact(
        self: &Arc<Self>,
        calls: Vec<TransactionCall>,
        options: WriteOptions,
    ) -> Result<Vec<Bytes>, TransactionError> {
        let bytes = calls.iter().map(|call| call.bytes() + OVERHEAD_BYTES).sum();
        let mut admitted = self.admit_transaction(calls, options).inspect_err(|refusal| {
            _ = self.admission.admitted::<()>(Err(refusal.error.clone()));
        })?;
        let _room = room_for(bytes, &self.admission.request_room, Tenant(options.call.keyspace.0))?;
        let (home, runs) = (Arc::clone(&admitted.home), [(admitted.operation, 1)]);
        let counting = Counting::start(&self.admission, &home, &runs);
        let mut answer = match self.decision_without_user(options, &admitted).await {
            Some(first) => first,
            None => self.run_transaction(&mut admitted).await,
        };
        if let Err(TransactionError { call: Some(place), error, .. }) = &mut answer
            && let Some(call) =
                admitted.coordinator.calls().iter().find(|call| call.place as usize == *place)
        {
            self.fuel.explain_fuel(error, home.keyspace, &call.command, admitted.operation);
        }
        let counts = &self.counts;
        match &answer {
            Ok(_) => _ = counts.committed.fetch_add(1, Relaxed),
            Err(failed) => _ = counts.aborted.fetch_add(failed.call.is_some().into(), Relaxed),
        }
        // A condition that does not hold is an answer, as in a single command.
        let failed = answer.as_ref().err().filter(|failed| failed.answer.is_none());
        counting.finish(&[failed.map_or(Ok(Bytes::new()), |failed| Err(failed.error.clone()))]);
        answer
    }

    /// The first answer of a transaction that was refused before it was routed, if it has one.
    pub(super) async fn recall_transaction(
        &self,
        calls: Vec<TransactionCall>,
        options: WriteOptions,
    ) -> Option<Answer> {
        options.once?;
        let admitted = self.admit_transaction(calls, options).ok()?;
        self.first_decision(admitted.coordinator.session(), Reach::Logged, &admitted).await
    }

    fn admit_transaction(
        &self,
        calls: Vec<TransactionCall>,
        WriteOptions { call: options, once }: WriteOptions,
    ) -> Result<Admitted, TransactionError> {
        Transactions::check_size(calls.len(), calls.iter().map(TransactionCall::bytes).sum())?;
        let table = self.routing.table();
        let space = Arc::clone(table.keyspace(options.keyspace)?);
        let is_write = |call: &&TransactionCall| call.kind == RequestKind::Apply;
        let only_reads = !calls.iter().any(|call| is_write(&call));
        let only_removes = calls.iter().filter(is_write).all(|call| removes(&call.operation));
        let operation = match (calls[0].is_opaque(), only_reads) {
            (false, _) => OperationKind::Atomic,
            (true, true) => OperationKind::Query,
            (true, false) => OperationKind::Apply,
        };
        let (mut routed, mut digest) = (Vec::with_capacity(calls.len()), 0);
        let mut own =
            RequestTerms { kind: RequestKind::Apply, once, operation: OperationKind::Apply };
        for (place, call) in calls.into_iter().enumerate() {
            let protocol = if call.is_opaque() { 0 } else { DECLARED_KV_PROTOCOL };
            let TransactionCall { key, payload, kind, operation, expect, expect_exact } = call;
            let failed = |error| TransactionError::at(place, error);
            if protocol == 0 {
                plugin_terms(&self.admission, (&key, &payload), kind, None).map_err(failed)?;
            }
            // The front's deletes are atomic commands, each of whose keys must be checked.
            let operation = if removes(&operation) { OperationKind::Atomic } else { operation };
            let terms = RequestTerms { kind, once, operation };
            own.once =
                authorize(&options, &space.name, (&key, &payload), terms).map_err(failed)?.once;
            for bytes in [&key, without_visitor(&payload), &expect] {
                digest = xxh3_64_with_seed(bytes, digest);
            }
            if let Some(exact) = &expect_exact {
                // The other seed keeps it from passing as the next call's key.
                digest = xxh3_64_with_seed(exact, !digest);
            }
            let slot = space.keyspace.slot_of(&key).0;
            let route = table.holder(options.keyspace, Slot(slot)).ok();
            let caller = Some(caller_of(options, route.map(|route| &**route)));
            let mut command =
                Command { slot, key: Some(key), caller, payload, protocol, ..Command::default() };
            if protocol == 0
                && kind == RequestKind::Apply
                && let Ok(route) = table.owner(options.keyspace, Slot(slot))
                && let Some(trace) = trace_for(route)
            {
                add_trace(&mut command, &trace);
            }
            let mut call = Call::new(command, kind != RequestKind::Apply, expect);
            call.expect_exact = expect_exact;
            routed.push(call);
        }
        let slot = routed.iter().map(Call::slot).max().expect("it has calls");
        let home = Arc::clone(table.owner(options.keyspace, slot)?);
        check_once(&self.routing, own.once, &home, || self.routing.unix_ms())?;
        space.admit_together(routed.len())?;
        let id = command(slot, &digest.to_le_bytes(), Bytes::new(), own);
        let (session, unused_id) =
            if only_reads { (Command::default(), once.and(Some(id))) } else { (id, None) };
        let exact = (0..routed.len()).filter(|at| routed[*at].expect_exact.is_some()).collect();
        let mut coordinator = Coordinator::new(options.keyspace, routed, session);
        let mut update = 0;
        if operation == OperationKind::Atomic && is_shipped_kv(&home.module) {
            if compares::are_worth_a_check(coordinator.calls()) {
                coordinator.allow_yields();
            }
            update = losers::update_of(options.keyspace, coordinator.calls());
        }
        let deadline = Some(self.admission.deadline(options));
        let makes_room = options.makes_room || only_removes;
        let options = CallOptions { direct: false, deadline, makes_room, ..options };
        Ok(Admitted { exact, coordinator, space, home, operation, unused_id, update, options })
    }

    async fn run_transaction(self: &Arc<Self>, admitted: &mut Admitted) -> Answer {
        let (only_reads, update) = (admitted.coordinator.only_reads(), admitted.update);
        let ends_update = update != 0 && !only_reads;
        let claims = update != 0 && only_reads && self.losers.take_claim(update);
        // The write names its update too, so that it passes the claim of its read.
        if claims || ends_update {
            admitted.coordinator.set_claim(update);
        }
        // Only an order passes the gates.
        let needs_log = !only_reads || claims;
        if !needs_log && let Some(answer) = Box::pin(self.read_without_log(admitted)).await {
            return answer;
        }
        if !needs_log
            && admitted.operation == OperationKind::Atomic
            && let Some(answers) = Box::pin(self.get_without_locks(admitted)).await
        {
            return Ok(answers);
        }
        let ended = match admitted.space.is_full && !admitted.options.makes_room {
            true => {
                admitted.space.counts.over_bytes.fetch_add(1, Relaxed);
                Err(admitted.space.full_error())
            }
            false => self.run_attempts(admitted).await,
        };
        if ends_update {
            self.losers.note(update, matches!(ended, Ok(Ending::Aborted(_))));
        }
        let id = admitted.coordinator.session();
        match ended {
            Ok(ending) => self.answer_of(ending, admitted),
            Err(error) if admitted.coordinator.is_unsure() => {
                let reason = format!("the transaction's decision was not heard, and then: {error}");
                Err(ServiceError::OutcomeUnknown { reason }.into())
            }
            Err(error) if is_lasting(&error) && id.session != 0 => {
                let first = Box::pin(self.first_decision(id, Reach::Logged, admitted)).await;
                first.unwrap_or(Err(error.into()))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The answer of an attempt that came before users were checked.
    async fn decision_without_user(
        &self,
        options: WriteOptions,
        admitted: &Admitted,
    ) -> Option<Answer> {
        let session = self.meta.session_without_user(options.once, options.call.caller)?;
        let own = Some(admitted.coordinator.session()).filter(|own| own.session != 0)?;
        let id = Command { session, ..own.clone() };
        Box::pin(self.first_decision(&id, Reach::Logged, admitted)).await
    }

    /// The answer that the home's session holds.
    async fn first_decision(
        &self,
        id: &Command,
        reach: Reach,
        admitted: &Admitted,
    ) -> Option<Answer> {
        let reply =
            self.reads.recall(slice::from_ref(id), reach, admitted.options).await.pop()??;
        let damaged = |error: prost::DecodeError| ServiceError::Internal(error.to_string());
        Some(match reply.and_then(|receipt| Receipt::decode(receipt).map_err(damaged)) {
            Ok(receipt) => self.answer_of(admitted.coordinator.answer(receipt), admitted),
            Err(error) => Err(error.into()),
        })
    }

    /// Answers queries from one snapshot, if they share a shard and meet no lock.
    async fn read_without_log(&self, admitted: &Admitted) -> Option<Answer> {
        let Admitted { coordinator, home, options, .. } = admitted;
        if let Some(id) = &admitted.unused_id
            && let Some(first) = self.first_decision(id, Reach::Acknowledged, admitted).await
        {
            return Some(first);
        }
        let mut calls = Vec::from_iter(coordinator.calls());
        let is_home = |call: &&Call| {
            self.owner_of(call.slot(), admitted).is_ok_and(|route| route.group == home.group)
        };
        if !calls.iter().all(is_home) {
            return None;
        }
        calls.sort_by_key(|call| call.place);
        let query = |call: &&Call| Command { protocol: 0, ..call.command.clone() };
        let queries = Vec::from_iter(calls.iter().map(query));
        let replies = match self.reads.read_together(home, &queries, *options).await {
            Ok(replies) => replies?,
            Err(error) => return (!error.is_passing()).then(|| Err(error.into())),
        };
        if replies.iter().any(|reply| reply.as_ref().is_err_and(ServiceError::is_passing)) {
            return None;
        }
        let results = replies.into_iter().enumerate().map(|(place, reply)| match reply {
            Ok(answer) if calls[place].accepts(&answer) => Ok(answer),
            Ok(answer) => Err(TransactionError::unexpected(place, answer, admitted)),
            Err(error) => Err(TransactionError::at(place, error)),
        });
        Some(results.collect())
    }

    fn owner_of(&self, slot: Slot, admitted: &Admitted) -> Result<Arc<ShardRoute>, ServiceError> {
        self.routing.table().owner_for(admitted.options.keyspace, slot, admitted.operation).cloned()
    }

    fn answer_of(&self, ending: Ending, admitted: &Admitted) -> Answer {
        let home = &admitted.home;
        Err(match ending {
            Ending::Committed(results) => return Ok(results),
            Ending::Aborted(abort) => match abort.answer {
                Some(answer) => {
                    TransactionError::unexpected(abort.place as usize, answer, admitted)
                }
                None => TransactionError::at(abort.place as usize, abort.failure().into()),
            },
            Ending::Refused(rejection) => {
                let mut error = ServiceError::of_rejection(rejection, &home.name);
                if let ServiceError::NotOpen { unix_ms, is_over } = &mut error {
                    let own = self.routing.own_time_of(home).filter(|_| !*is_over);
                    *unix_ms = own.unwrap_or_else(|| self.routing.time_of(home));
                }
                error.into()
            }
            _ => {
                let reason =
                    format!("shard {} decides the transaction, and did not answer", home.name);
                ServiceError::OutcomeUnknown { reason }.into()
            }
        })
    }
}
