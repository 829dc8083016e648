//! The voters that each group may need for progress.
//!
//! These are the voters of its newest committed membership. A replica acts on a change only once it knows
//! that the change is committed, so the voters before it count too, until a majority knows. That must be so
//! when the operation that made the change is done.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raft_kv_topology::{
    ShardRecord,
    meta::{MetaState, OperationId, OperationKind, Outcome},
};
use raft_lite::{Epoch, GroupId, NodeId, ReplicaId};

use crate::Sim;

type Voters = BTreeMap<ReplicaId, NodeId>;

#[derive(Default)]
pub(crate) struct Quorums {
    /// The newest record that any replica has had.
    pub(crate) newest: BTreeMap<GroupId, Arc<ShardRecord>>,
    /// The newest one with a joint configuration.
    joint: BTreeMap<GroupId, Arc<ShardRecord>>,
    /// The epoch in meta when an operation on the group's voters was last done.
    promised: BTreeMap<GroupId, Epoch>,
    /// The epochs that may have begun with a change that no operation asked for.
    unasked: BTreeSet<(GroupId, Epoch)>,
}

impl Quorums {
    pub(crate) fn note_records(&mut self, records: &[Arc<ShardRecord>]) {
        for record in records {
            if self.newest.get(&record.group).is_none_or(|known| known.epoch < record.epoch) {
                self.newest.insert(record.group, Arc::clone(record));
                if record.membership.is_joint() {
                    self.joint.insert(record.group, Arc::clone(record));
                }
            }
        }
    }

    pub(crate) fn note_unasked_change(&mut self, group: GroupId, proposed_at: Epoch) {
        self.unasked.insert((group, proposed_at.next()));
    }

    /// Meta has taken a step of an operation.
    pub(crate) fn note_step(&mut self, meta: &MetaState, id: OperationId) {
        let done = meta.operations.get(&id).filter(|it| it.outcome == Outcome::Done);
        let group = match done.map(|operation| &operation.kind) {
            Some(OperationKind::Move(moved)) => moved.group,
            Some(OperationKind::Create(create)) => create.child,
            Some(OperationKind::CreateKeyspace(creation)) => creation.first,
            _ => return,
        };
        self.promised.extend(meta.shards.get(&group).map(|shard| (group, shard.epoch)));
    }
}

impl Sim {
    /// The sets of voters of which a group may need a majority each.
    pub(crate) fn quorums_of(&self, group: GroupId) -> Vec<Voters> {
        let Quorums { newest, joint, promised, unasked } = &self.quorums;
        let Some(newest) = newest.get(&group) else { return Vec::new() };
        let voters = &newest.membership.voters;
        let is_left = |joint: Epoch| {
            let records = voters.values().filter_map(|id| self.nodes[id].machine.record(group));
            let knowing = records.filter(|record| record.epoch > joint).count();
            let is_promised =
                promised.get(&group) >= Some(&joint) && !unasked.contains(&(group, joint));
            // A later change has carried the commit index to a majority.
            is_promised || 2 * knowing > voters.len() || newest.epoch > joint.next()
        };
        let open = joint.get(&group).filter(|joint| !is_left(joint.epoch));
        open.map(|joint| &joint.membership.outgoing).into_iter().chain([voters]).cloned().collect()
    }
}
