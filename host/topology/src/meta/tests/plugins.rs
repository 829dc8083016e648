//! Plugins, their limits and their activations.

use super::*;

#[test]
fn what_a_node_said_of_a_plugin_counts_as_long_as_it_is_a_member() {
    let mut state = state();
    let plugin = bytes::Bytes::from(vec![7; 32]);
    let description = PluginDescription {
        plugin: plugin.clone(),
        name: "p".into(),
        version: "1.0.0".into(),
        ..PluginDescription::default()
    };
    let put = Change::PutPlugin(PutPlugin { description, node: "node1".into(), folder: 1 });
    let refuse = |node: &str| {
        let (plugin, node) = (plugin.clone(), node.to_owned());
        Change::HavePlugin(HavePlugin { plugin, node, folder: 4, refusal: "too large".into() })
    };
    tell(&mut state, put.clone()).unwrap();
    tell(&mut state, refuse("node4")).unwrap();
    tell(&mut state, Change::DropNode("node4".into())).unwrap();
    assert!(state.plugins[&[7; 32]].refusals.is_empty());
    tell(&mut state, refuse("node2")).unwrap();
    // A new upload clears the refusals.
    tell(&mut state, put).unwrap();
    assert!(state.plugins[&[7; 32]].refusals.is_empty());
}

#[test]
fn limits_that_a_node_can_not_afford_are_refused_by_name() {
    let mut state = state();
    let activate = |fuel, memory_bytes| {
        Request::ActivatePlugin(Activation { fuel, memory_bytes, ..Activation::default() })
    };
    for (request, name) in
        [(activate(u64::MAX, 0), "fuel"), (activate(0, u64::MAX), "memory_bytes")]
    {
        let refused = begin(&mut state, request);
        assert!(matches!(&refused, Err(MetaError::Invalid { field, .. }) if *field == name));
    }
    // These limits are valid, so the request fails only on the unknown plugin.
    let unknown = begin(&mut state, activate(4_000_000_000, 1 << 30));
    assert!(matches!(unknown, Err(MetaError::NotFound { .. })), "{unknown:?}");
}

#[test]
fn a_plugin_that_an_undo_would_restore_as_the_target_of_a_rollback_is_not_dropped() {
    let mut state = state();
    let id = begin_activation(&mut state, "shard_0");
    let shard = ShardDescriptor { previous: Some([8; 32]), ..record(1, 1, &[(0, 8)]) };
    let activate = fields!(Activate, &mut state.operations.get_mut(&id).unwrap().kind);
    activate.switched.insert(GroupId(1), Switch::of(&shard, [7; 32]));
    let dropped = tell(&mut state, Change::DropPlugin(vec![8; 32].into()));
    assert!(matches!(dropped, Err(MetaError::Conflict(_))), "{dropped:?}");
}

#[test]
fn an_activation_is_about_the_shards_split_off_those_it_names() {
    let mut state = state();
    let id = begin_activation(&mut state, "shard_0");
    begin(&mut state, split("shard_0", "shard_2")).unwrap();
    observe(&mut state, &[record(1, 2, &[(0, 4)]), record(3, 2, &[(4, 8)])]);
    let meant = state.shards_to_switch(fields!(Activate, &state.operations[&id].kind));
    assert_eq!(meant.map(|shard| shard.group.0).collect::<Vec<_>>(), [1, 3]);
}

#[test]
fn an_activation_gives_up_the_slots_of_a_shard_that_was_deleted() {
    let mut state = state();
    let activation = begin_activation(&mut state, "shard_1");
    tell(&mut state, end(2)).unwrap();
    let create = create("new", &["node1"]);
    let id = begin(&mut state, create).unwrap();
    assert_eq!(fields!(Create, &state.operations[&id].kind).slots, [range(8, 16)]);
    assert_eq!(fields!(Activate, &state.operations[&activation].kind).slots, []);
}
