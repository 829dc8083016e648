mod cluster_users;
mod grants;
mod join_tokens;
mod keyspaces;
mod levels;
mod nodes;
mod plugins;
mod rebuilds;
mod receipts;
mod replacement;
mod rows;
mod storage;
mod users;

use raft_lite::{Epoch, Index, Membership, ReplicaId};

use super::*;
use crate::{
    Allowance, Frozen, MergeId, Phase, ShardDescriptor, Slot, SlotRange, count, node_number,
};

fn range(start: u32, end: u32) -> SlotRange {
    SlotRange { start: Slot(start), end: Slot(end) }
}

fn record(group: u64, epoch: u64, slots: &[(u32, u32)]) -> ShardDescriptor {
    let nodes = ["node1", "node2", "node3"].map(|node| (node_number(node), node.to_owned()));
    let voters = (1..).map(ReplicaId).zip(nodes.iter().map(|(number, _)| *number));
    ShardDescriptor {
        group: GroupId(group),
        name: format!("shard_{}", group - 1),
        epoch: Epoch(epoch),
        slots: slots.iter().map(|(a, b)| range(*a, *b)).collect(),
        membership: Membership::of_voters(voters.collect()),
        nodes: nodes.into(),
        ..ShardDescriptor::default()
    }
}

fn state() -> MetaState {
    let node = |n: u64| {
        let address = format!("127.0.0.1:{n}");
        (
            format!("node{n}"),
            NodeEntry { address, folder: Some(FolderId(n)), ..NodeEntry::default() },
        )
    };
    MetaState {
        version: 1,
        slots: 16,
        next_group: GroupId(3),
        next_operation: OperationId(1),
        nodes: (1..=4).map(node).collect(),
        shards: Table::from([
            (GroupId(1), record(1, 1, &[(0, 8)])),
            (GroupId(2), record(2, 1, &[(8, 16)])),
        ]),
        ..MetaState::default()
    }
}

fn tell(state: &mut MetaState, change: Change) -> Result<MetaReply, MetaError> {
    state.apply(&change.to_bytes(), 7).checked()
}

fn observe(state: &mut MetaState, records: &[ShardDescriptor]) {
    let records = records.iter().map(|record| record.encode().into()).collect();
    tell(state, Change::Observe(Observe { records })).unwrap();
}

fn end(group: u64) -> Change {
    Change::EndShard(EndShard { group, last_index: 0, deletion: None })
}

fn begin(state: &mut MetaState, request: Request) -> Result<OperationId, MetaError> {
    Ok(tell(state, Change::Begin(Begin::new(request, 0, &Origin::Operator)))?.begun())
}

fn split(shard: &str, new_shard: &str) -> Request {
    Request::Split(SplitRequest { shard: shard.into(), new_shard: new_shard.into() })
}

fn migrate(shard: &str, from: &str, to: &str) -> Request {
    let movement = Movement::Migrate { from: from.into(), to: to.into() };
    Request::Move(MoveRequest::new(shard, movement))
}

fn merge(shard: &str, source: &str) -> Request {
    Request::Merge(MergeRequest { shard: shard.into(), sources: vec![source.into()] })
}

fn create(shard: &str, nodes: &[&str]) -> Request {
    Request::Create(CreateRequest {
        keyspace: Default::default(),
        shard: shard.into(),
        nodes: nodes.iter().map(|&node| node.into()).collect(),
    })
}

fn delete(shard: &str) -> Request {
    Request::Delete(DeleteRequest { shard: shard.into(), force: false })
}

fn rebuild(shard: &str, from: &str) -> Request {
    Request::RebuildShard(RebuildShardRequest {
        shard: shard.into(),
        from: from.into(),
        force: false,
    })
}

/// Makes a plugin known, and begins to switch a shard to it.
fn begin_activation(state: &mut MetaState, shard: &str) -> OperationId {
    let (plugin, version) = ("p".to_owned(), "1.0.0".to_owned());
    let description = PluginDescription {
        plugin: vec![7; 32].into(),
        name: plugin.clone(),
        version: version.clone(),
        ..PluginDescription::default()
    };
    let put = PutPlugin { description, node: "node1".into(), folder: 1 };
    tell(state, Change::PutPlugin(put)).unwrap();
    let terms = Activation { plugin, version, shards: vec![shard.into()], ..Activation::default() };
    begin(state, Request::ActivatePlugin(terms)).unwrap()
}

/// The fields of an operation whose kind the test knows.
macro_rules! fields {
    ($kind:ident, $of:expr) => {
        match $of {
            OperationKind::$kind(fields) => fields,
            other => panic!("{other:?}"),
        }
    };
}
use fields;

fn first_record(state: &MetaState, id: OperationId) -> ShardDescriptor {
    let operation = &state.operations[&id];
    let create = fields!(Create, &operation.kind);
    create.first_record(state, operation.merge(), "node4", Default::default())
}

#[test]
fn a_split_told_of_in_any_order_leaves_each_slot_one_owner() {
    let parent = record(1, 2, &[(0, 4)]);
    let child = record(3, 2, &[(4, 8)]);
    for order in [[&parent, &child], [&child, &parent]] {
        let mut state = state();
        begin(&mut state, split("shard_0", "shard_9")).unwrap();
        for record in order {
            observe(&mut state, std::slice::from_ref(record));
            let owners = state.shards.values().map(|shard| count(&shard.slots)).sum::<u32>();
            assert!(owners <= 16);
        }
        assert!(state.unowned().is_empty());
        // A stale record changes nothing, whenever it arrives.
        let before = state.clone();
        observe(&mut state, &[record(1, 1, &[(0, 8)])]);
        assert_eq!(state, before);
    }
}

#[test]
fn a_shard_that_was_merged_never_comes_back() {
    let mut state = state();
    let absorbed = vec![GroupId(2)];
    observe(&mut state, &[ShardDescriptor { absorbed, ..record(1, 5, &[(0, 16)]) }]);
    assert!(state.has_ended(GroupId(2)) && !state.has_ended(GroupId(1)));
    observe(&mut state, &[record(2, 9, &[(8, 16)])]);
    assert_eq!(state.shards.len(), 1);
    assert!(state.unowned().is_empty());
}

#[test]
fn a_frozen_replica_is_needed_until_the_targets_on_its_node_has_come_past_the_merge() {
    let (merge, target) = (MergeId(7), GroupId(1));
    let frozen =
        Frozen { merge, target, epoch: Epoch(3), index: Index(9), time_ms: 0, state_hash: 0 };
    let mut state = state();
    let absorbed = vec![GroupId(2)];
    observe(&mut state, &[ShardDescriptor { absorbed, ..record(1, 5, &[(0, 16)]) }]);
    assert!(state.has_ended(GroupId(2)));
    let may_take_in = |state: &MetaState, epoch, phase| {
        state.may_take_in(&ShardDescriptor { phase, ..record(1, epoch, &[(0, 8)]) }, frozen)
    };
    assert!(may_take_in(&state, 4, Phase::Prepared { merge }));
    assert!(may_take_in(&state, 3, Phase::Serving));
    // It has given slots away since, or prepares another merge.
    assert!(!may_take_in(&state, 5, Phase::Serving));
    assert!(!may_take_in(&state, 6, Phase::Prepared { merge: MergeId(8) }));
    // The source was deleted, and nobody has cancelled the merge yet.
    assert!(may_take_in(&state, 5, Phase::Prepared { merge }));
    tell(&mut state, end(1)).unwrap();
    assert!(may_take_in(&state, 5, Phase::Serving), "it is removed first");
    assert!(!may_take_in(&state, 5, Phase::Frozen(frozen)));
}

#[test]
fn operations_on_the_same_shard_wait_for_each_other() {
    let mut state = state();
    let id = begin(&mut state, split("shard_0", "shard_9")).unwrap();
    let busy = begin(&mut state, migrate("shard_0", "node1", "node4"));
    assert!(matches!(busy, Err(MetaError::Conflict(_))), "{busy:?}");
    begin(&mut state, migrate("shard_1", "node1", "node4")).unwrap();
    let mut operation = state.operations[&id].clone();
    operation.outcome = Outcome::Done;
    let step = Step::to(&operation);
    tell(&mut state, Change::Step(step.clone())).unwrap();
    assert!(tell(&mut state, Change::Step(step)).is_err(), "a step is taken once");
    begin(&mut state, migrate("shard_0", "node1", "node4")).unwrap();
}

#[test]
fn a_rebuilt_replica_is_remembered_however_many_other_operations_end() {
    let mut state = state();
    let mut end = |request: Request| {
        let id = begin(&mut state, request).unwrap();
        let mut operation = state.operations[&id].clone();
        operation.outcome = Outcome::Done;
        tell(&mut state, Change::Step(Step::to(&operation))).unwrap();
        (id, state.operations.keys().copied().collect::<Vec<_>>())
    };
    let rebuild =
        Request::Rebuild(RebuildRequest { shard: "shard_0".into(), node: "node3".into() });
    let (rebuilt, _) = end(rebuild);
    let (_, kept) = (0..150).map(|_| end(migrate("shard_1", "node1", "node4"))).last().unwrap();
    assert_eq!((kept.len(), kept[0]), (101, rebuilt));
}

#[test]
fn what_makes_no_sense_is_refused_and_changes_nothing() {
    let mut state = state();
    let before = state.clone();
    let refused = [
        split("nosuch", "x"),
        split("shard_0", "shard_1"),
        split("shard_0", "a/b"),
        split("shard_0", "merge"),
        migrate("shard_0", "node4", "node1"),
        migrate("shard_0", "node1", "node2"),
        migrate("shard_0", "node1", "nosuch"),
        migrate("nosuch", "node1", "node4"),
    ];
    for request in refused {
        let answer = begin(&mut state, request.clone());
        assert!(answer.is_err(), "{request:?}");
    }
    let into_itself = begin(&mut state, merge("shard_0", "shard_0"));
    assert!(matches!(into_itself, Err(MetaError::Invalid { .. })));
    assert_eq!(state, before);
}

#[test]
fn a_request_that_is_repeated_begins_one_operation() {
    let mut state = state();
    let begin = Begin::new(split("shard_0", "s"), 5, &Origin::Operator);
    let first = tell(&mut state, Change::Begin(begin.clone())).unwrap().begun();
    assert_eq!(tell(&mut state, Change::Begin(begin)).unwrap().begun(), first);
    assert_eq!(state.operations.len(), 1);
}

#[test]
fn a_new_shard_takes_free_slots_or_half_of_the_largest() {
    let mut state = state();
    assert!(begin(&mut state, create("new", &[])).is_err(), "the caller has to name nodes");
    let id = begin(&mut state, create("new", &["node4"])).unwrap();
    let kind = &state.operations[&id].kind;
    assert_eq!((kind.step_name(), kind.group()), ("split", Some(GroupId(1))));
    assert_eq!(kind.child(), Some(GroupId(3)));
    assert_eq!(fields!(Create, kind).slots, [range(4, 8)]);
    tell(&mut state, end(2)).unwrap();
    let id = begin(&mut state, create("other", &["node4"])).unwrap();
    let kind = &state.operations[&id].kind;
    assert_eq!((kind.step_name(), kind.child()), ("found", Some(GroupId(4))));
    assert_eq!(fields!(Create, kind).slots, [range(8, 16)]);
}

#[test]
fn what_the_balancer_split_is_known_until_it_is_no_more() {
    let mut state = state();
    let mut begin = |shard: &str, new_shard: &str, origin: Origin| {
        let begin = Begin::new(split(shard, new_shard), 0, &origin);
        let id = tell(&mut state, Change::Begin(begin)).unwrap().begun();
        state.operations.get_mut(&id).unwrap().outcome = Outcome::Done;
    };
    begin("shard_0", "own", Origin::Operator);
    begin("shard_0", "large", Origin::Balancer("it has 5 bytes".into()));
    begin("shard_1", "busy", Origin::Balancer("it answers many operations".into()));
    let known = |state: &MetaState| -> Vec<(u64, u64)> {
        state.split_off.iter().map(|(child, of)| (child.0, of.0)).collect()
    };
    assert_eq!(known(&state), [(4, 1), (5, 2)]);
    assert_eq!(MetaState::decode(&state.encode()).as_ref(), Ok(&state));
    // A split's parent may be merged into another shard.
    let absorbed = vec![GroupId(2)];
    observe(&mut state, &[ShardDescriptor { absorbed, ..record(1, 5, &[(0, 16)]) }]);
    assert_eq!(known(&state), [(4, 1), (5, 1)]);
    tell(&mut state, end(4)).unwrap();
    assert_eq!(known(&state), [(5, 1)]);
    tell(&mut state, end(1)).unwrap();
    assert_eq!(known(&state), []);
}

#[test]
fn a_group_that_ended_stays_so_however_many_ended_before_it() {
    let mut state = state();
    state.next_group = GroupId(20_000);
    for group in 100..11_000 {
        tell(&mut state, end(group)).unwrap();
    }
    tell(&mut state, end(1)).unwrap();
    // Its leader has not heard of it.
    observe(&mut state, &[record(1, 9, &[(0, 8)])]);
    assert!(!state.shards.contains_key(&GroupId(1)));
    assert_eq!(state.unowned(), [range(0, 8)]);
}

#[test]
fn a_child_is_taken_note_of_though_its_split_was_given_up() {
    let mut state = state();
    let id = begin(&mut state, split("shard_0", "shard_9")).unwrap();
    let child = state.operations[&id].kind.child().unwrap();
    undo(&mut state, id);
    // The entry was on its way in the parent's log.
    assert!(!state.has_ended(child));
    observe(&mut state, &[record(1, 2, &[(0, 4)]), record(3, 2, &[(4, 8)])]);
    assert_eq!(state.shards[&child].slots, [range(4, 8)]);
    tell(&mut state, end(child.0)).unwrap();
    observe(&mut state, &[record(3, 9, &[(4, 8)])]);
    assert!(state.has_ended(child));
    // A group id that is not assigned yet has not ended.
    assert!(!state.has_ended(state.next_group));
}

#[test]
fn a_shard_whose_creation_is_undone_ends_wherever_it_is() {
    let mut state = state();
    tell(&mut state, end(2)).unwrap();
    let create = create("new", &["node4"]);
    let id = begin(&mut state, create.clone()).unwrap();
    undo(&mut state, id);
    observe(&mut state, &[record(3, 2, &[(8, 16)])]);
    assert!(state.has_ended(GroupId(3)) && !state.shards.contains_key(&GroupId(3)));
    // One that is open may have taken writes.
    let id = begin(&mut state, create).unwrap();
    observe(&mut state, &[record(4, 2, &[(8, 16)])]);
    let mut operation = state.operations[&id].clone();
    operation.outcome = Outcome::RolledBack;
    let undone = tell(&mut state, Change::Step(Step::to(&operation)));
    assert!(matches!(undone, Err(MetaError::Conflict(_))), "{undone:?}");
    assert!(state.shards.contains_key(&GroupId(4)));
}

#[test]
fn a_new_shard_is_opened_by_its_leader_only_once_nobody_else_is_at_it() {
    let mut state = state();
    tell(&mut state, end(2)).unwrap();
    let create = create("new", &["node4"]);
    let id = begin(&mut state, create).unwrap();
    let record = first_record(&state, id);
    assert!(!state.is_left_closed(&record), "it may yet be undone");
    observe(&mut state, std::slice::from_ref(&record));
    assert!(!state.is_left_closed(&record));
    let mut operation = state.operations[&id].clone();
    fields!(Create, &mut operation.kind).step = CreateStep::Move;
    tell(&mut state, Change::Step(Step::to(&operation))).unwrap();
    undo(&mut state, id);
    assert!(state.is_left_closed(&record));
    let delete = delete("new");
    begin(&mut state, delete).unwrap();
    assert!(state.is_left_closed(&record), "the deletion waits for it to open");
    assert!(!state.is_left_closed(&ShardDescriptor { phase: Phase::Serving, ..record }));
}

fn undo(state: &mut MetaState, id: OperationId) {
    let mut operation = state.operations[&id].clone();
    operation.outcome = Outcome::RolledBack;
    tell(state, Change::Step(Step::to(&operation))).unwrap();
}

#[test]
fn what_comes_to_own_the_slots_of_a_deleted_shard_goes_on_from_its_last_index() {
    let mut state = state();
    for (group, last_index) in [(1, 900), (2, 40)] {
        tell(&mut state, Change::EndShard(EndShard { group, last_index, deletion: None })).unwrap();
    }
    assert_eq!(state.last_index, 900);
    assert_eq!(MetaState::decode(&state.encode()), Ok(state));
}

#[test]
fn records_with_slots_that_the_cluster_does_not_have_are_not_taken_note_of() {
    let mut state = state();
    let before = state.clone();
    observe(&mut state, &[record(1, 9, &[(0, 17)])]);
    assert_eq!(state, before);
}

#[test]
fn shards_whose_commands_have_different_limits_are_not_merged() {
    let mut state = state();
    let allowance = Allowance { fuel: 7, ..Allowance::default() };
    observe(&mut state, &[ShardDescriptor { allowance, ..record(2, 2, &[(8, 16)]) }]);
    let merge = merge("shard_0", "shard_1");
    let refused = begin(&mut state, merge.clone());
    let Err(MetaError::Conflict(reason)) = refused else { panic!("it began") };
    assert!(reason.contains("limits"), "{reason}");
    // `fresh_instances` does not count as a limit.
    let allowance = Allowance { fresh_instances: true, ..Allowance::default() };
    observe(&mut state, &[ShardDescriptor { allowance, ..record(2, 3, &[(8, 16)]) }]);
    begin(&mut state, merge).unwrap();
}

#[test]
fn a_merge_is_over_once_its_operation_is_and_later_attempts_have_higher_numbers() {
    let mut state = state();
    let merge = merge("shard_0", "shard_1");
    let id = begin(&mut state, merge).unwrap();
    let mut operation = state.operations[&id].clone();
    let first = operation.merge();
    assert!(!state.is_over(first));
    fields!(Merge, &mut operation.kind).attempt += 1;
    let second = operation.merge();
    fields!(Merge, &mut operation.kind).sources.clear();
    fields!(Merge, &mut operation.kind).attempt = 0;
    assert!(first < second && second < operation.merge());
    undo(&mut state, id);
    assert!(state.is_over(second));
    // The merge of an operation that this node has not seen yet is not over.
    assert!(!state.is_over(MergeId::new(OperationId(id.0 + 1), 0, 0)));
}

#[test]
fn a_late_child_of_a_deleted_shard_takes_no_slots_from_its_successor() {
    let mut state = state();
    observe(&mut state, &[record(1, 50, &[(0, 8)])]);
    let id = begin(&mut state, split("shard_0", "shard_9")).unwrap();
    undo(&mut state, id);
    tell(&mut state, end(1)).unwrap();
    let id = begin(&mut state, create("new", &["node4"])).unwrap();
    let new = first_record(&state, id);
    observe(&mut state, &[new, record(3, 51, &[(4, 8)])]);
    assert_eq!(state.shard_named("new").unwrap().slots, [range(0, 8)]);
}

#[test]
fn a_deletion_that_was_cancelled_ends_no_shard_without_a_leader() {
    let mut state = state();
    let delete = delete("shard_0");
    let id = begin(&mut state, delete).unwrap();
    tell(&mut state, Change::Cancel(id.0)).unwrap();
    let late = EndShard { group: 1, last_index: 0, deletion: Some(id.0) };
    assert!(tell(&mut state, Change::EndShard(late)).is_err());
    assert!(!state.has_ended(GroupId(1)));
}

#[test]
fn a_replica_that_moves_counts_once_and_at_its_new_node() {
    let mut state = state();
    begin(&mut state, migrate("shard_0", "node1", "node4")).unwrap();
    let loads = |state: &MetaState| ["node1", "node2", "node4"].map(|node| state.replicas_on(node));
    assert_eq!(loads(&state), [1, 2, 1]);
    let mut moving = record(1, 2, &[(0, 8)]);
    moving.membership.learners.insert(ReplicaId(4), node_number("node4"));
    moving.nodes.insert(node_number("node4"), "node4".into());
    observe(&mut state, &[moving]);
    assert_eq!(loads(&state), [1, 2, 1]);
}

#[test]
fn a_step_of_another_kind_of_operation_is_refused() {
    let mut state = state();
    let id = begin(&mut state, split("shard_0", "shard_9")).unwrap();
    let other = begin(&mut state, delete("shard_1")).unwrap();
    let before = state.clone();
    let of_deletion = Step::to(&Operation { id, ..state.operations[&other].clone() });
    let mut mixed = Step::to(&state.operations[&id]);
    mixed.operation.step = of_deletion.operation.step;
    for step in [of_deletion, mixed] {
        let refused = tell(&mut state, Change::Step(step));
        assert!(matches!(refused, Err(MetaError::Invalid { .. })), "{refused:?}");
    }
    assert_eq!(state, before);
}
