//! Applies all that a folder's logs hold to a copy of its state, with the node's own state machine.
//!
//! A follower learns of a commit after the client does, so entries beyond its commit index may have
//! been acknowledged. They are applied too, after the committed entries of all groups.

use std::{collections::BTreeMap, fs, io, path::Path, sync::Arc};

use raft_kv_engine::{Compiler, Machine, OpenError, PluginStore, Shard, Threads};
use raft_kv_sandbox::{ModuleHash, check_module};
use raft_kv_service::describe_module;
use raft_kv_storage::{PluginId, SnapshotFolders, Storage, StorageOptions, copy_database};
use raft_kv_topology::meta::{META_GROUP, MetaState, PluginDescription};
use raft_lite::{Clock, Effects, GroupEntries, GroupId, Index, Startup, StateMachine, SystemClock};

use super::{
    Logs, OfflineError,
    survivor::{Encoded, Replica, Survivor},
    switch::Scratch,
};
use crate::node::{
    format,
    identity::{DataFolder, Identity},
    origin, stored_copy,
};

const THREADS: Threads = Threads { appliers: 1, servers: 1 };

/// Returns the folder's inventory, and the state in `scratch` that it describes.
pub(super) fn replay(
    folder: &DataFolder,
    identity: &Identity,
    scratch: &Scratch,
) -> Result<(Survivor, Arc<Storage>), OfflineError> {
    let path = folder.path();
    let machine = open_machine(path, identity.slots, scratch)?;
    // This loads the modules, so that no entry has to wait for one.
    let plugins = describe_plugins(machine.plugins());
    let logs = Logs::open(path, scratch.path())?;
    let doubted = identity.doubted.as_ref().map(|doubted| doubted.reason.clone());
    let doubt = doubted.or_else(|| origin::doubts(path, folder));
    let doubt = doubt.map(|reason| format!("its data folder {reason}"));
    let mut replay = Replay { machine: &machine, logs: &logs, replicas: BTreeMap::new() };
    for shard in machine.replicas() {
        replay.add(&shard, doubt.clone())?;
    }
    replay.apply_all(|replica| replica.committed);
    let committed = replay.replicas.values().map(Replica::claim).collect();
    let committed_meta = newest_meta(&machine, path);
    replay.apply_all(|replica| replica.last.index);

    let meta = newest_meta(&machine, path);
    let version = meta.as_ref().map(|meta| meta.version);
    let committed_meta = committed_meta.filter(|committed| Some(committed.version) != version);
    let survivor = Survivor {
        program: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_id: identity.cluster_id.clone(),
        node_id: identity.node_id.clone(),
        address: address(identity, meta.as_ref()),
        folder: folder.number(),
        slots: identity.slots,
        level: format::level_of(path).map_err(OfflineError::at(path))?.to_wire(),
        nonce: rand::random(),
        clock_ms: SystemClock.unix_millis(),
        time_ms: machine.replicas().iter().map(|shard| shard.applied().time_ms).max().unwrap_or(0),
        meta: meta.map(Encoded),
        committed_meta: committed_meta.map(Encoded),
        plugins,
        replicas: replay.replicas.into_values().collect(),
        committed,
    };
    Ok((survivor, Arc::clone(machine.storage())))
}

/// The cluster's state as the folder's replica has it, or its copy if that is newer.
fn newest_meta(machine: &Machine, folder: &Path) -> Option<MetaState> {
    let own = machine.meta().borrow().as_deref().cloned();
    own.into_iter().chain(stored_copy(folder)).max_by_key(|meta| meta.version)
}

fn open_machine(folder: &Path, slots: u32, scratch: &Scratch) -> Result<Machine, OfflineError> {
    let failed = OfflineError::at(scratch.path());
    copy_database(&folder.join("state"), &scratch.state()).map_err(&failed)?;
    let storage = Storage::open(&scratch.state(), StorageOptions::default())?;
    let modules = scratch.path().join("plugins");
    copy_files(&folder.join("plugins"), &modules).map_err(&failed)?;
    // The modules were compiled within a node's limits before.
    let plugins = PluginStore::open(modules, THREADS.executors(), Compiler::Here);
    let plugins = Arc::new(plugins.map_err(OpenError::from)?.with_slots(slots));
    let snapshots = SnapshotFolders::open(scratch.path().join("snapshots")).map_err(&failed)?;
    Ok(Machine::open(Arc::new(storage), plugins, Arc::new(snapshots), THREADS, GroupId(0))?)
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    if !from.try_exists()? {
        return Ok(());
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.path().is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

fn describe_plugins(store: &PluginStore) -> Vec<Encoded<PluginDescription>> {
    let mut ids = store.stored();
    ids.sort_unstable();
    let describe = |id: &PluginId| {
        let module = store.bytes(id).ok()?;
        Some(Encoded(describe_module(ModuleHash(*id), &check_module(&module).ok()?, module.len())))
    };
    ids.iter().filter_map(describe).collect()
}

/// The node's last known address.
fn address(identity: &Identity, meta: Option<&MetaState>) -> String {
    let recorded = meta.and_then(|meta| meta.nodes.get(&identity.node_id));
    let first = identity.members.iter().find(|member| member.node_id == identity.node_id);
    let address = recorded.map(|node| &node.address).or(first.map(|member| &member.address));
    address.cloned().unwrap_or_default()
}

struct Replay<'a> {
    machine: &'a Machine,
    logs: &'a Logs,
    /// The machine's replicas.
    replicas: BTreeMap<GroupId, Replica>,
}

impl Replay<'_> {
    fn add(&mut self, shard: &Shard, doubt: Option<String>) -> Result<(), OfflineError> {
        let (record, applied) = (shard.record(), shard.applied().applied);
        let mut replica = Replica { doubt, ..Replica::at(record.clone(), applied.into()) };
        match self.logs.startup(record, applied) {
            Startup::Resume(log) => {
                replica.committed = replica.committed.max(log.hard_state.commit.0);
                replica.last = log.last.into();
            }
            Startup::Create { .. } => {}
            Startup::Quarantine(reason) => replica.fault = Some(reason),
        }
        if record.group != META_GROUP && shard.module().is_none() {
            let file = format!("plugins/{}.wasm", ModuleHash(record.plugin));
            replica.fault = Some(format!("its module {file} cannot be loaded"));
        }
        if let Some(fence) = self.machine.storage().fence(record.group, record.local.replica)? {
            replica.has_diverged = fence.differed_at.is_some();
            replica.doubt = Some(format!("it was quarantined: {}", fence.reason));
        }
        self.replicas.insert(record.group, replica);
        Ok(())
    }

    /// Applies each replica's log up to an index.
    fn apply_all(&mut self, end_of: fn(&Replica) -> u64) {
        let mut groups: Vec<GroupId> = self.replicas.keys().copied().collect();
        // A merge's source comes first: its log may say that the merge was cancelled.
        groups.sort_by_key(|group| !self.replicas[group].record.0.is_frozen());
        for group in groups {
            let Some(replica) = self.replicas.get(&group).filter(|found| found.fault.is_none())
            else {
                continue;
            };
            let (range, logs) = ((Index(replica.reached.index), Index(end_of(replica))), self.logs);
            let applied = logs.read(group, range, |entry| {
                self.apply(GroupEntries { group, entries: vec![entry] })
            });
            if let Some(replica) = self.replicas.get_mut(&group) {
                replica.fault = applied.err();
            }
        }
    }

    /// Applies one entry, and takes note of the replicas that it changes, makes and removes.
    fn apply(&mut self, entry: GroupEntries) -> Result<(), String> {
        let (group, position) = (entry.group, entry.entries[0].position);
        let mut effects = Effects::default();
        self.machine.apply(&[entry], &mut effects).map_err(|error| {
            format!("log entry {} cannot be applied: {}", position.index, error.message)
        })?;
        let replica = self.replicas.get_mut(&group).expect("only known replicas are replayed");
        replica.reached = position.into();
        if effects.epochs.is_empty() {
            return Ok(());
        }
        if let Some(shard) = self.machine.shard(group) {
            replica.set_record(shard.record().clone());
        }
        let doubt = replica.doubt.clone();
        let has_diverged = replica.has_diverged;
        for child in effects.born.iter().filter_map(|born| self.machine.shard(born.group)) {
            let born = Replica::at(child.record().clone(), child.applied().applied.into());
            let born = Replica { log_of: group.0, doubt: doubt.clone(), has_diverged, ..born };
            self.replicas.insert(born.group(), born);
        }
        for (absorbed, _) in &effects.gone {
            self.replicas.remove(absorbed);
        }
        Ok(())
    }
}
