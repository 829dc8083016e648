//! Ends the merges, creations and deletions that no operation drives any more.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_controller::{ChangeOutcome, MERGE_WITHIN};
use raft_kv_engine::{Refusal, Shard, ShardChange};
use raft_kv_storage::{Frozen, Phase, ShardDescriptor};
use raft_kv_topology::meta::MetaState;
use raft_lite::GroupId;

use super::walk::Walk;
use crate::{agent::Orders, part::part};

/// Timeout for a change that a shard's leader requests.
const PATIENCE: Duration = Duration::from_secs(2);

part! {
    /// Unblocks the shards that this node leads.
    pub struct MergeEnder {
        uses raft, machine, meta, routing;
        takes orders: Arc<Orders>;
    }
}

impl MergeEnder {
    /// Ends merges that block shards led by this node: those that keep a shard frozen too long,
    /// since their initiator may be gone, and finished ones that left their target prepared. Also
    /// reopens shards that were left closed. It is a separate task because it must never wait for
    /// meta. Nor does one shard wait for another.
    pub async fn end_merges(self: Arc<Self>) {
        let mut records = self.machine.changes();
        let (changed, mut not_serving) = (self.machine.replica_changes(), Vec::<GroupId>::new());
        let mut since = BTreeMap::new();
        let (ender, mut ending, mut in_hand) = (&*self, FuturesUnordered::new(), BTreeSet::new());
        loop {
            records.borrow_and_update();
            let copy = self.meta.copy().clone();
            let mut walk = Walk::default();
            let mut shards = changed.take(not_serving);
            shards.retain(|shard| shard.record().phase != Phase::Serving);
            not_serving = shards.iter().map(|shard| shard.record().group).collect();
            for record in self.held_up(shards, &copy, &mut since, &mut walk) {
                if in_hand.insert(record.group) {
                    let copy = Arc::clone(&copy);
                    ending.push(async move {
                        ender.end_merge(&copy, &record).await;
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

    /// Those of the shards that this node leads and that a stalled or finished merge still blocks.
    fn held_up(
        &self,
        shards: Vec<Arc<Shard>>,
        copy: &MetaState,
        since: &mut BTreeMap<GroupId, (Phase, Instant)>,
        walk: &mut Walk,
    ) -> Vec<ShardDescriptor> {
        let (now, mut frozen_since, mut late) = (Instant::now(), BTreeMap::new(), Vec::new());
        for shard in shards {
            let record = shard.record();
            let is_at_rest = matches!(record.phase, Phase::Serving | Phase::Retired);
            walk.note_pending_if(!is_at_rest && !record.is_restoring());
            let is_late = match record.phase {
                Phase::Serving | Phase::Retired | Phase::Restoring { .. } | Phase::Held => continue,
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
                let _ = self.orders.change_shard(group, record.epoch, &cancel, PATIENCE).await;
                return;
            }
            Phase::Creating { creation: merge } | Phase::Closed { deletion: merge } => {
                if copy.is_left_closed(record) {
                    self.orders.change_now(group, ShardChange::Unfreeze { merge }).await;
                }
                return;
            }
            Phase::Frozen(Frozen { merge, target, .. }) => (merge, target),
            Phase::Serving | Phase::Retired | Phase::Restoring { .. } | Phase::Held => return,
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
            match self.orders.change_now(target, ShardChange::Cancel { merge, source: group }).await
            {
                // `Busy` means that the target is in another change, so it has left this merge.
                Some(ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Busy, _)) => {}
                outcome => {
                    tracing::debug!(group = group.0, "not cancelled: {outcome:?}");
                    return;
                }
            }
        }
        self.orders.change_now(group, ShardChange::Unfreeze { merge }).await;
    }
}
