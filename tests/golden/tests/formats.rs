//! Golden bytes of what nodes store and send, in `formats/`. What is on disks already has to be read
//! for ever, and nodes of different versions may meet.
//!
//! With `UPDATE_GOLDENFILES=1` the test writes them anew, new samples included. Bytes that were there
//! before change only together with the format's number, in `raft-kv-formats`.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{collections::BTreeMap, env, fs, path::Path};

use bytes::Bytes;
use prost::Message;
use raft_kv_formats::{
    PROTOCOL, STORED_FORMAT,
    peer::{
        ChangeOrder, CommandOutcome, ForwardRequest, ForwardResponse, Hello, LogMark, Order,
        OrderRequest, PeerFrame, Remembered, command_outcome::Outcome, order::Kind,
    },
    stored::{SnapshotData, SnapshotFile},
};
use raft_kv_topology::{
    Allowance, ApplyState, Frozen, MergeId, Phase, ShardChange, ShardRecord, Slot, SlotRange,
    meta::{Begin, Change, MetaState, NodeEntry, Operation, PluginDescription, PluginEntry, Task},
    node_number,
};
use raft_lite::{
    Command, EntryKind, GroupId, Index, LogPosition, Membership, MembershipChange, NewReplica,
    Payload, ReplicaId, Term,
};

type Samples = BTreeMap<&'static str, Vec<u8>>;

/// Compares samples with what is on file under a number.
#[track_caller]
fn check(name: &str, number: u32, samples: &Samples) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("formats").join(name);
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let line = |(name, bytes): (&&str, &Vec<u8>)| format!("{name} {}\n", hex(bytes));
    let now = format!("format {number}\n{}", samples.iter().map(line).collect::<String>());
    let before = fs::read_to_string(&path).unwrap_or_default();
    if before.lines().next() == now.lines().next() {
        let changed = before.lines().find(|line| !now.lines().any(|now| now == *line));
        assert_eq!(changed, None, "these bytes changed: that takes a new number of the format");
    }
    if env::var("UPDATE_GOLDENFILES").is_ok_and(|update| update == "1") {
        fs::write(&path, now).unwrap();
    } else {
        assert_eq!(before, now, "run it with UPDATE_GOLDENFILES=1, and look at what changed");
    }
}

fn slots(start: u32, end: u32) -> Vec<SlotRange> {
    vec![SlotRange { start: Slot(start), end: Slot(end) }]
}

fn frozen() -> Frozen {
    let (index, time_ms, state_hash) = (Index(7), 8, u64::MAX);
    Frozen { merge: MergeId(5), target: GroupId(6), epoch: 3, index, time_ms, state_hash }
}

fn allowance() -> Allowance {
    Allowance { fuel: 12, memory_bytes: 13, fresh_instances: true }
}

fn record() -> ShardRecord {
    let [voter, outgoing, learner] = ["node1", "node2", "node3"].map(node_number);
    let names = ["node1", "node2", "node3"].map(|id| (node_number(id), id.to_owned()));
    ShardRecord {
        group: GroupId(7),
        replica: ReplicaId(8),
        name: "shard_0".to_owned(),
        epoch: 3,
        slots: slots(0, 64),
        membership: Membership {
            voters: [(ReplicaId(8), voter)].into(),
            outgoing: [(ReplicaId(7), outgoing)].into(),
            learners: [(ReplicaId(9), learner)].into(),
            next_replica: ReplicaId(10),
        },
        nodes: names.into(),
        plugin: [9; 32],
        allowance: allowance(),
        previous: Some([14; 32]),
        previous_allowance: Allowance::default(),
        activated_at: 15,
        phase: Phase::Frozen(frozen()),
        last_merge: MergeId(17),
        last_group: GroupId(18),
        index_base: 11,
        absorbed: vec![GroupId(3)],
        rebuilt_from: Some(GroupId(2)),
        session_ahead_ms: 16,
        timed_since: 2,
        started: true,
        applied_by_snapshot: true,
    }
}

fn changes() -> [(&'static str, ShardChange); 9] {
    let (merge, source, frozen_at) = (MergeId(7), GroupId(2), Index(300));
    let nodes = || ["node1", "node2"].map(str::to_owned).into();
    let (name, plugin, allowance) = ("b".to_owned(), [9; 32], allowance());
    [
        ("change: split", ShardChange::Split { child: source, name, slots: slots(5, 10) }),
        ("change: prepare", ShardChange::Prepare { merge, nodes: nodes() }),
        ("change: freeze", ShardChange::Freeze { merge, target: GroupId(1), nodes: nodes() }),
        ("change: absorb", ShardChange::Absorb { merge, source, frozen_at }),
        ("change: cancel", ShardChange::Cancel { merge, source }),
        ("change: unfreeze", ShardChange::Unfreeze { merge }),
        ("change: retire", ShardChange::Retire { force: true }),
        ("change: activate", ShardChange::Activate { plugin, allowance, force: true }),
        ("change: set time", ShardChange::SetTime { time_ms: 16 }),
    ]
}

fn task() -> Task {
    Task { kind: 2, shard: "a".to_owned(), new_shard: "b".to_owned(), ..Task::default() }
}

fn meta() -> MetaState {
    let node = NodeEntry { address: "host:1".to_owned(), folder: 2, draining: true, fresh_from: 3 };
    let description = PluginDescription {
        plugin: Bytes::from_static(&[9; 32]),
        name: "kv".to_owned(),
        version: "1.0.0".to_owned(),
        ..PluginDescription::default()
    };
    let plugin = PluginEntry::held_by(description, [("node1".to_owned(), 4)].into());
    let operation = Operation { id: 1, task: task(), group: 7, child: 8, ..Operation::default() };
    MetaState {
        version: 5,
        slots: 64,
        next_group: 9,
        next_operation: 2,
        balancer: false,
        nodes: [("node1".to_owned(), node)].into(),
        shards: [(GroupId(7), record())].into(),
        unborn: [GroupId(8)].into(),
        last_index: 10,
        operations: [(1, operation)].into(),
        plugins: [(plugin.id(), plugin)].into(),
        split_off: [(GroupId(8), GroupId(7))].into(),
    }
}

fn entry(kind: EntryKind) -> Payload {
    let command = Command {
        slot: 1,
        session: 2,
        sequence: 3,
        not_after_ms: 4,
        acked_below: 5,
        payload: Bytes::from_static(b"put"),
        fingerprint: 6,
    };
    let new = NewReplica { replica: 1, node: 2, context: Bytes::from_static(b"node2") };
    let membership = MembershipChange { add: vec![new], promote: vec![3], remove: vec![4] };
    let payload = Payload { kind: kind as i32, epoch: 6, time_ms: 7, ..Payload::default() };
    match kind {
        EntryKind::Commands => Payload { commands: vec![command], ..payload },
        EntryKind::Structural => Payload { structural: Bytes::from_static(b"change"), ..payload },
        EntryKind::Membership => Payload { membership: Some(membership), ..payload },
    }
}

#[test]
fn what_is_stored_stays_as_it_is() {
    let position = LogPosition { index: Index(1), term: Term(2) };
    let state = ApplyState { applied: position, time_ms: 3, state_hash: 4 };
    let file = SnapshotFile { name: "1.sst".to_owned(), bytes: 6 };
    let snapshot = SnapshotData {
        id: 5,
        files: vec![file],
        record: vec![7],
        state: vec![8],
        meta: Some(vec![9]),
    };
    let begin = Begin { task: task(), request_id: 6, reason: "user".to_owned() };
    let mut samples = Samples::from([
        ("record", record().encode()),
        ("apply state", state.encode().to_vec()),
        ("snapshot", snapshot.encode_to_vec()),
        ("meta", meta().encode()),
        ("meta: begin", Change::Begin(begin).to_bytes().to_vec()),
        ("entry: commands", entry(EntryKind::Commands).encode_entry()),
        ("entry: structural", entry(EntryKind::Structural).encode_entry()),
        ("entry: membership", entry(EntryKind::Membership).encode_entry()),
    ]);
    samples.extend(changes().map(|(name, change)| (name, change.encode().to_vec())));
    check("stored", STORED_FORMAT, &samples);
    // And it is read as it was meant.
    assert_eq!(ShardRecord::decode(&samples["record"]), Ok(record()));
    assert_eq!(ApplyState::decode(&samples["apply state"]), Some(state));
    assert_eq!(MetaState::decode(&samples["meta"]), Ok(meta()));
    for (name, change) in changes() {
        assert_eq!(ShardChange::decode(&samples[name]), Ok(change));
    }
}

#[test]
fn what_nodes_say_to_each_other_stays_as_it_is() {
    let log = Some(LogMark { log: 1, start: 2, write: 3 });
    let hello = Hello {
        protocol: 1,
        cluster_id: "c".to_owned(),
        from: "node1".to_owned(),
        to: "node2".to_owned(),
        election_timeout_ms: 1000,
        log,
        remembered: Some(Remembered { log, folder: 4, version: 5 }),
        since: 6,
    };
    let request = ForwardRequest {
        id: 1,
        group: 2,
        commands: vec![vec![3].into()],
        makes_room: true,
        timeout_ms: 4,
        output_bytes: 5,
    };
    let outcome = CommandOutcome { outcome: Some(Outcome::Rejected(1)) };
    let response = ForwardResponse { id: 1, outcomes: vec![outcome], error: None };
    let frame = PeerFrame {
        hello: Some(hello.clone()),
        written: 7,
        messages: vec![vec![8].into()],
        requests: vec![request],
        responses: vec![response],
    };
    let change = ChangeOrder { group: 1, epoch: 2, change: vec![3].into() };
    let order = Order { kind: Some(Kind::Change(change)) };
    let order = OrderRequest { hello: Some(hello), order: Some(order) };
    let samples =
        [("frame", frame.encode_to_vec()), ("order: change", order.encode_to_vec())].into();
    check("sent", PROTOCOL, &samples);
}
