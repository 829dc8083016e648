//! Background tasks that keep a node in step with the cluster. They act on the cluster's state,
//! report committed shard changes to meta, and remove obsolete replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_controller::{ChangeOutcome, MERGE_WITHIN};
use raft_kv_engine::{Refusal, ShardChange};
use raft_kv_storage::{Frozen, Phase, ShardDescriptor, ShardRecord, write_durably};
use raft_kv_topology::meta::{
    Change, EndShard, FeatureLevel, Grants, META_GROUP, MetaState, Observe, PutNode, Table,
};
use raft_lite::GroupId;
use tokio::{task::spawn_blocking, time::sleep};

use super::walk::{INTERVAL, Walk};
use crate::agent::{NodeAgent, control::change_now};

/// Retry delay after a failed announcement.
const PAUSE: Duration = Duration::from_millis(100);
/// Retry delay after a failed write of the copy.
const STORE_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// Timeout for a change that a shard's leader requests.
const PATIENCE: Duration = Duration::from_secs(2);

impl NodeAgent {
    /// Updates the routing table whenever it may have changed, and applies the node list.
    pub async fn keep_table(self: Arc<Self>) {
        let (mut copies, mut records) = (self.meta.subscribe(), self.machine.changes());
        let (mut nodes, mut only_here) = (BTreeMap::new(), BTreeSet::new());
        let (mut level, mut removed) = (FeatureLevel::default(), BTreeMap::<String, u64>::new());
        let (mut keyspaces, mut grants, mut users) = (Table::default(), Grants::default(), 0);
        let mut stored = Ok(());
        // A stored copy implies that the node was a member.
        let mut was_member = self.meta.copy().version > 0;
        loop {
            let copy = copies.borrow_and_update().clone();
            records.borrow_and_update();
            let has_changed = copy.nodes != nodes || copy.removed_nodes != removed;
            let is_news = has_changed && !copy.nodes.is_empty();
            if is_news {
                (nodes, removed) = (copy.nodes.clone(), copy.removed_nodes.clone());
                let known = nodes.iter().map(|(id, node)| (id.as_str(), node.address.as_str()));
                self.network.set_nodes(known);
                let folders = nodes.iter().map(|(id, node)| (id.clone(), node.folder));
                self.network.set_folders(
                    copy.version,
                    folders.collect(),
                    removed.keys().cloned().collect(),
                );
            }
            self.routing.update_table();
            // The next start must know which shards have their only replica in this folder.
            let alone: BTreeSet<GroupId> =
                copy.only_on(self.info.number).map(|shard| shard.group).collect();
            // Without a replica of meta, only the copy has the keyspaces' names after a restart.
            let lacks_names =
                self.machine.shard(META_GROUP).is_none() && copy.keyspaces != keyspaces;
            // A restart must not bring a revoked grant or user back.
            let has_other_rules =
                copy.level != level || *copy.grants() != grants || copy.users().version() != users;
            if is_news || lacks_names || alone != only_here || has_other_rules || stored.is_err() {
                (grants, users) = (copy.grants().clone(), copy.users().version());
                (only_here, level, keyspaces) = (alone, copy.level, copy.keyspaces.clone());
                // A newly joined node may follow a node that does not know of it yet.
                let is_member = copy.version > 0 && copy.nodes.contains_key(&self.info.node_id);
                if is_member || was_member {
                    stored = self.store_copy(&copy, stored.is_ok()).await;
                }
                self.removed.send_replace(was_member && !is_member);
                was_member |= is_member;
            }
            if was_member {
                self.meta.enforcement.note_stored(stored.clone().map(|()| copy.version));
            }
            tokio::select! {
                () = sleep(STORE_AGAIN_AFTER), if stored.is_err() => {}
                changed = copies.changed() => if changed.is_err() { return },
                changed = records.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Persists the copy for the next start, when no peer may be reachable. The write can be slow,
    /// so it runs on a blocking thread.
    async fn store_copy(&self, copy: &MetaState, logs_failure: bool) -> Result<(), String> {
        if self.meta.may_predate_users() {
            return Err(format!("it has lost {COPY_FILE}, and has not reached meta since"));
        }
        let (path, bytes) = (self.info.data_folder.join(COPY_FILE), copy.encode());
        let name = path.display().to_string();
        let stored = spawn_blocking(move || write_durably(&path, &bytes)).await;
        stored.unwrap_or_else(|failed| Err(failed.into())).map_err(|error| {
            if logs_failure {
                tracing::warn!("cannot write {name}: {error}");
            }
            format!("cannot write {COPY_FILE}: {error}")
        })
    }

    /// Reconciles this node's replicas on each change, and periodically while work is pending.
    pub async fn keep_shards(self: Arc<Self>) {
        let (mut copies, mut records) = (self.meta.subscribe(), self.machine.changes());
        let mut last_error = String::new();
        loop {
            let copy = copies.borrow_and_update().clone();
            records.borrow_and_update();
            let mut walk = Walk::default();
            self.introduce(&copy, &mut last_error, &mut walk).await;
            self.announce(&copy, &mut walk).await;
            self.end_retired(&copy, &mut walk).await;
            self.remove_orphans(&copy, &mut walk);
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
    async fn announce(&self, copy: &MetaState, walk: &mut Walk) {
        let is_news = |record: &ShardRecord| {
            let known = copy.shards.get(&record.group);
            known.is_none_or(|known| known.epoch < record.epoch) && !copy.is_gone(record)
        };
        let replicas = self.machine.replicas();
        let mut news: Vec<&ShardRecord> =
            replicas.iter().map(|shard| shard.record()).filter(|record| is_news(record)).collect();
        walk.note_pending_if(!news.is_empty());
        // A halted replica's slots may belong to a group rebuilt from it that is not known yet.
        news.retain(|record| !self.raft.is_halted(record.group));
        // A split's child may have no leader yet, so the parent's leader reports it.
        if !news.iter().any(|record| self.raft.leads_settled(record.group)) {
            return;
        }
        raft_kv_common::failpoint::hit("announce").await;
        let records = news.iter().map(|record| record.shard.encode().into()).collect();
        if let Err(error) = self.meta_client.tell_meta(Change::Observe(Observe { records })).await {
            tracing::debug!("cannot tell the cluster's own group of a change: {error}");
            sleep(PAUSE).await;
        }
    }

    /// Reports to meta the retired shards whose deletion no operation drives any more.
    async fn end_retired(&self, copy: &MetaState, walk: &mut Walk) {
        for shard in self.machine.shards() {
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
    fn remove_orphans(&self, copy: &MetaState, walk: &mut Walk) {
        let replicas = self.machine.replicas();
        let records = || replicas.iter().map(|shard| shard.record());
        for record in records() {
            let (group, replica) = (record.group, record.local.replica);
            let is_over =
                copy.is_gone(record) && copy.is_of_no_use(record, self.info.number, records());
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

    /// Ends merges that block shards led by this node: those that keep a shard frozen too long,
    /// since their initiator may be gone, and finished ones that left their target prepared. Also
    /// reopens shards that were left closed. It is a separate task because it must never wait for
    /// meta. Nor does one shard wait for another.
    pub async fn end_merges(self: Arc<Self>) {
        let mut records = self.machine.changes();
        let mut since = BTreeMap::new();
        let (agent, mut ending, mut in_hand) = (&*self, FuturesUnordered::new(), BTreeSet::new());
        loop {
            records.borrow_and_update();
            let copy = self.meta.copy().clone();
            let mut walk = Walk::default();
            for record in self.held_up(&copy, &mut since, &mut walk) {
                if in_hand.insert(record.group) {
                    let copy = Arc::clone(&copy);
                    ending.push(async move {
                        agent.end_merge(&copy, &record).await;
                        record.group
                    });
                }
            }
            // The copy matters only to shards that are pending, so its changes need not wake this task.
            let mut next_walk = pin!(walk.wait_for(&mut records));
            loop {
                tokio::select! {
                    Some(group) = ending.next() => { in_hand.remove(&group); }
                    goes_on = &mut next_walk => if goes_on { break } else { return },
                }
            }
        }
    }

    /// The shards led by this node that a stalled or finished merge still blocks.
    fn held_up(
        &self,
        copy: &MetaState,
        since: &mut BTreeMap<GroupId, (Phase, Instant)>,
        walk: &mut Walk,
    ) -> Vec<ShardDescriptor> {
        let (now, mut frozen_since, mut late) = (Instant::now(), BTreeMap::new(), Vec::new());
        for shard in self.machine.shards() {
            let record = shard.record();
            let is_at_rest = matches!(record.phase, Phase::Serving | Phase::Retired);
            walk.note_pending_if(!is_at_rest && !record.is_restoring());
            let is_late = match record.phase {
                Phase::Serving | Phase::Retired | Phase::Restoring { .. } => continue,
                _ if !self.raft.leads_settled(record.group) => continue,
                Phase::Prepared { merge } => copy.is_over(merge),
                frozen @ (Phase::Creating { .. } | Phase::Closed { .. } | Phase::Frozen(_)) => {
                    let before = since.get(&record.group).filter(|(known, _)| *known == frozen);
                    let (_, at) = before.copied().unwrap_or((frozen, now));
                    frozen_since.insert(record.group, (frozen, at));
                    now >= at + MERGE_WITHIN
                }
            };
            if is_late {
                late.push(record.shard.clone());
            }
        }
        *since = frozen_since;
        late
    }

    async fn end_merge(&self, copy: &MetaState, record: &ShardDescriptor) {
        let group = record.group;
        let (merge, target) = match record.phase {
            // At this epoch it has absorbed nothing by this merge. At a later one it may have.
            Phase::Prepared { merge } => {
                let cancel = ShardChange::Cancel { merge, source: group };
                // The next round tries again.
                let _ = self.change_shard(group, record.epoch, &cancel, PATIENCE).await;
                return;
            }
            Phase::Creating { creation: merge } | Phase::Closed { deletion: merge } => {
                if copy.is_left_closed(record) {
                    change_now(self, group, ShardChange::Unfreeze { merge }).await;
                }
                return;
            }
            Phase::Frozen(Frozen { merge, target, .. }) => (merge, target),
            Phase::Serving | Phase::Retired | Phase::Restoring { .. } => return,
        };
        // Meta ends an absorbed source no later than a target that is retired or rebuilt. A target is merged away
        // only after all its replicas have applied the absorb, which removes the source's. An absorb that is lost
        // by force with a leaderless target does not count: the slots are still this shard's in meta.
        let is_target_gone = copy.has_ended(target) && !copy.has_ended(group);
        if !is_target_gone {
            if self.routing.table().group(target).is_none() {
                return;
            }
            tracing::warn!(
                group = group.0,
                "the shard has been frozen for too long: its merge into group {target} is cancelled",
            );
            raft_kv_common::failpoint::hit("merge-overdue").await;
            match change_now(self, target, ShardChange::Cancel { merge, source: group }).await {
                // `Busy` means that the target is in another change, so it has left this merge.
                Some(ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Busy, _)) => {}
                outcome => {
                    tracing::debug!(group = group.0, "not cancelled: {outcome:?}");
                    return;
                }
            }
        }
        change_now(self, group, ShardChange::Unfreeze { merge }).await;
    }
}

/// Where a node keeps its copy of the cluster's state.
pub const COPY_FILE: &str = "cluster.state";
