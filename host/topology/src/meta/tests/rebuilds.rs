//! A shard that is rebuilt from one replica.

use super::*;

/// The group that takes the place of group 1.
fn heir(phase: Phase) -> ShardDescriptor {
    let absorbed = vec![GroupId(1)];
    ShardDescriptor { phase, absorbed, rebuilt_from: Some(GroupId(1)), ..record(3, 9, &[(0, 8)]) }
}

#[test]
fn a_rebuilt_shard_takes_the_place_of_the_old_group_once_it_is_open() {
    let mut state = state();
    let id = begin(&mut state, rebuild("shard_0", "node2")).unwrap();
    assert_eq!(fields!(RebuildShard, &state.operations[&id].kind).nodes.len(), 3);
    assert!(begin(&mut state, split("shard_0", "shard_9")).is_err());
    observe(&mut state, &[heir(Phase::Creating { creation: MergeId(1) })]);
    assert!(state.shards.contains_key(&GroupId(1)) && !state.shards.contains_key(&GroupId(3)));
    observe(&mut state, &[heir(Phase::Serving)]);
    assert!(state.has_ended(GroupId(1)));
    assert_eq!(state.shards[&GroupId(3)].slots, [range(0, 8)]);
    // A replica of the old group that comes back changes nothing.
    observe(&mut state, &[record(1, 99, &[(0, 8)])]);
    assert!(!state.shards.contains_key(&GroupId(1)));
}

#[test]
fn a_rebuild_that_is_undone_never_takes_the_place_of_the_old_group() {
    let mut state = state();
    let id = begin(&mut state, rebuild("shard_0", "node2")).unwrap();
    let mut undone = state.operations[&id].clone();
    undone.outcome = Outcome::RolledBack;
    tell(&mut state, Change::Step(Step::to(&undone))).unwrap();
    // Its node may found the group yet, and open it.
    observe(&mut state, &[heir(Phase::Serving)]);
    assert!(state.has_ended(GroupId(3)));
    assert_eq!(state.shards[&GroupId(1)].slots, [range(0, 8)]);
    // It can be begun again, with another number.
    let again = begin(&mut state, rebuild("shard_0", "node1")).unwrap();
    assert_eq!(state.operations[&again].kind.child(), Some(GroupId(4)));
}

#[test]
fn a_rebuild_whose_new_group_may_have_taken_writes_is_undone_only_once_these_are_lost() {
    let mut state = state();
    let id = begin(&mut state, rebuild("shard_0", "node2")).unwrap();
    let mut opening = state.operations[&id].clone();
    fields!(RebuildShard, &mut opening.kind).step = RebuildShardStep::Respread;
    tell(&mut state, Change::Step(Step::to(&opening))).unwrap();
    let mut undone = state.operations[&id].clone();
    undone.outcome = Outcome::RolledBack;
    let undo = || Change::Step(Step::to(&undone));
    let refused = tell(&mut state, undo());
    assert!(matches!(refused, Err(MetaError::Conflict(_))), "{refused:?}");
    assert!(!state.has_ended(GroupId(3)));
    // Its node comes with another data folder.
    let (node, address) = ("node2".to_owned(), "127.0.0.1:2".to_owned());
    let put = PutNode { node, address, folder: 22, ..PutNode::default() };
    tell(&mut state, Change::PutNode(put)).unwrap();
    tell(&mut state, undo()).unwrap();
    assert!(state.has_ended(GroupId(3)) && !state.has_ended(GroupId(1)));
}
