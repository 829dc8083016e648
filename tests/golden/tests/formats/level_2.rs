//! The bytes that feature level 2 adds.

use bytes::Bytes;
use prost::Message;
use raft_kv_formats::{
    FeatureLevel,
    peer::{self, level_order::Action, order::Kind},
};
use raft_kv_golden::{Samples, check_sent, check_stored};
use raft_kv_topology::{
    BackupId, Phase, RestoreStep, RestoreTerms, ShardChange, ShardRecord, Slot,
    meta::{Change, JoinToken, MetaState, PutJoinToken, PutNode, RaiseLevel, SpendJoinToken},
};
use raft_lite::{Entry, EntryKind};

use super::{entry, record};

fn hash() -> Bytes {
    Bytes::from_static(&[9])
}

fn put_token() -> Change {
    Change::PutJoinToken(PutJoinToken { node: "node1".into(), hash: hash(), valid_for_ms: 3 })
}

fn meta_commands() -> [(&'static str, Change); 5] {
    let put = || PutNode { node: "node1".into(), newest_level: 2, ..PutNode::default() };
    let raise = RaiseLevel { level: 2, folders: [("node1".to_owned(), 3)].into() };
    let spend = SpendJoinToken { put: put(), hash: hash() };
    [
        ("meta: put node", Change::PutNode(put())),
        (
            "meta: put node by certificate",
            Change::PutNode(PutNode { by_certificate: true, ..put() }),
        ),
        ("meta: raise level", Change::RaiseLevel(raise)),
        ("meta: put join token", put_token()),
        ("meta: spend join token", Change::SpendJoinToken(spend)),
    ]
}

fn meta() -> MetaState {
    let token = JoinToken { hash: hash(), expires_ms: 2, is_spent: true, folder: 4 };
    let join_tokens = [("node2".to_owned(), token)].into();
    MetaState { version: 5, level: FeatureLevel::TRUST, join_tokens, ..MetaState::default() }
}

fn meta_with_removed_node() -> MetaState {
    let removed_nodes = [("node3".to_owned(), 4)].into();
    MetaState { version: 5, level: FeatureLevel::TRUST, removed_nodes, ..MetaState::default() }
}

/// Each row's key, then its value.
pub(super) fn rows_of(state: &MetaState) -> Vec<u8> {
    state.rows().into_iter().flat_map(|(key, row)| [key, row]).flatten().collect()
}

fn changes() -> [(&'static str, ShardChange); 4] {
    let terms = RestoreTerms {
        plugin: [9; 32],
        fresh_instances: true,
        shown_index: 3,
        time_ms: 4,
        generation: raft_kv_topology::Generation(0),
        is_paused: false,
    };
    [
        ("change: begin a restore", RestoreStep::Begin(terms)),
        ("change: seal a restore", RestoreStep::Seal),
        ("change: open a restore", RestoreStep::Open),
        ("change: abort a restore", RestoreStep::Abort),
    ]
    .map(|(name, step)| (name, ShardChange::Restore { backup: BackupId(7), step }))
}

fn records() -> [(&'static str, ShardRecord); 3] {
    let restoring = |is_sealed| Phase::Restoring { backup: BackupId(5), is_sealed };
    [
        ("record: restoring", restoring(false), None),
        ("record: sealed", restoring(true), None),
        ("record: sealed, with its backup", restoring(true), Some(BackupId(5))),
    ]
    .map(|(name, phase, restored_from)| {
        let mut record = record();
        (record.shard.phase, record.shard.lineage.restored_from) = (phase, restored_from);
        (name, record)
    })
}

#[test]
fn stored_bytes_stay_as_they_are() {
    let mut with_caller = entry(EntryKind::Commands);
    with_caller.commands[0].caller = Some(Bytes::from_static(b"u"));
    with_caller.commands[0].protocol = 1;
    let commands = vec![BackupId(7).rows_command(Slot(1), Bytes::from_static(b"rows"))];
    let mut samples = Samples::from([
        ("entry: caller", with_caller.encode()),
        ("entry: rows", Entry { commands, ..entry(EntryKind::Commands) }.encode()),
        ("meta", meta().encode()),
        ("meta with a removed node", meta_with_removed_node().encode()),
        ("rows of meta", rows_of(&meta())),
        ("rows of meta with a removed node", rows_of(&meta_with_removed_node())),
        // Meta's state hash covers its replies.
        ("reply of meta", meta().apply(&put_token().to_bytes(), 1).encode_to_vec()),
    ]);
    samples.extend(meta_commands().map(|(name, change)| (name, change.to_bytes().to_vec())));
    samples.extend(changes().map(|(name, change)| (name, change.encode().to_vec())));
    samples.extend(records().map(|(name, record)| (name, record.encode())));
    check_stored("stored_level_2", &samples);
    assert_eq!(MetaState::decode(&samples["meta"]), Ok(meta()));
    assert_eq!(
        MetaState::decode(&samples["meta with a removed node"]),
        Ok(meta_with_removed_node())
    );
    for (name, change) in changes() {
        assert_eq!(ShardChange::decode(&samples[name]), Ok(change));
    }
    for (name, record) in records() {
        assert_eq!(ShardRecord::decode(&samples[name]), Ok(record));
    }
}

#[test]
fn sent_bytes_stay_as_they_are() {
    let member = peer::Member { node_id: "node1".into(), folder: 3, ..Default::default() };
    let frame = peer::PeerFrame {
        hello: Some(peer::Hello { level: 2, newest_level: 3, ..Default::default() }),
        requests: vec![peer::ForwardRequest { traceparent: "a".into(), ..Default::default() }],
        folders: Some(peer::FolderList { version: 2, nodes: vec![member] }),
        ..Default::default()
    };
    let order = |kind| peer::Order { kind: Some(kind) }.encode_to_vec();
    let level = peer::LevelOrder { action: Action::PrepareDespiteHold.into(), level: 2 };
    let query = peer::QueryOrder { caller: Bytes::from_static(b"u"), ..Default::default() };
    let report = peer::LevelReport {
        newest_level: 3,
        prepared_level: 2,
        holds: true,
        settles_in_ms: 4,
        folder: 5,
    };
    let response = peer::OrderResponse { level: Some(report), ..Default::default() };
    let join = peer::JoinRequest { token: "a".into(), newest_level: 2, ..Default::default() };
    let joined = peer::JoinResponse { level: 2, ..Default::default() };
    let meet = peer::MeetRequest { newest_level: 2, ..Default::default() };
    let met = peer::MeetResponse { level: 2, ..Default::default() };
    let without_token = MetaState { version: 6, join_tokens: Default::default(), ..meta() };
    let samples = Samples::from([
        ("frame", frame.encode_to_vec()),
        ("join", join.encode_to_vec()),
        ("join's response", joined.encode_to_vec()),
        ("meet", meet.encode_to_vec()),
        ("meet's response", met.encode_to_vec()),
        ("meta: delta", without_token.delta_since(&meta())),
        ("meta: delta of a removed node", without_token.delta_since(&meta_with_removed_node())),
        ("order: level", order(Kind::Level(level))),
        ("order: query", order(Kind::Query(query))),
        ("order's response", response.encode_to_vec()),
    ]);
    check_sent("sent_level_2", &samples);
}
