//! The work that group leaders do without the controller, as in
//! `host/service/src/agent/replicas/merges.rs`, and the cluster's invariants.

use raft_kv_topology::{
    Phase, Refusal, ShardChange, ShardDescriptor, count,
    meta::{Change, EndShard, META_GROUP, Observe},
    overlap,
};
use raft_lite::{GroupId, MembershipChange};

use super::cluster::Cluster;
use crate::{ChangeOutcome, MERGE_WITHIN};

impl Cluster {
    /// One round: leaders finish changes of members, release shards that a merge holds up, and tell
    /// meta what their logs decided. Groups that have ended go.
    pub(super) fn do_duties(&mut self) {
        self.groups.retain(|_, group| !self.meta.is_gone(&group.record));
        for record in self.led() {
            // Refused unless the group is in a joint configuration.
            match record.with_members(record.epoch, &MembershipChange::leave_joint()) {
                Some(after) => self.group_mut(record.group).record = after,
                None => self.release(&record),
            }
        }
        if self.leader(META_GROUP).is_err() {
            return;
        }
        let led = self.led();
        let news = led.iter().filter(|record| !self.is_known(record));
        let records = news.map(|record| record.encode().into()).collect();
        self.tell_meta(Change::Observe(Observe { records })).unwrap();
        for record in led.iter().filter(|record| record.phase == Phase::Retired) {
            if self.meta.operation_on(record.group).is_none() {
                let last_index = record.shown_index(self.groups[&record.group].state.applied.index);
                let end = EndShard { group: record.group.0, last_index, deletion: None };
                self.tell_meta(Change::EndShard(end)).unwrap();
            }
        }
    }

    /// Whether each half of a group's voters keeps a majority without any one zone. No step of a move may
    /// end that.
    pub(super) fn survives_each_zone(&self, group: GroupId) -> bool {
        let record = &self.groups[&group].record;
        self.zones.names().into_iter().all(|lost| {
            record.membership.halves().all(|half| {
                let left =
                    half.values().filter(|on| self.zones.of(&record.nodes[*on]) != Some(lost));
                2 * left.count() > half.len()
            })
        })
    }

    /// The records of the groups that have a leader.
    fn led(&self) -> Vec<ShardDescriptor> {
        let led = self.groups.values().filter(|group| self.leader(group.record.group).is_ok());
        led.map(|group| group.record.clone()).collect()
    }

    fn is_known(&self, record: &ShardDescriptor) -> bool {
        self.meta.shards.get(&record.group).is_some_and(|known| known.epoch == record.epoch)
    }

    fn release(&mut self, record: &ShardDescriptor) {
        let group = record.group;
        match record.phase {
            Phase::Prepared { merge } if self.meta.is_over(merge) => {
                self.change_now(group, &ShardChange::Cancel { merge, source: group });
            }
            Phase::Creating { creation: merge } | Phase::Closed { deletion: merge }
                if self.meta.is_left_closed(record) =>
            {
                self.change_now(group, &ShardChange::Unfreeze { merge });
            }
            Phase::Frozen(frozen) => {
                let (merge, target) = (frozen.merge, frozen.target);
                let is_late = self.now_ms >= frozen.time_ms + MERGE_WITHIN.as_millis() as u64;
                let cancel = ShardChange::Cancel { merge, source: group };
                if is_late && (self.meta.has_ended(target) || self.cancels(target, &cancel)) {
                    self.change_now(group, &ShardChange::Unfreeze { merge });
                }
            }
            _ => {}
        }
    }

    /// Whether the merge is over at its target after this cancellation.
    fn cancels(&mut self, target: GroupId, cancel: &ShardChange) -> bool {
        let outcome = self.change_now(target, cancel);
        matches!(
            outcome,
            Some(ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Busy, _))
        )
    }

    fn change_now(&mut self, group: GroupId, change: &ShardChange) -> Option<ChangeOutcome> {
        let epoch = self.groups.get(&group)?.record.epoch;
        self.change(group, epoch, change).ok()
    }

    /// Panics if two groups would take writes for one slot.
    pub(super) fn check_ownership(&self) {
        let mut serving = self.led();
        serving.retain(|record| !record.is_frozen());
        while let Some(one) = serving.pop() {
            let other = serving.iter().find(|other| overlap(&one.slots, &other.slots));
            assert!(other.is_none(), "two groups serve one slot: {one:?} and {other:?}");
        }
    }

    /// Panics if the source of a merge serves again while its target may still absorb it.
    pub(super) fn check_unfreeze(&self, before: &ShardDescriptor, after: &ShardDescriptor) {
        if let (Phase::Frozen(frozen), Phase::Serving) = (before.phase, after.phase)
            && let Some(target) = self.groups.get(&frozen.target)
        {
            let prepared = Phase::Prepared { merge: frozen.merge };
            assert_ne!(target.record.phase, prepared, "{} is unfrozen too early", before.name);
        }
    }

    /// Panics unless meta lists exactly the groups that exist, as their logs have them, and no slot
    /// has two owners. No group may be frozen or prepared, or have a learner.
    pub(super) fn check_agreement(&self) {
        let existing =
            self.groups.keys().filter(|group| !self.meta.is_gone(&self.groups[*group].record));
        assert!(existing.eq(self.meta.shards.keys()), "meta lists other groups");
        let mut owned = 0;
        for known in self.meta.shards.values() {
            let own = &self.groups[&known.group].record;
            assert_eq!(own.phase, Phase::Serving, "{own:?}");
            assert!(own.settled_nodes().is_some(), "{own:?}");
            assert_eq!(
                (known.epoch, &known.slots, &known.membership, known.plugin),
                (own.epoch, &own.slots, &own.membership, own.plugin)
            );
            owned += count(&own.slots);
        }
        let keyspaces = self.meta.all_keyspaces().map(|row| row.keyspace);
        assert_eq!(
            owned,
            keyspaces.map(|it| it.slots - count(&self.meta.unowned_in(it.id))).sum::<u32>()
        );
    }

    /// Whether no operation runs, and all groups with a leader serve with voters only, as meta has them.
    pub(super) fn is_settled(&self) -> bool {
        let is_settled = |record: &ShardDescriptor| {
            record.phase == Phase::Serving
                && record.settled_nodes().is_some()
                && self.is_known(record)
        };
        self.meta.operations.values().all(|operation| !operation.is_running())
            && self.led().iter().all(is_settled)
    }
}
