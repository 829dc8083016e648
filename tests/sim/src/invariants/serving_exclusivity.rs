//! At most one replica in the cluster serves lease reads of a slot; otherwise one could miss writes
//! that another acknowledged. In a split, the parent's leader must release the slots before the
//! child's leader serves them. In a merge, every replica of the source must be frozen first
//! (CockroachDB, "Range merges", section "Subsumption").

use std::collections::BTreeMap;

use raft_kv_topology::{KeyspaceId, ShardRecord, Slot, SlotRange};
use raft_lite::{GroupId, NodeId};

#[derive(Default)]
pub(crate) struct ServingExclusivity {
    /// The replica that would serve each slot now.
    servers: BTreeMap<(KeyspaceId, Slot), (NodeId, GroupId)>,
}

impl ServingExclusivity {
    /// A node would answer reads of a shard's slots, right now.
    pub(crate) fn note(&mut self, node: NodeId, record: &ShardRecord) {
        let group = record.group;
        for slot in record.slots.iter().flat_map(SlotRange::slots) {
            let slot = (record.keyspace.id, slot);
            let other = self.servers.insert(slot, (node, group));
            assert!(
                other.is_none(),
                "{slot:?} would be served by {:?} and by {:?}",
                other.unwrap_or_default(),
                (node, group)
            );
        }
    }

    /// Call this after all nodes have been noted.
    pub(crate) fn end(&mut self) {
        self.servers.clear();
    }
}
