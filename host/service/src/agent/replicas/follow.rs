//! Reports this node's address and its shards' committed changes to meta, and removes obsolete replicas.

use std::{sync::Arc, time::Duration};

use raft_kv_engine::Shard;
use raft_kv_storage::{Phase, ShardRecord};
use raft_kv_topology::meta::{Change, EndShard, FeatureLevel, MetaState, Observe, PutNode};
use tokio::time::sleep;

use super::walk::{INTERVAL, Walk};
use crate::{part::part, unsettled::Unsettled};

/// Retry delay after a failed announcement.
const PAUSE: Duration = Duration::from_millis(100);

part! {
    /// Keeps this node's replicas and the cluster's state in step.
    pub struct Reconciler {
        uses raft, network, machine, info, meta, meta_client;
    }
}

impl Reconciler {
    /// Reconciles this node's unsettled replicas on each change, and periodically while work is pending.
    pub async fn keep_shards(self: Arc<Self>) {
        let (mut copies, mut records) = (self.meta.subscribe(), self.machine.changes());
        let (mut last_error, mut unsettled) = (String::new(), Unsettled::new(&self.machine));
        loop {
            let copy = copies.borrow_and_update().clone();
            records.borrow_and_update();
            let mut walk = Walk::default();
            self.introduce(&copy, &mut last_error, &mut walk).await;
            self.announce(unsettled.replicas(&copy), &copy, &mut walk).await;
            self.end_retired(unsettled.replicas(&copy), &copy, &mut walk).await;
            self.remove_orphans(unsettled.replicas(&copy), &copy, &mut walk);
            if !walk.wait_for_either(&mut copies, &mut records).await {
                return;
            }
        }
    }

    /// Reports this node's address and folder id to meta if they have changed.
    async fn introduce(&self, copy: &MetaState, last_error: &mut String, walk: &mut Walk) {
        let (node, folder) = (&self.info.node_id, self.network.folder());
        let Some(known) = copy.nodes.get(node) else { return };
        if (known.folder, known.address.as_str()) == (Some(folder), self.info.address.as_str()) {
            return;
        }
        walk.note_pending();
        let address = self.info.address.clone();
        let put = PutNode {
            node: node.clone(),
            address,
            folder: folder.0,
            joins: false,
            by_certificate: false,
            was_known: true,
            moved: true,
            newest_level: FeatureLevel::NEWEST.to_wire(),
        };
        if let Err(error) = self.meta_client.tell_meta(Change::PutNode(put)).await {
            let error = error.to_string();
            if error != *last_error {
                tracing::warn!("the cluster has not recorded this node's address yet: {error}");
                *last_error = error;
            }
            sleep(INTERVAL).await;
        }
    }

    /// Reports to meta the committed changes of the shards that this node leads.
    async fn announce(&self, replicas: Vec<Arc<Shard>>, copy: &MetaState, walk: &mut Walk) {
        let is_news = |record: &ShardRecord| {
            let known = copy.shards.get(&record.group);
            known.is_none_or(|known| known.epoch < record.epoch) && !copy.is_gone(record)
        };
        let mut news: Vec<&ShardRecord> =
            replicas.iter().map(|shard| shard.record()).filter(|record| is_news(record)).collect();
        walk.note_pending_if(!news.is_empty());
        // A quarantined replica's slots may belong to a group rebuilt from it that is not known yet.
        news.retain(|record| !self.raft.is_halted(record.group));
        // A split's child may have no leader yet, so the parent's leader reports it.
        if !news.iter().any(|record| self.raft.leads_settled(record.group)) {
            return;
        }
        raft_kv_common::failpoint::hit("announce").await;
        let records = news.iter().map(|record| record.shard.encode().into()).collect();
        if let Err(error) = self.meta_client.tell_meta(Change::Observe(Observe { records })).await {
            tracing::debug!("cannot tell the meta group of a change: {error}");
            sleep(PAUSE).await;
        }
    }

    /// Reports to meta the retired shards whose deletion no operation drives any more.
    async fn end_retired(&self, replicas: Vec<Arc<Shard>>, copy: &MetaState, walk: &mut Walk) {
        for shard in replicas {
            let record = shard.record();
            let group = record.group;
            let is_retired = record.phase == Phase::Retired;
            walk.note_pending_if(is_retired);
            if is_retired
                && self.raft.leads_settled(group)
                && copy.shards.get(&group).is_some_and(|known| known.epoch >= record.epoch)
                && copy.operation_on(group).is_none()
            {
                let last_index = record.shown_index(shard.applied().applied.index);
                let end = EndShard { group: group.0, last_index, deletion: None };
                if let Err(error) = self.meta_client.tell_meta(Change::EndShard(end)).await {
                    tracing::debug!("cannot end shard {}: {error}", record.name);
                }
            }
        }
    }

    /// Removes local replicas that meta records as gone.
    fn remove_orphans(&self, replicas: Vec<Arc<Shard>>, copy: &MetaState, walk: &mut Walk) {
        for shard in replicas {
            let record = shard.record();
            let (group, replica) = (record.group, record.local.replica);
            // If this replica is frozen for a merge, the merge's target may still need it.
            let target = match record.phase {
                Phase::Frozen(frozen) => self.machine.shard(frozen.target),
                _ => None,
            };
            let here = target.as_ref().map(|target| target.record());
            let is_over = copy.is_gone(record) && copy.is_of_no_use(record, self.info.number, here);
            if is_over {
                // A full inbox drops the request.
                walk.note_pending();
                self.raft.remove_replica(group, replica);
            } else if let Some(known) = copy.shards.get(&group)
                && known.epoch > record.epoch
                && known.membership.was_removed(replica)
            {
                // The voters have to confirm it.
                walk.note_pending();
                let members = known.membership.clone();
                self.raft.replica_was_removed(group, replica, members, known.epoch);
            }
        }
    }
}
