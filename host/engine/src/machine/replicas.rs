//! The replicas on this node by their groups, and the tombstones of those that were removed.
//!
//! A [`Shard`] never changes its record: another one takes its place. It is marked as outdated then, so
//! a batch or a query that holds it learns without a lookup that it is still the present one.
//!
//! This is the copy in memory: callers write the records and tombstones to the database.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak, atomic::Ordering},
};

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use raft_kv_storage::{ShardDescriptor, ShardRecord, Slot, SlotRange, Storage, StorageError};
use raft_kv_topology::{Installed, gets_back, install, overlap, unowned};
use raft_lite::{GroupId, ReplicaId};
use tokio::sync::watch;

use super::Shard;

type ShardMap = BTreeMap<GroupId, Arc<Shard>>;
type ChangedGroups = Mutex<BTreeSet<GroupId>>;

/// Invariants:
/// - A shard that has left the map is outdated.
/// - A replica that is removed leaves a tombstone.
/// - The shards of one change appear and go at once: a slot is never seen to have two owners.
pub(super) struct Replicas {
    shards: RwLock<ShardMap>,
    /// The start and the end of each range of slots in `shards`, with its group. Lock order: after `shards`.
    ranges: Mutex<BTreeSet<(Slot, Slot, GroupId)>>,
    /// The newest replica of each group that was removed from this node.
    tombstones: RwLock<BTreeMap<GroupId, ReplicaId>>,
    /// Counts record changes, for subscribers.
    changes: watch::Sender<u64>,
    /// One for each [`ReplicaChanges`]. Lock order: after `shards`.
    followers: Mutex<Vec<Weak<ChangedGroups>>>,
}

/// Lets a task follow this node's replicas without a walk over all of them.
/// [`Machine::changes`](super::Machine::changes) tells it when to look.
pub struct ReplicaChanges {
    replicas: Arc<Replicas>,
    groups: Arc<ChangedGroups>,
}

impl ReplicaChanges {
    pub(super) fn new(replicas: &Arc<Replicas>) -> Self {
        let shards = replicas.shards.read();
        let groups: Arc<ChangedGroups> = Arc::new(Mutex::new(shards.keys().copied().collect()));
        replicas.followers.lock().push(Arc::downgrade(&groups));
        ReplicaChanges { replicas: Arc::clone(replicas), groups }
    }

    /// The replicas that have come or changed since the last call, and those of `others`. The first call gives all.
    /// They are of one moment, and in the order of their groups. A replica that was removed is left out.
    pub fn take(&self, others: impl IntoIterator<Item = GroupId>) -> Vec<Arc<Shard>> {
        let shards = self.replicas.shards.read();
        let mut groups = std::mem::take(&mut *self.groups.lock());
        groups.extend(others);
        groups.iter().filter_map(|group| shards.get(group).cloned()).collect()
    }
}

impl Replicas {
    pub(super) fn new(tombstones: BTreeMap<GroupId, ReplicaId>) -> Self {
        Replicas {
            shards: RwLock::default(),
            ranges: Mutex::default(),
            tombstones: RwLock::new(tombstones),
            changes: watch::Sender::default(),
            followers: Mutex::default(),
        }
    }

    #[inline]
    pub(super) fn get(&self, group: GroupId) -> Option<Arc<Shard>> {
        self.shards.read().get(&group).cloned()
    }

    /// All replicas, in the order of their groups.
    pub(super) fn all(&self) -> Vec<Arc<Shard>> {
        self.shards.read().values().cloned().collect()
    }

    pub(super) fn matching(&self, matches: impl Fn(&Shard) -> bool) -> Vec<Arc<Shard>> {
        self.shards.read().values().filter(|shard| matches(shard)).cloned().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.shards.read().is_empty()
    }

    /// The newest replica of a group that was removed from this node.
    pub(super) fn tombstone(&self, group: GroupId) -> Option<ReplicaId> {
        self.tombstones.read().get(&group).copied()
    }

    pub(super) fn has_tombstones(&self) -> bool {
        !self.tombstones.read().is_empty()
    }

    /// The replicas that own some of these slots. The records of the others are not read.
    pub(super) fn owners(&self, slots: &[SlotRange]) -> Vec<Arc<Shard>> {
        let (shards, ranges) = (self.shards.read(), self.ranges.lock());
        let met =
            ranges.iter().filter(|it| overlap(&[SlotRange { start: it.0, end: it.1 }], slots));
        let groups = BTreeSet::from_iter(met.map(|it| it.2));
        groups.iter().filter_map(|group| shards.get(group).cloned()).collect()
    }

    /// Those of these slots that no replica here owns.
    pub(super) fn unowned(&self, slots: &[SlotRange]) -> Vec<SlotRange> {
        if slots.is_empty() {
            return Vec::new();
        }
        let replicas = self.owners(slots);
        let records = replicas.iter().map(|shard| &shard.record);
        unowned(slots.iter().copied(), records)
    }

    /// The replica that `going` was rebuilt from, with the slots it gets back when `going` is
    /// removed.
    pub(super) fn heir(
        &self,
        going: &ShardRecord,
        storage: &Arc<Storage>,
    ) -> Result<Option<Shard>, StorageError> {
        let Some(old) = going.rebuilt_from.and_then(|old| self.get(old)) else { return Ok(None) };
        gets_back(going, [&old.record]).map(|record| old.with_slots(record, storage)).transpose()
    }

    /// Computes how installing a snapshot of `source` would change the local replicas.
    pub(super) fn after_snapshot(
        &self,
        source: ShardDescriptor,
        replica: ReplicaId,
    ) -> Result<Installed, String> {
        let replicas = self.all();
        install(source, replica, replicas.iter().map(|shard| &shard.record))
            .map_err(|other| format!("group {other} owns some of its slots here"))
    }

    /// Adds a shard, or replaces that of its group, and announces it.
    pub(super) fn put(&self, shard: Shard) {
        self.change([shard], &[]);
        self.announce();
    }

    /// Adds or replaces some shards and removes the `buried` replicas. The caller announces it, once
    /// everything else that changes with them is visible.
    pub(super) fn change(
        &self,
        put: impl IntoIterator<Item = Shard>,
        buried: &[(GroupId, ReplicaId)],
    ) {
        self.change_locked(self.shards.write(), put, buried);
    }

    /// [`Replicas::change`] for the result of a replica's own entry. Returns false, and changes
    /// nothing, if that replica was removed meanwhile.
    pub(super) fn change_if_here(
        &self,
        after: Shard,
        child: Option<Shard>,
        absorbed: Option<(GroupId, ReplicaId)>,
    ) -> bool {
        let shards = self.shards.write();
        let (group, replica) = (after.record.group, after.record.local.replica);
        let is_here = shards.get(&group).is_some_and(|now| now.record.local.replica == replica);
        if is_here {
            self.change_locked(shards, [after].into_iter().chain(child), absorbed.as_slice());
        }
        is_here
    }

    fn change_locked(
        &self,
        mut shards: RwLockWriteGuard<'_, ShardMap>,
        put: impl IntoIterator<Item = Shard>,
        buried: &[(GroupId, ReplicaId)],
    ) {
        for shard in put {
            let group = shard.record.group;
            self.replace(&mut shards, group, Some(shard));
            self.followers.lock().retain(|follower| {
                let Some(groups) = follower.upgrade() else { return false };
                groups.lock().insert(group);
                true
            });
        }
        for (group, _) in buried {
            self.replace(&mut shards, *group, None);
        }
        drop(shards);
        if !buried.is_empty() {
            self.tombstones.write().extend(buried.iter().copied());
        }
    }

    /// Sets or removes a group's shard, with its ranges.
    fn replace(&self, shards: &mut ShardMap, group: GroupId, new: Option<Shard>) {
        let (old, mut ranges) = (shards.remove(&group), self.ranges.lock());
        for range in old.iter().flat_map(|old| &old.record.slots) {
            ranges.remove(&(range.start, range.end, group));
        }
        if let Some(new) = new {
            ranges.extend(new.record.slots.iter().map(|range| (range.start, range.end, group)));
            shards.insert(group, Arc::new(new));
        }
        drop(ranges);
        outdate(old);
    }

    /// Tells the subscribers that some records changed.
    pub(super) fn announce(&self) {
        self.changes.send_modify(|changes| *changes += 1);
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

fn outdate(left: Option<Arc<Shard>>) {
    if let Some(shard) = left {
        shard.outdated.store(true, Ordering::Release);
        shard.signal.end();
        shard.locks.end();
        shard.wake_times.notify();
        shard.mailbox.notify();
    }
}
