//! The replicated state machine of all shards on this node: storage and plugins
//! joined.
//!
//! Applying a batch of log entries: each command is checked (does the shard own
//! its slot, is it frozen, has the command expired), the rest run in the shard's
//! plugin over the overlay, and data and applied position go to RocksDB in one
//! write. Nothing is visible or acknowledged before that write.
//!
//! The checks on each kind of entry:
//!
//! | entry | when proposed | when applied |
//! |---|---|---|
//! | commands | slot routed to this shard | each: slot owned, shard not frozen, `not_after` not passed, slot not locked, not answered before |
//! | wakes | due by the leader's estimate | as commands, the module takes wakes, timers not paused; not whether they are due |
//! | orders of messages | a grant | slot owned and not locked, shard neither frozen nor paused, the keyspace's id |
//! | orders of transactions | none | slot owned, shard not frozen, the keyspace's id; each call as a command |
//! | the restore of an object | feature level 6, the plugin reads its rows | slot owned and not locked, shard not frozen, the keyspace's id, not answered before, the same plugin, no work under way |
//! | change of members | the rules of `Membership::after`, promoted learners caught up, exact epoch | those rules, exact epoch, shard neither prepared nor frozen nor retired |
//! | leaving a joint configuration | the group is joint | exact epoch |
//! | split | leader, exact epoch, not joint, no other change under way | exact epoch, serving, all replicas voters, a newer group than any its slots had, slots owned, some left |
//! | prepare, freeze | the same | exact epoch, serving, all replicas voters, on just the nodes named, a merge that is not over here |
//! | absorb | the same | exact epoch, prepared for this merge; the replica of the other shard here is frozen for it, by the entry named |
//! | cancel | the same | exact epoch, prepared for this merge, or serving: it is over either way |
//! | unfreeze | the same | exact epoch, frozen for this merge, or serving: it is over either way |
//! | activate | the same, and the module compiled on every node with a replica | exact epoch, serving, the state carried over within the limits; waits for the module |
//! | set the time | the same | exact epoch, serving |
//! | retire | the same | exact epoch, serving, all replicas voters, empty unless forced |
//! | a step of a restore | the same | exact epoch; to begin: serving, empty, the backup's plugin |
//! | a step of a restore in place | the same | exact epoch; to clear: held or restoring; waits for the module |
//! | resume | the same | exact epoch, serving |
//! | meta's commands | none | each by its own rule (`meta`) |

mod activation;
mod admission;
mod apply;
mod applying;
mod checkpoints;
mod cluster;
mod compiler;
mod config;
mod contents;
mod counters;
mod events;
mod executors;
mod fences;
#[cfg(test)]
mod frozen;
mod headroom;
mod held;
mod inline_readers;
mod last_writes;
mod latest;
mod latest_storage;
mod locks;
mod log_tail;
mod mail;
mod meter;
mod object;
mod outcomes;
mod overlays;
mod plugin_storage;
mod plugins;
mod priorities;
mod query;
mod query_storage;
mod replicas;
mod reruns;
mod restore;
mod sessions;
mod shipped;
mod signal;
mod sizes;
mod snapshots;
mod steps;
mod tally;
mod transaction;
mod turns;
mod unmarked;
mod wakes;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use raft_kv_sandbox::{Environment, Limits, PluginModule};
use raft_kv_storage::{
    Allowance, ApplyState, MAX_SLOTS, PluginId, ShardDescriptor, ShardRecord, Slot, SlotRange,
    SnapshotFolders, Storage, StorageError, WriteSet,
};
use raft_kv_topology::meta::{META_GROUP, MetaState};
use raft_lite::{GroupDescriptor, GroupId, TENANT_THREADS, Tenant};
use tokio::sync::watch;

pub use activation::{CarriedOver, Check, NotCarriedOver, Retreat, RowSample, Trial};
#[doc(hidden)]
pub use activation::{LocalPlugin, LocalRefusal, LocalSwitch};
use applying::Applying;
pub use applying::HEAVY_BYTES;
use checkpoints::Checkpoints;
pub use compiler::{
    COMPILE, CompileError, CompileLimits, Compiler, compile_in_this_process, compile_in_tool,
    compile_in_tool_with,
};
pub use events::*;
use executors::ExecutorPool;
use fences::Differed;
pub use fences::Fences;
use headroom::Headroom;
#[doc(hidden)]
pub use headroom::{Shortage, Verdict};
pub use held::HeldRun;
use inline_readers::InlineReaders;
pub use last_writes::LastWrites;
use last_writes::WriteMarks;
pub use latest::{LatestRead, LatestReply};
pub use locks::{Locks, Mark};
pub use log_tail::{apply_log_tail, read_log};
pub use mail::{Mailbox, Subscription};
pub use meter::{PluginCounts, PluginMeter};
pub use object::{MAX_OBJECT_BYTES, ObjectReceipt, ObjectRestore, Obstacle, PastObject, StoredRow};
use overlays::Overlays;
pub use plugin_storage::OverlayStorage;
pub use plugins::{ExecutorCounts, PluginFileError, PluginStore, plugin_id};
use priorities::Priorities;
pub use query::{Freshness, Query, QueryError, QueryReplies, QueryReply, ShardReader};
pub use query::{PluginLabel, RowBlock, RowKind, ShardRows};
pub use query_storage::MAX_SCAN_TIME;
pub use raft_kv_topology::{Refusal, ShardChange};
pub use replicas::ReplicaChanges;
use replicas::Replicas;
use reruns::Reruns;
pub use reruns::{
    Candidate, KeptCall, KeptFor, MAX_KEYSPACE_LEASES, MAX_LEASES, MethodCounts, NotCompared,
    SAMPLING_LEASE, SamplingError, SamplingLease, SamplingPurpose, SamplingReport,
};
use sessions::Sessions;
pub use sessions::{
    MAX_KEPT_BYTES, MAX_OUTCOMES,
    row::saved::{ChangedSessions, saved_outcomes},
    row_after, session_cache_items,
};
pub use shipped::{
    DEFAULT_PLUGIN, SHIPPED_PLUGINS, SHIPPED_VERSIONS, is_shipped_kv, shipped_name, shipped_plugin,
    shipped_version,
};
use signal::Signal;
use sizes::{Size, Sizes};
use snapshots::Snapshots;
use tally::SharedTally;
pub use tally::{Tally, UNREADABLE};
pub use unmarked::Quiet;
use unmarked::Unmarked;
pub use wakes::{Wake, WakeCost, WakeTimes};

/// A shard's replica on this node.
pub struct Shard {
    record: ShardRecord,
    /// None for the cluster's own group, and if it can not be loaded.
    plugin: Option<ShardPlugin>,
    /// Why its plugin or its locks can not be loaded, if so: the replica does not start then.
    lacks_plugin: Option<String>,
    /// Apply progress, changed only by the thread that applies its entries.
    applied: Arc<Mutex<ApplyState>>,
    /// The last index that reads may see. It is raised before a batch is stored, and `applied` after that.
    visible: Arc<AtomicU64>,
    /// The session cache, used by the same thread. Reset whenever the slots change.
    sessions: Arc<Mutex<Sessions>>,
    /// Set just before another plugin's state is written.
    switching: AtomicBool,
    /// Set once it is removed from the [`Replicas`] or replaced there.
    outdated: AtomicBool,
    /// The state hash at some indexes, to be compared with the other replicas'.
    checkpoints: Arc<Mutex<Checkpoints>>,
    /// The size of its data. Recounted whenever the slots change.
    size: Arc<Mutex<Size>>,
    /// Reloaded whenever the slots change.
    wake_times: Arc<WakeTimes>,
    /// Replaced whenever the slots change.
    mailbox: Arc<Mailbox>,
    /// Set at a leader while it admits commands by trial.
    headroom: Arc<Mutex<Option<Box<Headroom>>>>,
    /// Tells waiting queries of writes.
    signal: Signal,
    /// Reloaded whenever the slots change.
    locks: Locks,
    /// Reset whenever the slots change.
    write_marks: Arc<WriteMarks>,
    /// Its changes that history has no mark of.
    unmarked: Arc<Mutex<Unmarked>>,
    /// Stands in for `plugin` in an earlier state, whose module may be deleted.
    label: Option<PluginLabel>,
}

/// A shard's active plugin, with its limits and counters.
#[derive(Clone)]
struct ShardPlugin {
    module: PluginModule,
    limits: Limits,
    meter: Arc<PluginMeter>,
    /// Of this shard alone, whereas the meter is shared by all shards that run the module.
    tally: Arc<SharedTally>,
}

impl ShardPlugin {
    fn new(plugins: &PluginStore, module: PluginModule, allowance: Allowance) -> Self {
        let meter = plugins.meter(&module.hash().0);
        ShardPlugin { module, limits: limits_of(allowance), meter, tally: Arc::default() }
    }
}

impl Shard {
    fn new(record: ShardRecord, plugin: Option<ShardPlugin>, state: ApplyState) -> Self {
        Shard {
            signal: Signal::new(&record, &state),
            record,
            plugin,
            lacks_plugin: None,
            applied: Arc::new(Mutex::new(state)),
            visible: Arc::new(AtomicU64::new(state.applied.index.0)),
            sessions: Arc::default(),
            switching: AtomicBool::new(false),
            outdated: AtomicBool::new(false),
            checkpoints: Arc::default(),
            size: Arc::default(),
            headroom: Arc::default(),
            wake_times: Arc::default(),
            mailbox: Arc::default(),
            locks: Locks::default(),
            write_marks: Arc::new(WriteMarks::new(state.applied.index)),
            unmarked: Arc::new(Mutex::new(Unmarked::new(&state))),
            label: None,
        }
    }

    /// The shard's stored record.
    #[inline]
    pub fn record(&self) -> &ShardRecord {
        &self.record
    }

    /// The plugin it runs; the cluster's own group has none.
    #[inline]
    pub fn module(&self) -> Option<&PluginModule> {
        self.plugin.as_ref().map(|plugin| &plugin.module)
    }

    /// The replica's apply progress.
    #[inline]
    pub fn applied(&self) -> ApplyState {
        *self.applied.lock()
    }

    /// The state hash at some indexes, the newest last.
    pub fn checkpoints(&self) -> Vec<(u64, u64)> {
        let applied = self.applied();
        let mut checkpoints = self.checkpoints.lock().to_vec();
        let newest = (applied.applied.index.0, applied.state_hash);
        if checkpoints.last() != Some(&newest) {
            checkpoints.push(newest);
        }
        checkpoints
    }

    /// The results of its commands here since the last activation.
    pub fn tally(&self) -> Tally {
        self.plugin.as_ref().map(|plugin| plugin.tally.read()).unwrap_or_default()
    }

    /// The fuel that one of its commands has recently used here. Replicas differ in this.
    #[inline]
    pub fn usual_fuel(&self) -> u64 {
        self.plugin.as_ref().map_or(0, |plugin| plugin.tally.lock().usual_fuel())
    }

    /// Its keyspace, for scheduling.
    fn tenant(&self) -> Tenant {
        Tenant(self.record.keyspace.id.0)
    }

    /// The same replica with another record.
    fn with_record(&self, record: ShardRecord) -> Shard {
        Shard {
            signal: Signal::new(&record, &self.applied()),
            record,
            plugin: self.plugin.clone(),
            lacks_plugin: self.lacks_plugin.clone(),
            // Shared, because an applier may still be using the previous `Shard`.
            applied: Arc::clone(&self.applied),
            visible: Arc::clone(&self.visible),
            sessions: Arc::clone(&self.sessions),
            switching: AtomicBool::new(false),
            outdated: AtomicBool::new(false),
            checkpoints: Arc::clone(&self.checkpoints),
            size: Arc::clone(&self.size),
            headroom: Arc::clone(&self.headroom),
            wake_times: Arc::clone(&self.wake_times),
            mailbox: Arc::clone(&self.mailbox),
            locks: self.locks.successor(),
            write_marks: Arc::clone(&self.write_marks),
            unmarked: Arc::clone(&self.unmarked),
            label: None,
        }
    }

    /// The same replica with other slots. Its session cache, size and wake times are reset.
    fn with_slots(
        &self,
        record: ShardRecord,
        storage: &Arc<Storage>,
    ) -> Result<Shard, StorageError> {
        let locks = Locks::load(&record, storage)?;
        let (sessions, size, wake_times, mailbox) = Default::default();
        let write_marks = Arc::new(WriteMarks::new(self.applied().applied.index));
        let same = self.with_record(record);
        Ok(Shard { sessions, size, wake_times, mailbox, locks, write_marks, ..same })
    }

    /// Whether this is the same replica as `before`, and its slots have not changed since.
    fn kept_slots(&self, before: &Shard) -> bool {
        Arc::ptr_eq(&self.sessions, &before.sessions)
    }

    /// Whether the stored state may already belong to another plugin.
    fn is_switching(&self) -> bool {
        self.switching.load(Ordering::Acquire)
    }

    /// Whether a read that began at this state may have seen a later one.
    fn has_passed(&self, state: &ApplyState) -> bool {
        self.visible.load(Ordering::Acquire) > state.applied.index.0
    }

    fn is_outdated(&self) -> bool {
        self.outdated.load(Ordering::Acquire)
    }
}

/// All shards on this node.
pub struct Machine {
    storage: Arc<Storage>,
    plugins: Arc<PluginStore>,
    replicas: Arc<Replicas>,
    snapshots: Snapshots,
    sizes: Sizes,
    events: EventStore,
    stored_events: StoredEvents,
    differed: Differed,
    /// Held while the stored records, and with them `replicas`, change.
    changing: Mutex<()>,
    /// Read-locked while the effects of entries are written, so that no slot moves to another group
    /// meanwhile. Lock order: after `changing`.
    writing: RwLock<log_tail::Writers>,
    /// The state of the cluster's own group, if this node has a replica of it.
    meta: watch::Sender<Option<Arc<MetaState>>>,
    /// Groups below this may have had replicas here that were lost.
    fresh_from: GroupId,
    /// For the threads that apply entries.
    appliers: ExecutorPool,
    overlays: Overlays,
    applying: Applying,
    priorities: Arc<Priorities>,
    /// For queries on the threads that receive them.
    inline_readers: InlineReaders,
    /// For short queries that would hold those threads up.
    helpers: InlineReaders,
    /// The cores that there are extra executors for: all, or none.
    extra_cores: usize,
    /// For queries that take long, on threads of their own, and for reruns.
    long_readers: Arc<ExecutorPool>,
    reruns: Reruns,
    residents: raft_kv_sandbox::Residents,
    /// Time in scans after which such a query may open no further one.
    scan_time: Duration,
}

/// How many threads of each kind use the machine at once.
#[derive(Clone, Copy, Debug)]
pub struct Threads {
    /// Threads that apply entries, not counting the one for slow jobs.
    pub appliers: usize,
    /// Threads that serve requests.
    pub servers: usize,
}

impl Threads {
    /// The number of plugin executors that these threads need.
    pub fn executors(&self) -> ExecutorCounts {
        ExecutorCounts {
            required: 2 * self.appliers + 1 + 2 * self.servers,
            optional: TENANT_THREADS * self.appliers,
            // A helper for each core, an applier for all cores but one, and the long readers' reserve.
            extra: 2 * self.servers,
        }
    }
}

impl Machine {
    /// Opens the shards recorded in `storage`, with their plugins from `plugins`.
    pub fn open(
        storage: Arc<Storage>,
        plugins: Arc<PluginStore>,
        snapshots: Arc<SnapshotFolders>,
        threads: Threads,
        fresh_from: GroupId,
    ) -> Result<Self, OpenError> {
        counters::register();
        turns::register();
        let pool = |max| ExecutorPool::new(plugins.engine().clone(), max);
        let replicas = Arc::new(Replicas::new(storage.tombstones()?));
        let snapshots = Snapshots::start(snapshots, &storage, &plugins, &replicas);
        let (wanted, executors) = (threads.executors(), plugins.engine().max_executors());
        let has_extra = executors >= wanted.required + wanted.optional + wanted.extra;
        let extra_cores = if has_extra { threads.servers } else { 0 };
        let (long_readers, has_reserve) = (pool(threads.servers), extra_cores > 0);
        if !has_extra {
            tracing::info!(
                "busy keyspaces do not use spare cores, for lack of address space (ulimit -v)"
            );
        }
        let long_readers =
            Arc::new(if has_reserve { long_readers.with_reserve() } else { long_readers });
        let priorities = Arc::new(Priorities::new(has_extra));
        let reruns = Reruns::start(plugins.engine(), &long_readers, &replicas, &priorities);
        let machine = Machine {
            reruns: reruns.map_err(OpenError::Thread)?,
            snapshots: snapshots.map_err(OpenError::Thread)?,
            sizes: Sizes::start(&storage, &replicas).map_err(OpenError::Thread)?,
            replicas,
            events: EventStore::default(),
            stored_events: StoredEvents::default(),
            differed: Differed::default(),
            changing: Mutex::default(),
            writing: RwLock::default(),
            overlays: Overlays::new(Arc::clone(&storage)),
            storage,
            meta: watch::Sender::default(),
            fresh_from,
            appliers: pool(
                executors - 2 * threads.servers - extra_cores - usize::from(has_reserve),
            ),
            applying: Applying::default(),
            priorities,
            inline_readers: InlineReaders::new(plugins.engine().clone(), threads.servers),
            helpers: InlineReaders::new(plugins.engine().clone(), extra_cores),
            extra_cores,
            long_readers,
            residents: raft_kv_sandbox::Residents::new(plugins.engine()),
            scan_time: MAX_SCAN_TIME,
            plugins,
        };
        for record in machine.storage.records()? {
            machine.add_found(record)?;
        }
        machine.fences().note_stored()?;
        if let Some(state) = machine.storage.meta()? {
            let damaged = |reason| StorageError::Damaged { group: META_GROUP, reason };
            let state = MetaState::decode(&state).map_err(damaged)?;
            machine.meta.send_replace(Some(Arc::new(state)));
        }
        if machine.replicas.has_tombstones() {
            // The node may have stopped in the middle of a removal.
            let all = SlotRange { start: Slot(0), end: Slot(MAX_SLOTS) };
            machine.storage.wipe(&machine.replicas.unowned(&[all]))?;
        }
        Ok(machine)
    }

    /// Sets the time that a query may spend in scans.
    #[must_use]
    pub fn with_scan_time(mut self, scan_time: Duration) -> Self {
        self.scan_time = scan_time;
        self
    }

    /// The value for [`raft_lite::MultiRaft::set_apply_cores`] that its executors allow.
    pub fn apply_cores(&self) -> usize {
        self.extra_cores.max(1)
    }

    /// The calls of [`ShardReader::query_on_helper`] that can run at once; 0 if address space is short.
    pub fn query_helpers(&self) -> usize {
        self.extra_cores
    }

    /// Whether the initial shards were created here, even if they have been removed since.
    pub fn is_founded(&self) -> Result<bool, StorageError> {
        Ok(!self.replicas.is_empty() || self.storage.is_founded()?)
    }

    /// Durably records the initial shards before they become visible, along with the meta state if
    /// this node has a meta replica.
    pub fn create(
        &self,
        records: Vec<ShardRecord>,
        meta: Option<MetaState>,
    ) -> Result<(), OpenError> {
        let mut writes = WriteSet::new();
        writes.put_founded();
        if let Some(meta) = meta {
            writes.change_meta(&meta.rows_changed_since(&MetaState::default()));
            self.meta.send_replace(Some(Arc::new(meta)));
        }
        for record in &records {
            writes.put_record(record);
            writes.put_apply_state(record.group, &ApplyState::INITIAL);
        }
        self.storage.write(writes)?;
        self.storage.flush()?;
        for record in records {
            self.add(record)?;
        }
        Ok(())
    }

    /// Adds a stored replica. If its plugin cannot be loaded, the other replicas still start, and
    /// this one stays out of service until it is rebuilt or the node restarts with the file
    /// restored.
    fn add_found(&self, record: ShardRecord) -> Result<(), StorageError> {
        let state = self.storage.apply_state(record.group)?;
        let shard = self.shard_of(record.clone(), state).unwrap_or_else(|error| {
            tracing::error!("shard {} does not start: {error}", record.name);
            let advice = "if the shard has no leader, restart this node once the file is back";
            let reason = match error {
                OpenError::Plugin(_) => format!("its plugin can not be loaded: {error}; {advice}"),
                _ => format!("its data can not be read: {error}"),
            };
            Shard { lacks_plugin: Some(reason), ..Shard::new(record, None, state) }
        });
        self.replicas.put(shard);
        Ok(())
    }

    fn add(&self, record: ShardRecord) -> Result<(), OpenError> {
        let state = self.storage.apply_state(record.group)?;
        let shard = self.shard_of(record, state)?;
        self.replicas.put(shard);
        Ok(())
    }

    /// Builds a replica at `state`, loading its plugin and its locks.
    fn shard_of(&self, record: ShardRecord, state: ApplyState) -> Result<Shard, OpenError> {
        let module = match record.group {
            META_GROUP => None,
            _ => Some(self.plugins.module(&record.plugin)?),
        };
        let plugin = module.map(|module| ShardPlugin::new(&self.plugins, module, record.allowance));
        let locks = Locks::load(&record, &self.storage)?;
        Ok(Shard { locks, ..Shard::new(record, plugin, state) })
    }

    /// Notes that the shards' Raft logs exist from now on: if one is missing
    /// later, it was lost.
    pub fn note_started(&self) -> Result<(), StorageError> {
        let _turn = self.changing.lock();
        let fresh: Vec<Arc<Shard>> =
            self.replicas().into_iter().filter(|shard| !shard.record.local.started).collect();
        if fresh.is_empty() {
            return Ok(());
        }
        let mut writes = WriteSet::new();
        for shard in fresh {
            let mut record = shard.record.clone();
            record.local.started = true;
            writes.put_record(&record);
            self.replicas.put(shard.with_record(record));
        }
        self.storage.write(writes)?;
        self.storage.flush()
    }

    /// Subscribes to changes of shard records.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.replicas.subscribe()
    }

    /// Begins to note which replicas change.
    pub fn replica_changes(&self) -> ReplicaChanges {
        ReplicaChanges::new(&self.replicas)
    }

    /// Subscribes to the meta state, which is `None` unless this node has a meta replica.
    pub fn meta(&self) -> watch::Receiver<Option<Arc<MetaState>>> {
        self.meta.subscribe()
    }

    /// The raft-lite descriptors of all stored replicas.
    pub fn descriptors(&self) -> Result<Vec<GroupDescriptor>, StorageError> {
        let descriptor = |shard: &Arc<Shard>| {
            let descriptor = shard.record.group_descriptor(shard.applied().applied);
            let fence = self.storage.fence(descriptor.group, descriptor.replica)?;
            let halted = fence.map(|fence| fence.reason).or_else(|| shard.lacks_plugin.clone());
            Ok(GroupDescriptor { halted, ..descriptor })
        };
        self.replicas().iter().map(descriptor).collect()
    }

    /// All replicas, in the order of their groups.
    pub fn replicas(&self) -> Vec<Arc<Shard>> {
        self.replicas.all()
    }

    /// The replicas whose records pass a test, in the order of their groups. The test must not use the machine.
    pub fn replicas_where(&self, is_meant: impl Fn(&ShardRecord) -> bool) -> Vec<Arc<Shard>> {
        self.replicas.matching(|shard| is_meant(&shard.record))
    }

    /// All replicas except meta's, ordered by group.
    pub fn shards(&self) -> Vec<Arc<Shard>> {
        self.replicas().into_iter().filter(|shard| shard.record.group != META_GROUP).collect()
    }

    /// A module that is compiled here, by its hash.
    pub fn plugin(&self, id: &PluginId) -> Option<PluginModule> {
        self.plugins.loaded(id)
    }

    /// The plugin modules of this node.
    pub fn plugins(&self) -> &Arc<PluginStore> {
        &self.plugins
    }

    /// A group's shard.
    #[inline]
    pub fn shard(&self, group: GroupId) -> Option<Arc<Shard>> {
        self.replicas.get(group)
    }

    /// For how long any batch was being applied, since the node started.
    pub fn time_spent_applying(&self) -> Duration {
        self.applying.spent()
    }

    /// For how long the oldest unfinished batch has been applied; zero if there is none.
    pub fn applying_for(&self) -> Duration {
        self.applying.longest()
    }

    /// The number of batches of commands and queries since the node started that were cheap.
    pub fn light_batches(&self) -> u64 {
        self.applying.light()
    }

    /// The underlying database.
    pub fn storage(&self) -> &Arc<Storage> {
        &self.storage
    }
}

/// The sandbox limits for a shard's commands. Zero selects the default.
pub fn limits_of(Allowance { fuel, memory_bytes, fresh_instances }: Allowance) -> Limits {
    let default = Limits::default();
    Limits {
        fuel_per_command: if fuel == 0 { default.fuel_per_command } else { fuel },
        memory_bytes: if memory_bytes == 0 { default.memory_bytes } else { memory_bytes as usize },
        fresh_instances,
    }
}

/// A shard's keyspace, as its plugin sees it.
#[inline]
fn environment_of(shard: &ShardDescriptor) -> Environment {
    let config = (!shard.config.is_empty()).then(|| shard.config.clone());
    let (keyspace, first_slot) = (shard.keyspace.id.0, shard.keyspace.first.0);
    Environment { keyspace, first_slot, slots: shard.keyspace.slots, config }
}

/// Why the stored shards cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The database failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A shard's plugin is missing or damaged.
    #[error(transparent)]
    Plugin(#[from] PluginFileError),
    /// A thread can not be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

#[cfg(test)]
mod tests;
