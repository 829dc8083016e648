//! A node's background duties, as in production: it follows meta's state, reports committed shard
//! changes to meta, removes orphaned replicas, and ends merges that block its shards.

use std::{sync::Arc, time::Duration};

use raft_kv_topology::{
    Frozen, MergeId, Phase, Refusal, ShardChange, ShardRecord,
    meta::{Change, EndShard, Observe},
};
use raft_lite::{GroupId, NodeId};

use crate::{Sim, orders::Answer};

/// The longest time that a shard may stay frozen, in true time.
const MERGE_WITHIN: Duration = Duration::from_millis(1500);

impl Sim {
    pub(crate) fn look_after_nodes(&mut self) {
        for id in self.node_ids() {
            if self.nodes[&id].is_at_work() && self.chance(self.climate.duties) {
                if self.chance(0.5) {
                    self.nodes.get_mut(&id).unwrap().copy = Arc::clone(&self.meta);
                }
                self.announce(id);
                self.end_retired(id);
                self.remove_orphans(id);
                self.end_merges(id);
            }
        }
    }

    /// Reports committed changes of the shards that a node leads to meta.
    fn announce(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let is_halted =
            |group| node.status(group).is_some_and(|(status, _)| status.halted.is_some());
        let is_news = |record: &Arc<ShardRecord>| {
            let known = node.copy.shards.get(&record.group);
            known.is_none_or(|known| known.epoch < record.epoch)
                && !node.copy.is_gone(record)
                && !is_halted(record.group)
        };
        let news: Vec<_> = node.machine.records().into_iter().filter(is_news).collect();
        // A split's child may have no leader yet, so the parent's leader reports it.
        if news.iter().any(|record| node.leads_settled(record.group)) {
            let records = news.iter().map(|record| record.encode().into()).collect();
            let _ = self.tell_meta(Change::Observe(Observe { records }));
        }
    }

    /// Ends shards that were retired after their deletion was over.
    fn end_retired(&mut self, id: NodeId) {
        for record in self.nodes[&id].machine.records() {
            let (node, group) = (&self.nodes[&id], record.group);
            if record.phase == Phase::Retired
                && node.leads_settled(group)
                && node.copy.shards.get(&group).is_some_and(|known| known.epoch >= record.epoch)
                && node.copy.operation_on(group).is_none()
            {
                let last_index = record.shown_index(node.machine.applied(group).applied.index);
                let end = EndShard { group: group.0, last_index, deletion: None };
                let _ = self.tell_meta(Change::EndShard(end));
            }
        }
    }

    /// Destroys replicas that have been removed according to meta.
    fn remove_orphans(&mut self, id: NodeId) {
        let (records, copy) = (self.nodes[&id].machine.records(), self.nodes[&id].copy.clone());
        for record in &records {
            let (group, replica) = (record.group, record.local.replica);
            if copy.is_gone(record)
                && copy.is_of_no_use(record, id, records.iter().map(|record| &**record))
            {
                self.with_raft(id, |raft| raft.remove_replica(group, replica));
            } else if let Some(known) = copy.shards.get(&group)
                && known.epoch > record.epoch
                && known.membership.was_removed(replica)
            {
                let members = known.membership.clone();
                let epoch = known.epoch;
                self.with_raft(id, |raft| raft.replica_was_removed(group, replica, members, epoch));
            }
        }
    }

    /// Ends merges that freeze a shard for too long, or are over and left their target prepared. Opens
    /// shards that were left closed.
    fn end_merges(&mut self, id: NodeId) {
        let copy = Arc::clone(&self.nodes[&id].copy);
        for record in self.nodes[&id].machine.records() {
            let group = record.group;
            match record.phase {
                Phase::Serving | Phase::Retired | Phase::Restoring { .. } | Phase::Held => continue,
                _ if !self.nodes[&id].leads_settled(group) => continue,
                Phase::Prepared { merge } if copy.is_over(merge) => {
                    self.order(None, id, &record, &ShardChange::Cancel { merge, source: group });
                }
                Phase::Creating { creation: merge } | Phase::Closed { deletion: merge }
                    if copy.is_left_closed(&record) =>
                {
                    self.change_now(id, group, &ShardChange::Unfreeze { merge });
                }
                Phase::Prepared { .. } | Phase::Creating { .. } | Phase::Closed { .. } => {}
                Phase::Frozen(frozen) => self.end_frozen(id, group, frozen),
            }
        }
    }

    fn end_frozen(&mut self, id: NodeId, group: GroupId, frozen: Frozen) {
        let Frozen { merge, target, .. } = frozen;
        let now = self.now;
        // Races with the controller, which may be about to commit the merge.
        let wavers = self.chance(self.climate.control_wavers);
        let node = self.nodes.get_mut(&id).unwrap();
        let until = if wavers { now } else { now + MERGE_WITHIN };
        if now < *node.frozen_until.entry(merge).or_insert(until) {
            return;
        }
        // If the target has ended and this shard has not, the target did not absorb it.
        if node.copy.has_ended(target) && !node.copy.has_ended(group) {
            self.change_now(id, group, &ShardChange::Unfreeze { merge });
        } else if self.nodes[&id].copy.shards.contains_key(&target) {
            self.undo_merge(id, merge, group, target);
        }
    }

    /// Takes one step of a merge's rollback. The source unfreezes only after the target's log has
    /// cancelled the merge.
    fn undo_merge(&mut self, id: NodeId, merge: MergeId, source: GroupId, target: GroupId) {
        let cancel = ShardChange::Cancel { merge, source };
        match self.orders.answer(id, target, &cancel) {
            Some(Answer::Refused(Refusal::Absorbed)) => {}
            // A target that is busy with another change has already left this merge.
            Some(Answer::Applied | Answer::Refused(Refusal::Busy)) => {
                self.change_now(id, source, &ShardChange::Unfreeze { merge });
            }
            _ => self.change_now(id, target, &cancel),
        }
    }
}
