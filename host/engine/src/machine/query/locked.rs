//! What a reader knows of the locks of transactions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prost::Message;
use raft_kv_topology::transaction::{LOCK_KEY, Lock, time_of_read};

use super::{Call, QueryError, Shard, ShardReader, Slot};
use crate::machine::locks::damaged;

impl ShardReader {
    /// The replica, with the record of this state.
    pub fn replica(&self) -> &Arc<Shard> {
        &self.shard
    }

    /// Whether the shard had a lock just before the snapshot, which may then lack acknowledged writes.
    #[inline]
    pub fn has_met_locks(&self) -> bool {
        self.has_met_locks
    }

    /// Those of some slots that are locked in this state, with the times of their locks.
    pub fn lock_times(
        &self,
        slots: impl Iterator<Item = Slot>,
    ) -> Result<BTreeMap<Slot, u64>, QueryError> {
        let mut times = BTreeMap::new();
        if self.may_have_locks {
            for slot in BTreeSet::from_iter(slots) {
                let lock = self.view.transaction_row(slot, LOCK_KEY)?.map(Lock::decode).transpose();
                let lock = lock.map_err(|error| damaged(self.shard.record.group, slot, &error))?;
                times.extend(lock.map(|lock| (slot, lock.time_ms)));
            }
        }
        Ok(times)
    }

    /// Stops the time of queries in locked slots at that of the lock.
    #[cold]
    pub(super) fn hold_time(&self, calls: &mut [Call]) -> Result<(), QueryError> {
        let times = self.lock_times(calls.iter().map(|call| Slot(call.slot)))?;
        for call in calls {
            call.time_ms = time_of_read(call.time_ms, times.get(&Slot(call.slot)).copied());
        }
        Ok(())
    }
}
