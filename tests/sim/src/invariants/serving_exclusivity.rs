//! Of all replicas in the cluster one at most would answer a read of a slot by its lease:
//! else one of them does not see what another acknowledged. For a split that means that
//! the parent's leader has given the slots up before the child's serves them, and for a
//! merge that every replica of the source was frozen before (CockroachDB, "Range merges",
//! section "Subsumption").

use std::collections::BTreeMap;

use raft_kv_topology::{KeyspaceId, ShardRecord, Slot, SlotRange};
use raft_lite::{GroupId, NodeId};

#[derive(Default)]
pub(crate) struct ServingExclusivity {
    /// Who would serve a slot now.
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

    /// All nodes were looked at.
    pub(crate) fn end(&mut self) {
        self.servers.clear();
    }
}
