//! Finds the replicas on this node that differ from its copy of meta, without a walk over all of them.
//!
//! A replica is *settled* if the copy has its shard at the same epoch, and the shard is not retired. It then adds
//! nothing to the routing table, and needs neither an announcement nor a removal. It stays settled until its record
//! or its shard's row changes, because a keyspace ends only after its shards.

use std::sync::Arc;

use raft_kv_engine::{Machine, ReplicaChanges, Shard};
use raft_kv_storage::{Phase, ShardDescriptor};
use raft_kv_topology::meta::{MetaState, Table};
use raft_lite::GroupId;

/// One task's knowledge of the replicas that are not settled. See the module.
pub(crate) struct Unsettled {
    changes: ReplicaChanges,
    last: LastLook,
}

/// Meta's shards at the last look, and the groups that were unsettled then.
#[derive(Default)]
struct LastLook {
    rows: Table<GroupId, ShardDescriptor>,
    groups: Vec<GroupId>,
}

impl Unsettled {
    pub(crate) fn new(machine: &Machine) -> Self {
        Unsettled { changes: machine.replica_changes(), last: LastLook::default() }
    }

    /// The replicas that are not settled now, in the order of their groups.
    pub(crate) fn replicas(&mut self, copy: &MetaState) -> Vec<Arc<Shard>> {
        let mut replicas = self.changes.take(self.last.begin_next(copy));
        replicas.retain(|replica| self.last.note_if_unsettled(replica.record(), copy));
        replicas
    }
}

impl LastLook {
    /// Returns the groups whose replicas may be unsettled, even if their records have not changed.
    fn begin_next(&mut self, copy: &MetaState) -> Vec<GroupId> {
        let mut groups = std::mem::take(&mut self.groups);
        groups.extend(copy.shards.changed_since(&self.rows));
        self.rows = copy.shards.clone();
        groups
    }

    fn note_if_unsettled(&mut self, record: &ShardDescriptor, copy: &MetaState) -> bool {
        let is_unsettled = !is_settled(record, copy);
        self.groups.extend(is_unsettled.then_some(record.group));
        is_unsettled
    }
}

fn is_settled(record: &ShardDescriptor, copy: &MetaState) -> bool {
    copy.shards.get(&record.group).is_some_and(|known| known.epoch == record.epoch)
        && record.phase != Phase::Retired
        && !copy.is_gone(record)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use raft_kv_storage::ShardRecord;
    use raft_lite::{Epoch, ReplicaId};
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    #[test]
    fn a_look_at_the_changes_finds_the_replicas_that_a_walk_over_all_finds() {
        for seed in 0..8 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut copy = MetaState { next_group: GroupId(10), ..MetaState::default() };
            let (mut here, mut last) =
                (BTreeMap::<GroupId, ShardRecord>::new(), LastLook::default());
            for round in 0..500 {
                let mut changed = BTreeSet::new();
                for _ in 0..rng.random_range(0..4u32) {
                    let group = GroupId(rng.random_range(1..20));
                    let epoch = Epoch(rng.random_range(1..3));
                    let phase = if rng.random_bool(0.1) { Phase::Retired } else { Phase::Serving };
                    let shard = ShardDescriptor { group, epoch, phase, ..Default::default() };
                    match rng.random_range(0..8u32) {
                        0 => _ = here.remove(&group),
                        1 => _ = copy.shards.remove(&group),
                        2..5 => copy.shards.insert(group, shard),
                        _ => {
                            here.insert(group, shard.into_record(ReplicaId(1)));
                            changed.insert(group);
                        }
                    }
                }
                changed.extend(last.begin_next(&copy));
                let mut found = Vec::from_iter(changed.iter().filter_map(|group| here.get(group)));
                found.retain(|record| last.note_if_unsettled(record, &copy));
                let all = here.values().filter(|record| !is_settled(record, &copy));
                assert_eq!(found, Vec::from_iter(all), "seed {seed}, round {round}");
                assert_eq!(copy.shards_seen_with(found), copy.shards_seen_with(here.values()));
            }
        }
    }
}
