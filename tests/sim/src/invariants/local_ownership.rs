//! No two replicas of a node own the same slot: they would share its data (TiKV keeps the same for
//! overlapping regions, tikv#6460).

use std::{collections::BTreeMap, sync::Arc};

use raft_kv_topology::{ShardRecord, SlotRange};
use raft_lite::NodeId;

/// To be called with all replicas of a node when one came or went, or a slot changed hands.
pub(crate) fn check_local_ownership(node: NodeId, replicas: &[Arc<ShardRecord>]) {
    let mut owners = BTreeMap::new();
    for record in replicas {
        for slot in record.slots.iter().flat_map(SlotRange::slots) {
            let other = owners.insert(slot, record.group);
            assert!(
                other.is_none(),
                "node {node} has two owners of slot {}: groups {} and {}",
                slot.0,
                other.unwrap_or_default(),
                record.group
            );
        }
    }
}
