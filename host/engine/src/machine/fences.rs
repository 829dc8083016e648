//! Fences: durable marks that keep quarantined replicas out of service.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use raft_kv_storage::{Fence, StorageError, WriteSet};
use raft_lite::{GroupId, Index, ReplicaId};

use super::Machine;

/// The index at which each fenced replica diverged. Reports read it here, because a replica halts
/// before its fence is stored and every report of the halt must include the index.
pub(super) type Differed = Mutex<BTreeMap<(GroupId, ReplicaId), Index>>;

/// The fences of a node's replicas.
pub struct Fences<'a> {
    machine: &'a Machine,
}

impl Machine {
    /// The fences of the replicas here.
    pub fn fences(&self) -> Fences<'_> {
        Fences { machine: self }
    }
}

impl Fences<'_> {
    /// Keeps a fence's index for [`Fences::differed_at`], without waiting for the disk. The first one
    /// counts.
    pub fn note(&self, group: GroupId, fence: &Fence) {
        let Some(index) = fence.differed_at else { return };
        let mut differed = self.machine.differed.lock();
        differed.entry((group, fence.replica)).or_insert(index);
        differed.retain(|(group, replica), _| self.has_replica(*group, *replica));
    }

    /// Stores a fence, so that the replica stays out of service after a restart. The first fence
    /// wins.
    pub fn store(&self, group: GroupId, fence: &Fence) -> Result<(), StorageError> {
        let _turn = self.machine.changing.lock();
        let replica = fence.replica;
        if !self.has_replica(group, replica)
            || self.machine.storage.fence(group, replica)?.is_some()
        {
            return Ok(());
        }
        let mut writes = WriteSet::new();
        writes.put_fence(group, fence);
        self.machine.storage.write(writes)?;
        self.machine.storage.flush()
    }

    /// The index at which a replica's state differed from the majority's, if it was fenced for that.
    pub fn differed_at(&self, group: GroupId, replica: ReplicaId) -> Option<Index> {
        self.machine.differed.lock().get(&(group, replica)).copied()
    }

    pub(super) fn note_stored(&self) -> Result<(), StorageError> {
        for shard in self.machine.replicas() {
            let (group, replica) = (shard.record.group, shard.record.local.replica);
            if let Some(index) =
                self.machine.storage.fence(group, replica)?.and_then(|it| it.differed_at)
            {
                self.machine.differed.lock().insert((group, replica), index);
            }
        }
        Ok(())
    }

    fn has_replica(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.machine.shard(group).is_some_and(|shard| shard.record.local.replica == replica)
    }
}
