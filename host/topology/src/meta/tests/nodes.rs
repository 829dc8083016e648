//! Nodes that come back with another address or folder.

use super::*;

#[test]
fn a_node_that_comes_with_another_folder_has_lost_what_it_had() {
    let mut state = state();
    let node = |address: &str, folder| {
        let (node, address) = ("node1".to_owned(), address.to_owned());
        Change::PutNode(PutNode { node, address, folder, ..PutNode::default() })
    };
    tell(&mut state, node("127.0.0.1:9", 1)).unwrap();
    assert_eq!(state.nodes["node1"].fresh_from, GroupId(0));
    let noted = tell(&mut state, node("127.0.0.1:9", 11)).unwrap().folder_noted();
    assert_eq!(noted, FolderNoted { fresh_from: 3, since: state.version });
    assert_eq!(state.nodes["node1"].fresh_from, GroupId(3));
    // Asked again, after more groups were made.
    state.next_group = GroupId(7);
    assert_eq!(tell(&mut state, node("127.0.0.1:9", 11)).unwrap().fresh_from, 3);
    assert!(tell(&mut state, node("127.0.0.1:2", 11)).is_err(), "another node's address");
    assert!(tell(&mut state, Change::DropNode("node1".into())).is_err(), "it has replicas");
    tell(&mut state, Change::DropNode("node4".into())).unwrap();
}

#[test]
fn two_running_nodes_can_swap_their_addresses() {
    let mut state = state();
    for (node, folder, address) in [("node1", 1, "127.0.0.1:2"), ("node2", 2, "127.0.0.1:1")] {
        let put =
            PutNode { node: node.into(), address: address.into(), folder, ..PutNode::default() };
        tell(&mut state, Change::PutNode(PutNode { was_known: true, moved: true, ..put })).unwrap();
        assert_eq!(state.nodes[node].address, address);
    }
}

#[test]
fn a_node_that_took_the_address_of_a_dead_one_comes_back_there_with_a_new_folder() {
    let mut state = state();
    let put = |node: &str, folder, moved| {
        let (node, address) = (node.into(), "127.0.0.1:2".into());
        Change::PutNode(PutNode { node, address, folder, moved, ..PutNode::default() })
    };
    tell(&mut state, put("node1", 1, true)).unwrap();
    tell(&mut state, put("node1", 9, false)).unwrap();
    assert_eq!(state.nodes["node1"].folder, Some(FolderId(9)));
    assert!(tell(&mut state, put("node3", 8, false)).is_err());
}

#[test]
fn a_folder_that_was_replaced_or_removed_does_not_come_back_by_itself() {
    let mut state = state();
    let put = |node: &str, folder| PutNode {
        node: node.into(),
        address: format!("127.0.0.1:{node}"),
        folder,
        ..PutNode::default()
    };
    tell(&mut state, Change::PutNode(put("node4", 11))).unwrap();
    let before = state.clone();
    let late = PutNode { was_known: true, ..put("node4", 4) };
    assert!(matches!(tell(&mut state, Change::PutNode(late)), Err(MetaError::Conflict(_))));
    let removed = tell(&mut state, Change::PutNode(put("node5", 5)));
    assert!(matches!(removed, Err(MetaError::NotFound { .. })), "{removed:?}");
    assert_eq!(state, before);
    let joins = PutNode { joins: true, ..put("node5", 5) };
    tell(&mut state, Change::PutNode(joins)).unwrap();
}
