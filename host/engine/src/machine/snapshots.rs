//! Creates and installs shard snapshots.

use std::{
    collections::BTreeMap,
    fs, io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{
        Arc,
        atomic::Ordering,
        mpsc::{Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use raft_kv_storage::{
    ApplyState, Arrival, ExportedFile, OwnedSnapshot, PluginId, ShardDescriptor, ShardRecord,
    SlotRange, SnapshotData, SnapshotFile, SnapshotFolders, SnapshotRefusal, Storage, StorageError,
    WriteSet, folder_of,
};
use raft_kv_topology::{
    Installed,
    meta::{META_GROUP, MetaState},
};
use raft_lite::{GroupDescriptor, GroupId, ReplicaId, SnapshotMeta, SnapshotReply};

use super::{Machine, PluginStore, Replicas, apply::host_failure, counters, plugins::Readiness};

/// A snapshot includes the plugin's module, because the receiver may lack it.
const PLUGIN_FILE: &str = "plugin.wasm";

/// Snapshots whose module could not be stored are refused for this long, unless it is loaded meanwhile.
const REFUSED_FOR: Duration = Duration::from_secs(30);

type AnyError = Box<dyn std::error::Error>;
type Job = Box<dyn FnOnce() + Send>;

/// The snapshots in this node's folders: made for others, or fetched and not yet installed.
///
/// Invariants: snapshots are made one at a time, and each request is answered, even after a panic.
/// No replica is changed here: [`Machine::install`] does that.
pub(super) struct Snapshots {
    pub(super) folders: Arc<SnapshotFolders>,
    storage: Arc<Storage>,
    plugins: Arc<PluginStore>,
    replicas: Arc<Replicas>,
    maker: Sender<Job>,
    /// When and why each of those modules failed.
    unusable: Mutex<BTreeMap<PluginId, (Instant, String)>>,
}

impl Snapshots {
    /// Starts the thread that makes snapshots; it ends when this is dropped.
    pub(super) fn start(
        folders: Arc<SnapshotFolders>,
        storage: &Arc<Storage>,
        plugins: &Arc<PluginStore>,
        replicas: &Arc<Replicas>,
    ) -> io::Result<Self> {
        let (maker, jobs) = channel::<Job>();
        let run = move || {
            for job in jobs {
                // A panic is already reported, and must not stop later jobs.
                let _ = catch_unwind(AssertUnwindSafe(job));
            }
        };
        thread::Builder::new().name("snapshot".to_owned()).spawn(run)?;
        Ok(Snapshots {
            folders,
            storage: Arc::clone(storage),
            plugins: Arc::clone(plugins),
            replicas: Arc::clone(replicas),
            maker,
            unusable: Mutex::default(),
        })
    }

    /// Queues a request for the snapshot thread.
    pub(super) fn request(&self, group: GroupId, reply: SnapshotReply) {
        let storage = Arc::clone(&self.storage);
        let (folders, plugins) = (Arc::clone(&self.folders), Arc::clone(&self.plugins));
        let replicas = Arc::clone(&self.replicas);
        let present = move || replicas.get(group);
        let make = move || -> Result<SnapshotMeta, AnyError> {
            let before = present().ok_or("this node has no replica of it")?;
            // The snapshot is a copy, and must not fill the shard's own disk.
            let bytes = storage.approximate_bytes(&before.record.slots);
            let (id, folder) = folders
                .create_for_own(group.0, bytes)
                .inspect_err(|error| note_not_made(&folders, &before.record, error))?;
            folders.refusals().forget(group.0);
            let snapshot = Arc::new(OwnedSnapshot::new(storage));
            let made = make(snapshot, group, id, &folders, &|record| {
                if record.group == META_GROUP {
                    return Ok(None);
                }
                let module = plugins.bytes(&record.plugin)?;
                fs::write(folder.join(PLUGIN_FILE), &module)?;
                Ok(Some(module.len() as u64))
            });
            folders.note_arrived(id, bytes);
            let is_cramped = made.is_err() && folders.check_own(id).is_err();
            // Files are deleted under the snapshot that is being read when a replica is removed or
            // loses slots, which it may have got back since.
            let made =
                made.and_then(|made| match present().is_some_and(|now| now.kept_slots(&before)) {
                    true => Ok(made),
                    false => Err("the replica was removed, or has other slots, meanwhile".into()),
                });
            if let Err(error) = &made {
                folders.remove(id);
                if is_cramped {
                    note_not_made(&folders, &before.record, error);
                }
            }
            made
        };
        let job = move || {
            let made = catch_unwind(AssertUnwindSafe(make)).unwrap_or(Err("it panicked".into()));
            counters::snapshot_created(made.is_ok());
            reply(made.map_err(|error| host_failure(group, &*error)));
        };
        // The thread runs until `self` is dropped.
        let _ = self.maker.send(Box::new(job));
    }

    /// Removes a snapshot that was made.
    pub(super) fn forget_made(&self, snapshot: &SnapshotMeta) {
        if let Ok(data) = SnapshotData::decode(snapshot.data.clone()) {
            self.folders.remove(data.id);
        }
    }

    /// Removes fetched data.
    pub(super) fn forget_fetched(&self, fetched: &[u8]) {
        if let Some(id) = folder_of(fetched) {
            self.folders.remove(id);
        }
    }

    /// Reports a failed installation separately, because a new replica has no record to report yet.
    pub(super) fn note_not_installed(
        &self,
        group: GroupId,
        replica: ReplicaId,
        error: &dyn std::error::Error,
    ) {
        let reason = format!("cannot install the shard's snapshot: {error}");
        let refusal = SnapshotRefusal { group: group.0, replica: replica.0, bytes: 0, reason };
        self.folders.refusals().note(refusal);
    }

    /// Why a snapshot cannot be installed yet: its plugin is still loading. If the plugin is
    /// unusable, [`Snapshots::check`] refuses the snapshot instead, and the replica stays as it is.
    pub(super) fn lacks(
        &self,
        group: GroupId,
        snapshot: &SnapshotMeta,
        fetched: &[u8],
    ) -> Option<String> {
        let data = SnapshotData::decode(snapshot.data.clone()).ok().filter(|_| group != META_GROUP);
        let plugin = ShardDescriptor::decode(&data?.record).ok()?.plugin;
        let spare = folder_of(fetched).map(|id| self.folders.folder(id).join(PLUGIN_FILE));
        match self.plugins.prepare(&plugin, spare.clone()) {
            Readiness::UnderWay => Some("the plugin that came with a snapshot is compiled".into()),
            Readiness::Ready => None,
            // That attempt may have been without this snapshot's copy.
            Readiness::Failed(_) => {
                if let Err(error) = self.add_module(&plugin, &spare?) {
                    self.unusable.lock().insert(plugin, (Instant::now(), error.to_string()));
                }
                None
            }
        }
    }

    fn add_module(&self, plugin: &PluginId, copy: &Path) -> Result<(), AnyError> {
        if self.plugins.module(plugin).is_err()
            && self.plugins.add(&fs::read(copy)?, Path::new("a snapshot"))? != *plugin
        {
            return Err("the plugin that came with it is another".into());
        }
        Ok(())
    }

    /// Fails if this module could not be stored lately.
    fn check_module(&self, plugin: &PluginId) -> Result<(), AnyError> {
        let mut unusable = self.unusable.lock();
        unusable
            .retain(|id, (at, _)| at.elapsed() < REFUSED_FOR && self.plugins.loaded(id).is_none());
        unusable.get(plugin).map_or(Ok(()), |(_, reason)| Err(reason.as_str().into()))
    }

    /// Checks that a snapshot can be installed now.
    ///
    /// # Errors
    /// If not; the error says why.
    pub(super) fn check(
        &self,
        replica: ReplicaId,
        snapshot: &SnapshotMeta,
    ) -> Result<(), AnyError> {
        let data = SnapshotData::decode(snapshot.data.clone())?;
        let source = ShardDescriptor::decode(&data.record)?;
        let (group, plugin) = (source.group, source.plugin);
        self.replicas.after_snapshot(source, replica)?;
        self.check_module(&plugin)
            .inspect_err(|error| self.note_not_installed(group, replica, &**error))
    }
}

impl Machine {
    /// The snapshots that this node could not make, store or install lately.
    pub fn refused_snapshots(&self) -> Vec<SnapshotRefusal> {
        self.snapshots.folders.refusals().recent()
    }

    /// See [`raft_lite::StateMachine::install_snapshot`].
    pub(super) fn install(
        &self,
        group: GroupId,
        replica: ReplicaId,
        snapshot: &SnapshotMeta,
        fetched: &Bytes,
    ) -> Result<GroupDescriptor, AnyError> {
        let data = SnapshotData::decode(snapshot.data.clone())?;
        let source = ShardDescriptor::decode(&data.record)?;
        let state = ApplyState::decode(&data.state).ok_or("its state cannot be decoded")?;
        if source.group != group
            || state.applied != snapshot.position
            || source.membership != snapshot.membership
        {
            return Err("its description contradicts itself".into());
        }
        let folder = folder_of(fetched).map(|id| self.snapshots.folders.folder(id));
        let folder = folder.ok_or("there is no such data")?;
        if group != META_GROUP {
            self.snapshots.add_module(&source.plugin, &folder.join(PLUGIN_FILE))?;
        }
        let meta = data.meta.as_deref().map(MetaState::decode).transpose()?;
        let names = data.files.into_iter().map(|file| file.name);
        let files: Vec<String> = names.filter(|name| name != PLUGIN_FILE).collect();
        let _turn = self.changing.lock();
        let Installed { record, buried, before } = self.replicas.after_snapshot(source, replica)?;
        let arrival =
            Arrival { record: &record, state: &state, meta: meta.as_ref(), buried: &buried };
        if let Some(present) = self.shard(group) {
            present.switching.store(true, Ordering::Release);
        }
        self.storage.ingest(&folder, &files, &arrival)?;
        let shard = self.shard_of(record, state)?;
        let descriptor = shard.record.group_descriptor(state.applied);
        self.replicas.change([shard], &buried);
        if let Some(meta) = meta {
            self.meta.send_replace(Some(Arc::new(meta)));
        }
        self.replicas.announce();
        // Former slots outside the snapshot now belong to other shards, here or elsewhere.
        self.wipe_unowned(&before)?;
        Ok(descriptor)
    }

    /// Wipes those of `slots` that no local replica owns.
    pub(super) fn wipe_unowned(&self, slots: &[SlotRange]) -> Result<(), StorageError> {
        let lost = self.replicas.unowned(slots);
        if lost.is_empty() { Ok(()) } else { self.storage.wipe(&lost) }
    }

    /// See [`raft_lite::StateMachine::destroy_replica`].
    pub(super) fn destroy(&self, group: GroupId, replica: ReplicaId) -> Result<(), AnyError> {
        let shard = self.shard(group).filter(|shard| shard.record.local.replica == replica);
        let Some(shard) = shard else { return Ok(()) };
        let _turn = self.changing.lock();
        let mut writes = WriteSet::new();
        writes.bury(group, replica);
        let heir = self.replicas.heir(&shard.record, &self.storage)?;
        if let Some(heir) = &heir {
            writes.put_record(&heir.record);
        }
        self.replicas.change(heir, &[(group, replica)]);
        if group == META_GROUP {
            writes.delete_meta();
            self.meta.send_replace(None);
        }
        self.replicas.announce();
        self.forget_calls_if_gone(shard.record.keyspace.id.0);
        self.storage.write(writes)?;
        self.storage.flush()?;
        Ok(self.wipe_unowned(&shard.record.slots)?)
    }
}

/// Reports that a shard's learners get no snapshot, unless other snapshots may still free the
/// space.
fn note_not_made(folders: &SnapshotFolders, record: &ShardRecord, error: &dyn std::fmt::Display) {
    if !folders.is_idle() {
        return;
    }
    for replica in record.membership.learners.keys() {
        let (group, replica) = (record.group.0, replica.0);
        let reason = format!("cannot make a snapshot of the shard: {error}");
        folders.refusals().note(SnapshotRefusal { group, replica, bytes: 0, reason });
    }
}

/// Writes a group's state into the files of a snapshot.
fn make(
    snapshot: Arc<OwnedSnapshot>,
    group: GroupId,
    id: u64,
    folders: &SnapshotFolders,
    add_plugin: &dyn Fn(&ShardRecord) -> Result<Option<u64>, AnyError>,
) -> Result<SnapshotMeta, AnyError> {
    let state = snapshot.apply_state(group)?;
    let record = snapshot.record(group)?.ok_or("this node has no replica of it")?;
    let meta = match group {
        META_GROUP => Some(snapshot.meta()?.ok_or("this node has no state of it")?),
        _ => None,
    };
    let folder = folders.folder(id);
    let exported = snapshot.export(&record.slots, &folder, &|| folders.check_own(id))?;
    let file = |ExportedFile { name, bytes }| SnapshotFile { name, bytes };
    let mut files: Vec<SnapshotFile> = exported.into_iter().map(file).collect();
    if let Some(bytes) = add_plugin(&record)? {
        files.push(SnapshotFile { name: PLUGIN_FILE.to_owned(), bytes });
    }
    let (stored, state_bytes) = (record.encode(), state.encode().to_vec());
    let data = SnapshotData { id, files, record: stored, state: state_bytes, meta };
    Ok(SnapshotMeta {
        position: state.applied,
        membership: record.shard.membership,
        data: data.encode_to_vec().into(),
    })
}
