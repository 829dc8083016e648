//! A destroyed replica is never recreated: it would have forgotten its votes and acknowledgements
//! (TiKV keeps tombstones for this).

use std::{collections::BTreeMap, sync::Arc};

use raft_kv_topology::ShardRecord;
use raft_lite::{GroupId, NodeId, ReplicaId};

#[derive(Default)]
pub(crate) struct NoResurrection {
    /// The replica last seen on each node, and whether it is still there.
    seen: BTreeMap<(NodeId, GroupId), (ReplicaId, bool)>,
}

impl NoResurrection {
    /// To be called with all replicas of a node when one came or went.
    pub(crate) fn check(&mut self, node: NodeId, replicas: &[Arc<ShardRecord>]) {
        let replicas: Vec<(GroupId, ReplicaId)> =
            replicas.iter().map(|record| (record.group, record.local.replica)).collect();
        for (group, replica) in &replicas {
            let before = self.seen.insert((node, *group), (*replica, true));
            if let Some((last, was_there)) = before {
                let is_fresh = *replica > last || (*replica == last && was_there);
                assert!(
                    is_fresh,
                    "node {node} has replica {replica} of group {group} again, after {last} was \
                     destroyed"
                );
            }
        }
        for ((on, group), (last, is_there)) in &mut self.seen {
            *is_there &= *on != node || replicas.contains(&(*group, *last));
        }
    }
}
