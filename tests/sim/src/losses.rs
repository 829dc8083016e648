//! Permanent losses of replicas and disks. Each loss leaves every group a majority.

use std::sync::Arc;

use raft_kv_topology::meta::Operation;
use raft_lite::{GroupId, Membership, NodeId, ReplicaId};

use crate::{Sim, pick};

impl Sim {
    /// Fails a random replica permanently, if its group keeps a quorum.
    pub(crate) fn fail_replica(&mut self) {
        let group = self.random_group();
        let Some((_, record)) = self.inspect(group) else { return };
        let voters: Vec<NodeId> = record.membership.voters.values().copied().collect();
        let is_whole = record.settled_nodes().is_some() && !self.has_failed(group);
        if voters.len() < 3 || !is_whole || self.may_change_members(group) {
            return;
        }
        let node = *pick(&mut self.rng, &voters);
        if self.nodes[&node].is_at_work() && self.nodes[&node].machine.replica(group).is_some() {
            self.summary.failures += 1;
            self.nodes.get_mut(&node).unwrap().fail(group);
        }
    }

    /// Wipes a node's disk, if all groups keep a quorum and meta knows all their members.
    pub(crate) fn lose_disk(&mut self) {
        let mut records = self.nodes.values().flat_map(|node| node.machine.records());
        let are_known = records.all(|record| {
            let known = self.meta.shards.get(&record.group);
            known
                .is_some_and(|known| known.epoch == record.epoch && known.settled_nodes().is_some())
        });
        if are_known
            && self.meta.unborn.is_empty()
            && let Some(node) = self.spare_node()
        {
            let lost = self
                .meta
                .shards
                .values()
                .filter_map(|shard| Some((shard.group, shard.membership.replica_on(node)?)));
            self.wiped = lost.collect();
            self.summary.wiped_disks += u64::from(!self.wiped.is_empty());
            self.wipe(node);
        }
    }

    /// Stops a node and gives it an empty disk.
    pub(crate) fn wipe(&mut self, id: NodeId) {
        self.crash(id);
        let node = self.nodes.get_mut(&id).unwrap();
        node.log = Arc::default();
        node.machine = Arc::new(node.machine.after_loss(self.meta.next_group));
        self.versions.remove(&id);
    }

    /// A node whose replicas are a minority of their groups, by the members that any replica knows of.
    /// Operations that are under way need all nodes, and after a change of members that still waits in a
    /// log the node may be needed for a majority.
    fn spare_node(&mut self) -> Option<NodeId> {
        let is_busy = self.meta.operations.values().any(Operation::is_running)
            || self.keyspace_with_gap().is_some()
            || !self.failed().is_empty();
        if is_busy || self.may_change() {
            return None;
        }
        let records = self.nodes.values().flat_map(|node| node.machine.records());
        let memberships: Vec<Membership> =
            records.map(|record| record.membership.clone()).collect();
        let can_do_without = |id: &NodeId| {
            let mut halves = memberships.iter().flat_map(Membership::halves);
            halves.all(|half| {
                let left = half.values().filter(|node| *node != id).count();
                left > half.len() / 2
            })
        };
        let spare: Vec<NodeId> = self.nodes.keys().copied().filter(can_do_without).collect();
        (!spare.is_empty()).then(|| *pick(&mut self.rng, &spare))
    }

    /// Whether some shard takes part in a merge, or may change its members.
    fn may_change(&self) -> bool {
        let mut records = self.nodes.values().flat_map(|node| node.machine.records());
        records.any(|record| !record.may_change() || self.may_change_members(record.group))
    }

    /// Whether a change of members is on its way to a log, or is in one of the group's and not applied.
    fn may_change_members(&self, group: GroupId) -> bool {
        Arc::strong_count(&self.proposed) > 1
            || self.nodes.values().any(|node| {
                node.log.changes_members_after(group, node.machine.applied(group).applied.index)
            })
    }

    /// Removes failed replicas from their groups, one at a time. Their nodes then destroy them.
    pub(crate) fn expel_failed(&mut self) {
        for (group, replica) in self.failed() {
            let Some((leader, status)) = self.leader(group) else { continue };
            if status.membership.node_of(replica).is_some() {
                self.remove_member(leader, group, replica);
            }
        }
    }

    pub(crate) fn has_failed(&self, group: GroupId) -> bool {
        self.failed().iter().any(|(failed, _)| *failed == group)
    }

    /// The replicas that failed and are still there, and those that were lost and are still members.
    pub(crate) fn failed(&self) -> Vec<(GroupId, ReplicaId)> {
        let fenced = self.nodes.values().flat_map(|node| {
            let groups = node.machine.fenced().into_iter();
            groups.filter_map(|group| Some((group, node.machine.replica(group)?)))
        });
        let is_member = |(group, replica): &(GroupId, ReplicaId)| {
            self.meta
                .shards
                .get(group)
                .is_some_and(|shard| shard.membership.node_of(*replica).is_some())
        };
        fenced.chain(self.wiped.iter().copied().filter(is_member)).collect()
    }
}
