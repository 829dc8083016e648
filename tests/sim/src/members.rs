//! Membership changes and leader transfers.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use raft_kv_topology::node_number;
use raft_lite::{
    GroupId, GroupStatus, MemberProgress, Membership, MembershipChange, NewReplica, NodeId,
    ReplicaId, Role, simulation::SteppedRaft,
};
use rand::RngExt;

use crate::{Sim, pick};

fn promote(replica: ReplicaId) -> MembershipChange {
    MembershipChange { promote: vec![replica.0], ..Default::default() }
}

impl Sim {
    /// Calls `act` on a node's Raft runtime, if the node is running.
    pub(crate) fn with_raft(&mut self, node: NodeId, act: impl FnOnce(&mut SteppedRaft)) {
        let node = self.nodes.get_mut(&node).unwrap();
        if node.is_at_work()
            && let Some(raft) = &mut node.raft
        {
            act(raft);
        }
    }

    /// The running node that claims leadership in the highest term.
    pub(crate) fn leader(&self, group: GroupId) -> Option<(NodeId, GroupStatus)> {
        let at_work = self.nodes.iter().filter(|(_, node)| node.is_at_work());
        let statuses = at_work.filter_map(|(id, node)| Some((*id, node.status(group)?.0)));
        statuses.filter(|(_, status)| status.role == Role::Leader).max_by_key(|(_, s)| s.term)
    }

    /// The members' replication progress, according to the leader.
    pub(crate) fn progress(&mut self, group: GroupId) -> Vec<MemberProgress> {
        let Some((leader, _)) = self.leader(group) else { return Vec::new() };
        self.progress_at(leader, group)
    }

    /// The progress according to one node; empty unless it believes it is the leader.
    pub(crate) fn progress_at(&mut self, leader: NodeId, group: GroupId) -> Vec<MemberProgress> {
        let progress = Arc::new(Mutex::new(Vec::new()));
        let answer = Arc::clone(&progress);
        self.with_raft(leader, |raft| {
            raft.progress(group, move |found| *answer.lock().unwrap() = found.unwrap_or_default());
        });
        std::mem::take(&mut *progress.lock().unwrap())
    }

    /// Asks a random voter to take over from a leader.
    pub(crate) fn transfer(&mut self) {
        let group = self.random_group();
        let Some((leader, status)) = self.leader(group) else { return };
        let voters: Vec<ReplicaId> = status.membership.voters.keys().copied().collect();
        let to = *pick(&mut self.rng, &voters);
        self.with_raft(leader, |raft| raft.transfer_leader(group, to));
    }

    /// Proposes a membership change that no operation has asked for.
    pub(crate) fn change(&mut self, group: GroupId, leader: NodeId, change: MembershipChange) {
        if let Some((status, _)) = self.nodes[&leader].status(group) {
            self.quorums.note_unasked_change(group, status.epoch);
        }
        self.propose_members(group, leader, change);
    }

    /// Proposes a membership change at the leader. While a replica has failed, no healthy one is
    /// removed, since the group could lose its quorum.
    pub(crate) fn propose_members(
        &mut self,
        group: GroupId,
        leader: NodeId,
        change: MembershipChange,
    ) {
        let is_failed = |replica: &u64| self.failed().contains(&(group, ReplicaId(*replica)));
        if self.has_failed(group) && !change.remove.iter().all(is_failed) {
            return;
        }
        let Some((GroupStatus { epoch, .. }, _)) = self.nodes[&leader].status(group) else {
            return;
        };
        let proposed = Arc::clone(&self.proposed);
        self.with_raft(leader, |raft| {
            raft.change_members(group, epoch, change, Box::new(|_| drop(proposed)))
        });
    }

    pub(crate) fn remove_member(&mut self, leader: NodeId, group: GroupId, replica: ReplicaId) {
        let change = MembershipChange { remove: vec![replica.0], ..Default::default() };
        self.change(group, leader, change);
    }

    /// A new learner on a node.
    pub(crate) fn joining(&self, node: NodeId, membership: &Membership) -> MembershipChange {
        let name = self.meta.nodes.keys().find(|id| node_number(id) == node);
        let context = name.unwrap().clone().into();
        let new = NewReplica { replica: membership.next_replica.0, node: node.0, context };
        MembershipChange { add: vec![new], ..Default::default() }
    }

    /// Adds, promotes or removes a replica: down to one, and also one that is far behind.
    pub(crate) fn change_members(&mut self) {
        let group = self.random_group();
        let Some((leader, status)) = self.leader(group) else { return };
        let membership = &status.membership;
        let progress = self.progress(group);
        let taken: BTreeSet<NodeId> = membership.members().into_values().collect();
        let free: Vec<NodeId> =
            self.nodes.keys().copied().filter(|node| !taken.contains(node)).collect();
        let voters: Vec<ReplicaId> = membership.voters.keys().copied().collect();
        let learners: Vec<ReplicaId> = membership.learners.keys().copied().collect();
        let is_ready = |replica: &ReplicaId| {
            progress.iter().any(|member| member.replica == *replica && member.is_caught_up)
        };
        let ready: Vec<ReplicaId> = learners.iter().copied().filter(is_ready).collect();
        let remove = |replica: ReplicaId| vec![replica.0];
        let change = match self.rng.random_range(0..20) {
            0..8 if !free.is_empty() => {
                let node = *pick(&mut self.rng, &free);
                self.joining(node, membership)
            }
            0..16 if !ready.is_empty() => {
                let change = promote(*pick(&mut self.rng, &ready));
                let replaces = voters.len() >= 3 || self.chance(0.3);
                let old = *pick(&mut self.rng, &voters);
                MembershipChange {
                    remove: replaces.then_some(old.0).into_iter().collect(),
                    ..change
                }
            }
            16 if !learners.is_empty() => promote(*pick(&mut self.rng, &learners)),
            17 if voters.len() > 2 || (voters.len() == 2 && self.chance(0.3)) => {
                let old = *pick(&mut self.rng, &voters);
                MembershipChange { remove: remove(old), ..Default::default() }
            }
            18 if !learners.is_empty() => {
                let old = *pick(&mut self.rng, &learners);
                MembershipChange { remove: remove(old), ..Default::default() }
            }
            _ => return,
        };
        self.change(group, leader, change);
    }

    /// Proposes to promote a learner. The leader refuses unless the learner has caught up.
    pub(crate) fn promote_learner(&mut self, group: GroupId) {
        if let Some((leader, status)) = self.leader(group)
            && !status.membership.is_joint()
            && let Some(learner) = status.membership.learners.keys().next()
        {
            self.change(group, leader, promote(*learner));
        }
    }
}
