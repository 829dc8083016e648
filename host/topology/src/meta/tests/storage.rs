//! The stored forms of the state and of operations.

use super::*;

#[test]
fn the_state_survives_storage() {
    let mut state = state();
    begin(&mut state, split("shard_0", "shard_9")).unwrap();
    tell(&mut state, end(2)).unwrap();
    assert_eq!(MetaState::decode(&state.encode()), Ok(state));
}

#[test]
fn each_kind_of_operation_and_each_origin_survives_storage() {
    let (shard, node) = (|| "shard_0".to_owned(), || "node1".to_owned());
    let requests = [
        create("new", &["node4"]),
        split("shard_0", "new"),
        migrate("shard_0", "node1", "node4"),
        Request::Move(MoveRequest::new(shard(), Movement::Add { to: "node4".into() })),
        Request::Move(MoveRequest::new(shard(), Movement::Remove { from: node() })),
        merge("shard_0", "shard_1"),
        Request::Delete(DeleteRequest { shard: shard(), force: true }),
        Request::RemoveNode(RemoveNodeRequest { node: node(), replicas: None }),
        Request::AddPlugin(AddPlugin { plugin: "p".into(), version: "1.0.0".into() }),
        Request::Rebuild(RebuildRequest { shard: shard(), node: node() }),
        rebuild("shard_0", "node1"),
    ];
    let origins = [
        Origin::Operator,
        Origin::Balancer("a".into()),
        Origin::Guard { reason: "b".into(), differed_at: None },
        Origin::Guard { reason: "c".into(), differed_at: Some(Index(64)) },
        Origin::Removal(node()),
    ];
    for (request, origin) in requests.into_iter().zip(origins.iter().cycle()) {
        let mut state = state();
        let id = begin_activation(&mut state, "shard_1");
        let activate = fields!(Activate, &mut state.operations.get_mut(&id).unwrap().kind);
        let switch = Switch { index: Some(5), ..Switch::of(&record(2, 1, &[(8, 16)]), [7; 32]) };
        activate.switched.insert(GroupId(2), switch);
        activate.terms.canary = Some(Canary { shard: "shard_1".into(), watch_ms: 3 });
        activate.step = ActivateStep::Watch { until_ms: 9 };
        let begin = Change::Begin(Begin::new(request.clone(), 0, origin));
        let id = tell(&mut state, begin).unwrap().begun();
        let operation = &state.operations[&id];
        assert_eq!((operation.kind.request(), &operation.origin), (request, origin));
        assert_eq!(MetaState::decode(&state.encode()), Ok(state));
    }
}

#[test]
fn an_unknown_origin_is_refused() {
    let mut state = state();
    let mut begin = Begin::new(delete("shard_1"), 0, &Origin::Operator);
    begin.origin.party = 4;
    let refused = tell(&mut state, Change::Begin(begin));
    assert!(matches!(refused, Err(MetaError::Invalid { .. })), "{refused:?}");
}
