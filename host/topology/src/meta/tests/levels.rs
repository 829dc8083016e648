//! The feature level.

use bytes::Bytes;
use prost::Message;

use super::*;

/// The raise to a level, with the folders of the first nodes.
fn raise(level: u32, nodes: u64) -> Change {
    let folders = (1..=nodes).map(|n| (format!("node{n}"), n)).collect();
    Change::RaiseLevel(RaiseLevel { level, folders })
}

fn join(node: u64, folder: u64, newest_level: u32) -> Change {
    let (node, address) = (format!("node{node}"), format!("127.0.0.1:{node}"));
    let put = PutNode { node, address, folder, joins: true, newest_level, ..PutNode::default() };
    Change::PutNode(put)
}

#[test]
fn the_level_rises_once_by_one_step_and_never_falls() {
    let mut state = state();
    assert!(tell(&mut state, raise(3, 4)).is_err());
    assert_eq!(tell(&mut state, raise(2, 4)).unwrap().version, 2);
    for again in [raise(2, 4), raise(2, 0), raise(1, 4)] {
        assert_eq!(tell(&mut state, again).unwrap().version, 2);
        assert_eq!(state.level, FeatureLevel::TRUST);
    }
}

#[test]
fn a_node_that_joined_or_got_another_folder_since_the_preparation_stops_the_raise() {
    for meanwhile in [join(5, 5, 0), join(5, 0, 0), join(4, 44, 2)] {
        let mut state = state();
        tell(&mut state, meanwhile).unwrap();
        let before = state.clone();
        assert!(tell(&mut state, raise(2, 4)).is_err());
        assert_eq!(state, before);
    }
}

#[test]
fn a_refused_raise_gets_the_reply_of_a_release_that_does_not_know_it() {
    // Field 1000, which no release has.
    let unknown = state().apply(&Bytes::from_static(&[0xc0, 0x3e, 1]), 7).encode_to_vec();
    assert_eq!(unknown, b"\x10\x01\x20\x02\x32\x26this version does not know the command");
    for refused in [raise(2, 3), raise(1, 4), raise(3, 4)] {
        assert_eq!(state().apply(&refused.to_bytes(), 7).encode_to_vec(), unknown);
    }
}

#[test]
fn a_node_of_the_older_release_joins_only_before_the_raise() {
    assert_eq!(tell(&mut state(), join(5, 5, 0)).unwrap().level, 0);
    let mut state = state();
    tell(&mut state, raise(2, 4)).unwrap();
    for old in [join(5, 5, 0), join(4, 44, 0)] {
        let refusal = tell(&mut state, old).unwrap_err().to_string();
        assert!(refusal.contains("supports feature level 1 at most"), "{refusal}");
    }
    tell(&mut state, join(5, 0, 0)).expect("an operator may register any node");
    assert_eq!(tell(&mut state, join(5, 5, 2)).unwrap().level, 2);
}

#[test]
fn the_level_is_in_snapshots_rows_and_deltas() {
    let (before, mut raised) = (state(), state());
    tell(&mut raised, raise(2, 4)).unwrap();
    let rows: Vec<u8> = raised.rows().into_values().flatten().collect();
    assert_eq!(MetaState::decode(&raised.encode()).as_ref(), Ok(&raised));
    assert_eq!(MetaState::decode(&rows).as_ref(), Ok(&raised));
    assert_eq!(before.with_delta(&raised.delta_since(&before)), Ok(raised));
}
