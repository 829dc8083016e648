//! The rules over the simplest state there is: the records of a node's replicas, and which slots
//! have data.

use std::collections::BTreeMap;

use raft_lite::Epoch;

use super::*;
use crate::{Slot, count, install, unowned};

const PARENT: GroupId = GroupId(1);
const CHILD: GroupId = GroupId(2);
const MERGE: MergeId = MergeId(7);

/// A node, and all that it has to do to carry a change out.
#[derive(Clone, Default)]
struct Node {
    replicas: BTreeMap<GroupId, (ShardRecord, ApplyState)>,
    removed: BTreeMap<GroupId, ReplicaId>,
    data: Vec<SlotRange>,
}

impl Surroundings for Node {
    fn shard(&self, group: GroupId) -> Option<ShardRecord> {
        self.replicas.get(&group).map(|(record, _)| record.clone())
    }

    fn last_removed(&self, group: GroupId) -> Option<ReplicaId> {
        self.removed.get(&group).copied()
    }

    fn is_empty(&self, record: &ShardDescriptor) -> Result<bool, String> {
        Ok(without(&record.slots, &self.data) == record.slots)
    }
}

impl Node {
    /// A node with one shard of ten slots, all of which have data.
    fn new() -> Self {
        let node = crate::node_number("node1");
        let shard = ShardDescriptor {
            group: PARENT,
            epoch: Epoch(1),
            slots: slots(0, 10),
            membership: Membership::of_voters([(ReplicaId(1), node)].into()),
            nodes: [(node, "node1".to_owned())].into(),
            ..ShardDescriptor::default()
        };
        let replicas = [(PARENT, (shard.into_record(ReplicaId(1)), ApplyState::INITIAL))].into();
        Node { replicas, data: slots(0, 10), ..Node::default() }
    }

    fn apply(&mut self, group: GroupId, change: &ShardChange) -> Result<(), Refusal> {
        let (record, mut state) = self.replicas[&group].clone();
        state.applied.index = state.applied.index.next();
        let changed = change.applied_to(&record, state, self).unwrap()?;
        self.replicas.insert(group, (changed.record, changed.state));
        self.replicas.extend(changed.child.map(|child| (child.0.group, child)));
        if let Some((source, replica)) = changed.absorbed {
            self.replicas.remove(&source);
            self.removed.insert(source, replica);
        }
        self.wipe(&changed.lost);
        Ok(())
    }

    fn wipe(&mut self, slots: &[SlotRange]) {
        let records = self.replicas.values().map(|(record, _)| record);
        self.data = without(&self.data, &unowned(slots.iter().copied(), records));
    }

    fn freeze_child(&mut self) -> Index {
        self.apply(PARENT, &split()).unwrap();
        self.apply(PARENT, &ShardChange::Prepare { merge: MERGE, nodes: nodes() }).unwrap();
        let freeze = ShardChange::Freeze { merge: MERGE, target: PARENT, nodes: nodes() };
        self.apply(CHILD, &freeze).unwrap();
        self.replicas[&CHILD].1.applied.index
    }

    fn slots_of(&self, group: GroupId) -> Option<Vec<SlotRange>> {
        self.shard(group).map(|record| record.shard.slots)
    }
}

fn slots(start: u32, end: u32) -> Vec<SlotRange> {
    vec![SlotRange { start: Slot(start), end: Slot(end) }]
}

fn nodes() -> BTreeSet<String> {
    ["node1".to_owned()].into()
}

fn split() -> ShardChange {
    ShardChange::Split { child: CHILD, name: "b".into(), slots: slots(5, 10) }
}

#[test]
fn slots_change_hands_with_their_data_in_a_split_and_a_merge() {
    let mut node = Node::new();
    let frozen_at = node.freeze_child();
    assert_eq!(
        [PARENT, CHILD].map(|group| node.slots_of(group)),
        [slots(0, 5), slots(5, 10)].map(Some)
    );
    let absorb = ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at };
    node.apply(PARENT, &absorb).unwrap();
    assert_eq!([PARENT, CHILD].map(|group| node.slots_of(group)), [Some(slots(0, 10)), None]);
    assert_eq!(node.removed[&CHILD], first_replica(CHILD));
    assert_eq!(node.data, slots(0, 10));
    assert_eq!(node.apply(PARENT, &absorb), Err(Refusal::Absorbed));
}

#[test]
fn a_merge_goes_on_where_a_change_of_another_operation_was_stopped() {
    let mut node = Node::new();
    node.apply(PARENT, &split()).unwrap();
    node.apply(PARENT, &ShardChange::Unfreeze { merge: MergeId::default() }).unwrap();
    assert_eq!(node.replicas[&PARENT].0.epoch, Epoch(3));
    node.apply(PARENT, &ShardChange::Prepare { merge: MergeId(1), nodes: nodes() }).unwrap();
}

#[test]
fn the_data_of_a_child_that_was_removed_before_its_split_was_applied_goes() {
    let mut node = Node::new();
    node.removed.insert(CHILD, first_replica(CHILD));
    node.apply(PARENT, &split()).unwrap();
    assert_eq!((node.slots_of(CHILD), node.data), (None, slots(0, 5)));
}

#[test]
fn a_snapshot_waits_for_the_owner_of_its_slots_and_takes_what_it_absorbed_with_it() {
    let mut ahead = Node::new();
    let mut behind = ahead.clone();
    let frozen_at = ahead.freeze_child();
    let child = ahead.shard(CHILD).unwrap();
    let records = |node: &Node| -> Vec<ShardRecord> {
        node.replicas.values().map(|(record, _)| record.clone()).collect()
    };
    assert_eq!(install(child.shard, first_replica(CHILD), &records(&behind)), Err(PARENT));
    behind.freeze_child();
    ahead.apply(PARENT, &ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at }).unwrap();
    let parent = ahead.shard(PARENT).unwrap();
    let installed = install(parent.shard, ReplicaId(4), &records(&behind)).unwrap();
    assert_eq!(installed.buried, [(CHILD, first_replica(CHILD))]);
    assert_eq!((installed.record.local.replica, count(&installed.before)), (ReplicaId(4), 10));
}

fn activate(plugin: u8, allowance: Allowance, restores: Option<Previous>) -> ShardChange {
    ShardChange::Activate {
        plugin: [plugin; 32],
        allowance,
        config: Default::default(),
        force: false,
        restores,
    }
}

#[test]
fn an_undo_restores_the_target_of_a_rollback_and_counts_as_a_switch() {
    let mut node = Node::new();
    let fuel = |fuel| Allowance { fuel, ..Allowance::default() };
    for plugin in 1..=3 {
        node.apply(PARENT, &activate(plugin, fuel(u64::from(plugin)), None)).unwrap();
    }
    let rejected_at = node.replicas[&PARENT].0.activated_at;
    let previous = Previous { plugin: Some([1; 32]), allowance: fuel(1), ..Default::default() };
    node.apply(PARENT, &activate(2, fuel(2), Some(previous))).unwrap();
    let record = &node.replicas[&PARENT].0;
    assert_eq!((record.previous, record.previous_allowance), (Some([1; 32]), fuel(1)));
    assert!(record.activated_at > rejected_at);
}

#[test]
fn both_parts_of_a_split_name_the_backup_that_filled_the_parent() {
    let mut node = Node::new();
    node.replicas.get_mut(&PARENT).unwrap().0.shard.lineage.restored_from = Some(BackupId(3));
    node.apply(PARENT, &split()).unwrap();
    let named = [PARENT, CHILD].map(|group| node.replicas[&group].0.lineage.restored_from);
    assert_eq!(named, [Some(BackupId(3)); 2]);
}

#[test]
fn a_merged_shard_names_a_backup_only_if_it_filled_both_parts() {
    let (one, other) = (Some(BackupId(3)), Some(BackupId(4)));
    for (target, source, merged) in
        [(one, one, one), (one, None, None), (None, one, None), (one, other, None)]
    {
        let mut node = Node::new();
        let frozen_at = node.freeze_child();
        for (group, backup) in [(PARENT, target), (CHILD, source)] {
            node.replicas.get_mut(&group).unwrap().0.shard.lineage.restored_from = backup;
        }
        let absorb = ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at };
        node.apply(PARENT, &absorb).unwrap();
        assert_eq!(
            node.replicas[&PARENT].0.lineage.restored_from, merged,
            "{target:?} and {source:?}"
        );
    }
}

#[test]
fn a_split_passes_the_generation_on_and_a_merge_keeps_the_later_one() {
    let (earlier, later) = (crate::Generation(3), crate::Generation(4));
    for rebuilt in [PARENT, CHILD] {
        let mut node = Node::new();
        node.replicas.get_mut(&PARENT).unwrap().0.shard.lineage.generation = earlier;
        let frozen_at = node.freeze_child();
        assert_eq!(node.replicas[&CHILD].0.lineage.generation, earlier);
        node.replicas.get_mut(&rebuilt).unwrap().0.shard.lineage.generation = later;
        let absorb = ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at };
        node.apply(PARENT, &absorb).unwrap();
        assert_eq!(node.replicas[&PARENT].0.lineage.generation, later);
    }
}

#[test]
fn a_shard_of_another_keyspace_or_with_another_configuration_is_not_absorbed() {
    for (id, config, refusal) in [(1, "", Refusal::OtherKeyspace), (0, "c", Refusal::OtherPlugin)] {
        let mut node = Node::new();
        let frozen_at = node.freeze_child();
        let source = &mut node.replicas.get_mut(&CHILD).unwrap().0.shard;
        (source.keyspace.id.0, source.config) = (id, config.into());
        let absorb = ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at };
        assert_eq!(node.apply(PARENT, &absorb), Err(refusal));
    }
}

#[test]
fn an_empty_shard_is_closed_until_its_own_deletion_is_cancelled() {
    let (mut node, close) = (Node::new(), ShardChange::Close { deletion: MERGE });
    assert_eq!(node.apply(PARENT, &close), Err(Refusal::NotEmpty));
    node.data.clear();
    node.apply(PARENT, &close).unwrap();
    assert!(node.shard(PARENT).unwrap().is_frozen());
    for change in [split(), ShardChange::Unfreeze { merge: MergeId(8) }] {
        assert_eq!(node.apply(PARENT, &change), Err(Refusal::Busy));
    }
    node.apply(PARENT, &ShardChange::Unfreeze { merge: MERGE }).unwrap();
    assert_eq!(node.apply(PARENT, &close), Err(Refusal::Cancelled));
}
