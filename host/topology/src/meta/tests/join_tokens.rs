//! Join tokens.

use super::*;
use crate::meta::node::MAX_REMOVED_NODES;

fn state() -> MetaState {
    MetaState { level: FeatureLevel::TRUST, ..super::state() }
}

fn issue(node: &str, hash: &'static str) -> Change {
    Change::PutJoinToken(PutJoinToken { node: node.into(), hash: hash.into(), valid_for_ms: 100 })
}

fn join(node: &str, hash: &'static str, folder: u64, port: u16) -> Change {
    let (node, address) = (node.to_owned(), format!("127.0.0.1:{port}"));
    let put = PutNode { node, address, folder, joins: true, newest_level: 2, ..PutNode::default() };
    Change::SpendJoinToken(SpendJoinToken { put, hash: hash.into() })
}

/// The message of a command that is refused at a time, and changes nothing.
#[track_caller]
fn refusal(state: &mut MetaState, change: Change, now_ms: u64) -> String {
    let before = state.clone();
    let error = state.apply(&change.to_bytes(), now_ms).checked().unwrap_err();
    assert_eq!(*state, before);
    error.to_string()
}

#[test]
fn a_token_admits_one_join_and_its_repetitions() {
    let mut state = state();
    tell(&mut state, issue("node5", "a")).unwrap();
    assert!(refusal(&mut state, join("node5", "b", 5, 5), 7).contains("not known"));
    assert!(refusal(&mut state, join("node6", "a", 5, 5), 7).contains("not known"));
    assert!(refusal(&mut state, join("node5", "a", 5, 1), 7).contains("has the address"));
    let noted = tell(&mut state, join("node5", "a", 5, 5)).unwrap().folder_noted();
    assert_eq!(noted, FolderNoted { fresh_from: 3, since: state.version });
    assert_eq!(tell(&mut state, join("node5", "a", 5, 5)).unwrap().folder_noted(), noted);
    tell(&mut state, issue("node5", "a")).unwrap();
    assert!(refusal(&mut state, join("node5", "a", 6, 5), 7).contains("already used"));
    assert!(refusal(&mut state, join("node5", "a", 5, 6), 7).contains("already used"));
    tell(&mut state, Change::DropNode("node5".into())).unwrap();
    assert!(refusal(&mut state, join("node5", "a", 5, 5), 7).contains("already used"));
}

#[test]
fn a_token_ends_when_it_is_replaced_or_expires() {
    let mut state = state();
    tell(&mut state, issue("node5", "a")).unwrap();
    tell(&mut state, issue("node5", "b")).unwrap();
    assert!(refusal(&mut state, join("node5", "a", 5, 5), 7).contains("not known"));
    assert!(refusal(&mut state, join("node5", "b", 5, 5), 107).contains("node5 has expired"));
    state.apply(&Change::Balancer(true).to_bytes(), 106);
    assert_eq!(state.join_tokens.len(), 1);
    state.apply(&Change::Balancer(false).to_bytes(), 107);
    assert!(state.join_tokens.is_empty());
}

#[test]
fn tokens_are_bounded_in_number_and_require_level_2() {
    let mut state = state();
    for number in 0..MAX_JOIN_TOKENS {
        tell(&mut state, issue(&format!("n{number}"), "a")).unwrap();
    }
    assert!(refusal(&mut state, issue("more", "a"), 7).contains("keeps no more"));
    tell(&mut state, issue("n0", "b")).unwrap();
    state.apply(&issue("more", "a").to_bytes(), 107).checked().unwrap();
    assert_eq!(state.join_tokens.len(), 1);
    for change in [issue("node5", "a"), join("node5", "a", 5, 5)] {
        assert!(refusal(&mut super::state(), change, 7).contains("feature level 2"));
    }
}

#[test]
fn tokens_survive_rows_snapshots_and_deltas() {
    let mut state = state();
    for (change, now_ms) in
        [(issue("node5", "a"), 0), (join("node5", "a", 5, 5), 1), (issue("node6", "b"), 100)]
    {
        let before = state.clone();
        state.apply(&change.to_bytes(), now_ms).checked().unwrap();
        assert_eq!(before.with_delta(&state.delta_since(&before)).unwrap(), state);
        assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);
        let rows: Vec<u8> = state.rows().into_values().flatten().collect();
        assert_eq!(MetaState::decode(&rows).unwrap(), state);
    }
}

fn join_by_certificate(node: &str) -> Change {
    let Change::SpendJoinToken(spend) = join(node, "", 5, 5) else { unreachable!() };
    Change::PutNode(PutNode { by_certificate: true, ..spend.put })
}

fn join_and_leave(state: &mut MetaState, node: &str) {
    tell(state, join_by_certificate(node)).unwrap();
    tell(state, Change::DropNode(node.into())).unwrap();
}

#[test]
fn a_removed_id_needs_a_token_beside_its_certificate() {
    let mut state = state();
    let first = state.clone();
    join_and_leave(&mut state, "node5");
    assert!(refusal(&mut state, join_by_certificate("node5"), 7).contains("node5 was removed"));
    assert_eq!(MetaState::decode(&state.encode()).unwrap(), state);
    assert_eq!(first.with_delta(&state.delta_since(&first)).unwrap(), state);
    let removed = state.clone();
    tell(&mut state, issue("node5", "a")).unwrap();
    tell(&mut state, join("node5", "a", 5, 5)).unwrap();
    assert!(state.removed_nodes.is_empty());
    assert_eq!(removed.with_delta(&state.delta_since(&removed)).unwrap(), state);
    tell(&mut state, join_by_certificate("node5")).unwrap();
}

#[test]
fn a_removed_id_that_an_operator_adds_again_needs_only_its_certificate() {
    let mut state = state();
    join_and_leave(&mut state, "node5");
    let (node, address) = ("node5".to_owned(), "127.0.0.1:5".to_owned());
    let added = PutNode { node, address, joins: true, ..PutNode::default() };
    tell(&mut state, Change::PutNode(added)).unwrap();
    assert!(state.removed_nodes.is_empty());
    tell(&mut state, join_by_certificate("node5")).unwrap();
}

#[test]
fn removed_ids_are_bounded_in_number_and_recorded_only_from_level_2() {
    let mut state = state();
    (0..=MAX_REMOVED_NODES).for_each(|number| join_and_leave(&mut state, &format!("n{number}")));
    assert_eq!(state.removed_nodes.len(), MAX_REMOVED_NODES);
    assert!(!state.removed_nodes.contains_key("n0") && state.removed_nodes.contains_key("n1"));
    let mut earlier = super::state();
    join_and_leave(&mut earlier, "node5");
    assert!(earlier.removed_nodes.is_empty());
}
