//! Answering reads from one state of a shard.

mod locked;
mod past;
mod rows;
mod scans;

use std::{
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_sandbox::{Call, Executor, HostError, PluginResult, QueryResult, Seed};
use raft_kv_storage::{
    ApplyState, Overlay, OwnedSnapshot, ReadView, ScanBounds, ShardDescriptor, Slot, Storage,
    StorageError,
};
use raft_lite::{Command, CommandOutcome, GroupId, Index};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    Machine, Shard, ShardPlugin, environment_of,
    inline_readers::InlineReaders,
    priorities::Work,
    query_storage::{QueryStorage, ScanTimeOver, ScanTimes},
    reruns::ShardTap,
    sessions,
    shipped::is_shipped_kv,
};

pub use past::PluginLabel;
pub use rows::{RowBlock, RowKind, ShardRows};

/// Fuel that a query may use on the thread that received it: about a
/// millisecond. Longer ones move to a thread where nobody waits behind them.
pub(super) const INLINE_FUEL: u64 = 1_000_000;
/// The time in scans on that thread.
pub(super) const INLINE_SCAN_TIMES: ScanTimes =
    ScanTimes { query: Duration::from_millis(1), job: Duration::from_millis(5) };
/// Time in scans after which a long read gives up its executor, and has its deadline checked.
const JOB_SCAN_TIME: Duration = Duration::from_millis(50);

/// A read request for the plugin.
#[derive(Clone, Debug)]
pub struct Query {
    /// The slot it reads.
    pub slot: Slot,
    /// The payload for the plugin.
    pub request: Bytes,
    /// The routing key, if the plugin may ask for it.
    pub key: Option<Bytes>,
    /// The name of the user who asks, if any.
    pub caller: Option<Bytes>,
}

/// The outcome of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryReply {
    /// The plugin's result.
    Done(PluginResult),
    /// The shard does not own the query's slot (any more).
    SlotNotOwned,
    /// The query takes too long to run inline.
    TooLong,
}

/// The replies to some queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryReplies {
    /// One for each, in order; at least one, and not all if they are large or take long.
    pub replies: Vec<QueryReply>,
    /// Whether one of them may depend on the shard's replicated time.
    pub depends_on_time: bool,
}

/// Why no query of a batch could be answered.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The node has no replica of the group.
    #[error("this node has no replica of group {0}")]
    NoShard(GroupId),
    /// The shard is being merged into another.
    #[error("the shard is frozen")]
    Frozen,
    /// The shard's plugin is being changed: it takes a moment.
    #[error("the shard's plugin is being changed")]
    Switching,
    /// A query has spent more than `scan-time-ms` in scans.
    #[error("the scans of a query take too long")]
    ScanTime,
    /// The node failed.
    #[error(transparent)]
    Host(#[from] HostError),
    /// The database failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// The freshness that a read requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The state includes all acknowledged writes, except in locked slots.
    Latest,
    /// Any state will do.
    Any,
}

/// Answers queries from one state of a shard.
#[derive(Clone)]
pub struct ShardReader {
    pub(super) machine: Arc<Machine>,
    pub(super) shard: Arc<Shard>,
    pub(super) view: ReadView,
    pub(super) applied: ApplyState,
    has_met_locks: bool,
    /// False if the snapshot certainly has no lock row.
    may_have_locks: bool,
}

impl Machine {
    /// The present state of a shard.
    pub fn reader(
        self: &Arc<Self>,
        group: GroupId,
        freshness: Freshness,
    ) -> Result<ShardReader, QueryError> {
        let (shard, before, has_met_locks, snapshot) = loop {
            let shard = self.shard(group).ok_or(QueryError::NoShard(group))?;
            let applied = shard.applied();
            // After the snapshot, a lock that is in it may have been released.
            let has_met_locks = !shard.locks().is_empty();
            let snapshot = Arc::new(OwnedSnapshot::new(Arc::clone(&self.storage)));
            // The record must be current before and after the snapshot. The loop repeats only if it
            // changed within these few lines.
            if !shard.is_outdated() {
                break (shard, applied, has_met_locks, snapshot);
            }
        };
        let applied = if shard.has_passed(&before) { snapshot.apply_state(group)? } else { before };
        let may_have_locks = has_met_locks || shard.locks().has_changed_after(before.applied.index);
        // A restore needs a reader to read its rows back. `query` still refuses queries.
        let is_closed = shard.record.is_frozen() && !shard.record.is_restoring();
        if is_closed && freshness == Freshness::Latest {
            return Err(QueryError::Frozen);
        }
        // The plugin must match the state in the snapshot.
        if shard.is_switching() {
            return Err(QueryError::Switching);
        }
        let (machine, view) = (Arc::clone(self), ReadView::Snapshot(snapshot));
        Ok(ShardReader { machine, shard, view, applied, has_met_locks, may_have_locks })
    }

    /// The present state of those of some shards that are here and not just changing. The readers share a
    /// [pinned](OwnedSnapshot::pinned) snapshot, so they outlive splits, merges, moves and activations.
    pub fn pinned_readers(self: &Arc<Self>, groups: &[GroupId]) -> Vec<ShardReader> {
        let snapshot = Arc::new(OwnedSnapshot::pinned(Arc::clone(&self.storage)));
        let reader = |group: &GroupId| {
            let shard = self.shard(*group)?;
            snapshot.record(*group).ok()?.filter(|stored| stored.epoch == shard.record.epoch)?;
            let applied = snapshot.apply_state(*group).ok()?;
            let view = ReadView::Snapshot(Arc::clone(&snapshot));
            let (machine, has_met_locks, may_have_locks) = (Arc::clone(self), true, true);
            Some(ShardReader { machine, shard, view, applied, has_met_locks, may_have_locks })
        };
        groups.iter().filter_map(reader).collect()
    }

    /// The storage, if the gets of this shard are worth a [prefetch](Storage::prefetch): reads are slow, and
    /// its plugin keeps each value in the row of its key.
    #[inline]
    pub fn storage_to_prefetch(&self, group: GroupId) -> Option<&Arc<Storage>> {
        (self.storage.has_slow_reads() && self.can_prefetch(group)).then_some(&self.storage)
    }

    /// Whether the shard's gets are prefetched while reads are slow.
    pub fn can_prefetch(&self, group: GroupId) -> bool {
        self.shard(group).is_some_and(|shard| is_shipped_kv(&shard.record.plugin))
    }
}

impl ShardReader {
    /// The shard in this state.
    pub fn shard(&self) -> &ShardDescriptor {
        &self.shard.record.shard
    }

    /// The position of this state.
    pub fn state(&self) -> ApplyState {
        self.applied
    }

    /// Whether the shard owned a slot in this state.
    pub fn owns(&self, slot: Slot) -> bool {
        self.shard.record.owns(slot)
    }

    /// Whether the plugin of this state asks for routing keys.
    pub fn takes_key(&self) -> bool {
        self.shard.takes_key()
    }

    /// The shard's keyspace, for budgeting.
    pub fn tenant(&self) -> raft_lite::Tenant {
        self.shard.tenant()
    }

    /// The shard's replicated time in this state, in milliseconds since 1970.
    pub fn time_ms(&self) -> u64 {
        self.applied.time_ms
    }

    /// The outcomes that the sessions of these commands have recorded, in this state or a later one.
    pub fn recall(&self, commands: &[Command]) -> Result<Vec<Option<CommandOutcome>>, QueryError> {
        if !commands.iter().all(|command| self.owns(Slot(command.slot))) {
            return Err(QueryError::NoShard(self.shard.record.group));
        }
        let now_ms = self.shard.record.session_time(self.applied.time_ms);
        let outcomes = sessions::recall(&self.machine.storage, commands, now_ms)?;
        self.check_present()?;
        Ok(outcomes)
    }

    /// The applied index, and the hash and count of all rows in the shard's slots.
    pub fn checksum(&self) -> Result<(Index, u64, u64), QueryError> {
        let applied = self.applied.applied.index;
        let (mut hash, mut keys) = (0, 0);
        for slot in self.shard.record.slots.iter().flat_map(|range| range.slots()) {
            self.view.scan(&ScanBounds::whole_slot(slot), &mut |key, value| {
                hash = xxh3_64_with_seed(value, xxh3_64_with_seed(key, hash));
                keys += 1;
                ControlFlow::Continue(())
            })?;
        }
        self.check_present()?;
        Ok((applied, hash, keys))
    }

    /// Call after reading. When a replica is removed or loses slots, files are deleted from under
    /// its snapshots, unless they are pinned, so the read may have missed rows.
    pub(super) fn check_present(&self) -> Result<(), QueryError> {
        let group = self.shard.record.group;
        let has_kept = |now: Arc<Shard>| now.kept_slots(&self.shard);
        let is_pinned = || matches!(&self.view, ReadView::Snapshot(view) if view.is_pinned());
        match !self.shard.is_outdated()
            || is_pinned()
            || self.machine.shard(group).is_some_and(has_kept)
        {
            true => Ok(()),
            false => Err(QueryError::NoShard(group)),
        }
    }

    /// Answers queries, in order, until the answers come to
    /// [`MAX_OUTPUT_BYTES`](raft_kv_sandbox::MAX_OUTPUT_BYTES), their fuel to
    /// [`MAX_ENTRY_COST`](raft_kv_sandbox::MAX_ENTRY_COST), or their scans have taken long. `inline`: those
    /// that take long are given up as [`QueryReply::TooLong`].
    pub fn query(&self, queries: &[Query], inline: bool) -> Result<QueryReplies, QueryError> {
        self.query_with(queries, inline.then_some(&self.machine.inline_readers))
    }

    /// The same with the limits of inline queries, on an executor that no serving thread waits for.
    pub fn query_on_helper(&self, queries: &[Query]) -> Result<QueryReplies, QueryError> {
        match self.machine.query_helpers() {
            0 => self.query(queries, true),
            _ => self.query_with(queries, Some(&self.machine.helpers)),
        }
    }

    fn query_with(
        &self,
        queries: &[Query],
        readers: Option<&InlineReaders>,
    ) -> Result<QueryReplies, QueryError> {
        let inline = readers.is_some();
        if self.shard.record.is_restoring() {
            return Err(QueryError::Frozen);
        }
        let owned = |query: &Query| self.shard.record.owns(query.slot);
        let call = |query: &Query| call_of(&self.shard, &self.applied, query.clone());
        let mut calls = Vec::with_capacity(queries.len());
        calls.extend(queries.iter().filter(|query| owned(query)).map(call));
        if self.may_have_locks {
            self.hold_time(&mut calls)?;
        }
        let view = match &self.view {
            ReadView::Snapshot(snapshot) if inline => ReadView::Hasty(Arc::clone(snapshot)),
            view => view.clone(),
        };
        let scan_time = self.machine.scan_time;
        let scan_times = match inline {
            true => INLINE_SCAN_TIMES,
            false => ScanTimes { query: scan_time, job: scan_time.min(JOB_SCAN_TIME) },
        };
        let storage = Box::new(QueryStorage::new(Overlay::new(view), scan_times));
        let no_plugin = QueryError::NoShard(self.shard.record.group);
        let ShardPlugin { module, limits, meter, tally } =
            self.shard.plugin.as_ref().ok_or(no_plugin)?;
        let started = Instant::now();
        let fuel = inline.then_some(INLINE_FUEL);
        let mut tap = ShardTap::new(&self.machine, &self.shard).over(&self.view);
        let run = |executor: &mut Executor| {
            executor.tapped(&mut tap).query(module, limits, fuel, calls, storage)
        };
        let outcome = match readers {
            Some(readers) => readers.run(|reader| run(&mut reader.executor)),
            None => self.machine.long_readers.run_for(self.tenant(), |executor| {
                let work = Work::Reads(self.tenant());
                self.machine.priorities.run(work, queries.len(), || run(executor))
            }),
        };
        if outcome.as_ref().is_err_and(is_incomplete) {
            if !inline {
                return Err(QueryError::ScanTime);
            }
            let replies = vec![QueryReply::TooLong; queries.len()];
            return Ok(QueryReplies { replies, depends_on_time: false });
        }
        let outcome = outcome?;
        meter.count_queries(outcome.results.len(), started.elapsed());
        match (queries, &outcome.results[..]) {
            ([query], [result]) => tally.count_query(result, query.request == super::tally::PROBE),
            (_, results) => tally.count_queries(results),
        }
        if inline {
            self.machine.applying.note_output(outcome.output_bytes);
            self.machine.priorities.note_use(self.tenant());
        }
        self.check_present()?;
        let mut results = outcome.results.into_iter();
        let reply = |query: &Query| {
            if !owned(query) {
                return Some(QueryReply::SlotNotOwned);
            }
            results.next().map(reply_of)
        };
        let mut replies = Vec::with_capacity(queries.len());
        replies.extend(queries.iter().map_while(reply));
        Ok(QueryReplies { replies, depends_on_time: outcome.asked_context })
    }
}

/// Converts a query to a call of the shard's plugin.
#[inline]
pub(super) fn call_of(shard: &Shard, applied: &ApplyState, query: Query) -> Call {
    Call {
        slot: query.slot.0,
        environment: environment_of(&shard.record),
        index: shard.record.shown_index(applied.applied.index),
        time_ms: applied.time_ms,
        position: 0,
        generation: shard.record.lineage.generation.0,
        seed: Seed::Given([0; 32]),
        payload: query.request,
        key: query.key,
        caller: query.caller,
        is_wake: false,
        may_take_turn: false,
    }
}

#[inline]
pub(super) fn reply_of(result: QueryResult) -> QueryReply {
    match result {
        QueryResult::Done(result) => QueryReply::Done(result),
        QueryResult::OverBudget => QueryReply::TooLong,
    }
}

/// Whether a scan was aborted for skipping too many tombstones or running out of time.
pub(super) fn is_incomplete(error: &HostError) -> bool {
    let HostError::Storage(error) = error else { return false };
    error.own().is_some_and(StorageError::is_incomplete) || error.own::<ScanTimeOver>().is_some()
}
