//! Golden bytes of the storage and wire formats, in `formats/`. Existing data must stay readable,
//! and nodes of different versions must interoperate.
//!
//! `UPDATE_GOLDEN=1` rewrites the files and adds new samples. Existing bytes may change only
//! together with the format's number in `raft-kv-formats`.

#[path = "formats/level_2.rs"]
mod level_2;
#[path = "formats/level_3.rs"]
mod level_3;
#[path = "formats/level_4.rs"]
mod level_4;
#[path = "formats/level_5.rs"]
mod level_5;
#[path = "formats/replacement.rs"]
mod replacement;

use bytes::Bytes;
use prost::Message;
use raft_kv_formats::{
    peer::{
        self, ChangeOrder, CommandOutcome, ForwardRequest, ForwardResponse, Hello, LogMark, Order,
        OrderRequest, PeerFrame, Remembered, command_outcome::Outcome, order::Kind,
    },
    stored::{SnapshotData, SnapshotFile},
};
use raft_kv_golden::{Samples, check_sent, check_stored};
use raft_kv_topology::{
    Allowance, ApplyState, Frozen, MergeId, Phase, Previous, ReplicaState, ShardChange,
    ShardDescriptor, ShardRecord, Slot, SlotRange,
    meta::{
        Begin, Change, EndShard, FolderId, HavePlugin, MetaState, NodeEntry, Observe, Operation,
        OperationId, OperationKind, Origin, PluginDescription, PluginEntry, PutNode, PutPlugin,
        Split, Step, StoredOperation, StoredOrigin, StoredRequest, StoredSwitch,
    },
    node_number,
};
use raft_lite::{
    Command, Entry, EntryKind, Epoch, GroupId, Index, LogPosition, Membership, MembershipChange,
    NewReplica, ReplicaId, Term,
};

fn slots(start: u32, end: u32) -> Vec<SlotRange> {
    vec![SlotRange { start: Slot(start), end: Slot(end) }]
}

fn frozen() -> Frozen {
    let (index, time_ms, state_hash) = (Index(7), 8, u64::MAX);
    Frozen { merge: MergeId(5), target: GroupId(6), epoch: Epoch(3), index, time_ms, state_hash }
}

fn allowance() -> Allowance {
    Allowance { fuel: 12, memory_bytes: 13, fresh_instances: true }
}

fn record() -> ShardRecord {
    let [voter, outgoing, learner] = ["node1", "node2", "node3"].map(node_number);
    let names = ["node1", "node2", "node3"].map(|id| (node_number(id), id.to_owned()));
    let shard = ShardDescriptor {
        group: GroupId(7),
        name: "shard_0".to_owned(),
        epoch: Epoch(3),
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
        previous_allowance: Allowance { fuel: 19, ..allowance() },
        activated_at: 15,
        phase: Phase::Frozen(frozen()),
        last_merge: MergeId(17),
        last_group: GroupId(18),
        index_base: 11,
        absorbed: vec![GroupId(3)],
        rebuilt_from: Some(GroupId(2)),
        session_ahead_ms: 16,
        timed_since: Epoch(2),
        ..ShardDescriptor::default()
    };
    let local = ReplicaState { replica: ReplicaId(8), started: true, applied_by_snapshot: true };
    ShardRecord { shard, local }
}

fn changes() -> [(&'static str, ShardChange); 11] {
    let (merge, source, frozen_at) = (MergeId(7), GroupId(2), Index(300));
    let nodes = || ["node1", "node2"].map(str::to_owned).into();
    let (name, plugin, allowance) = ("b".to_owned(), [9; 32], allowance());
    let activate = |restores| ShardChange::Activate {
        plugin,
        allowance,
        config: Default::default(),
        force: true,
        restores,
    };
    [
        ("change: split", ShardChange::Split { child: source, name, slots: slots(5, 10) }),
        ("change: prepare", ShardChange::Prepare { merge, nodes: nodes() }),
        ("change: freeze", ShardChange::Freeze { merge, target: GroupId(1), nodes: nodes() }),
        ("change: absorb", ShardChange::Absorb { merge, source, frozen_at }),
        ("change: cancel", ShardChange::Cancel { merge, source }),
        ("change: unfreeze", ShardChange::Unfreeze { merge }),
        ("change: retire", ShardChange::Retire { deletion: merge, force: true }),
        ("change: activate", activate(None)),
        (
            "change: undo",
            activate(Some(Previous { plugin: Some([8; 32]), allowance, ..Default::default() })),
        ),
        (
            "change: undo the first",
            activate(Some(Previous { plugin: None, allowance, ..Default::default() })),
        ),
        ("change: set time", ShardChange::SetTime { time_ms: 16 }),
    ]
}

fn request() -> StoredRequest {
    StoredRequest {
        kind: 2,
        shard: "a".into(),
        new_shard: "b".into(),
        from: "c".into(),
        to: "d".into(),
        nodes: vec!["e".into()],
        sources: vec!["f".into()],
        force: true,
        plugin: "g".into(),
        version: "h".into(),
        canary: "i".into(),
        canary_ms: 3,
        fuel: 4,
        memory_bytes: 5,
        ..StoredRequest::default()
    }
}

fn origin() -> StoredOrigin {
    StoredOrigin { party: 2, detail: "b".into(), differed_at: Some(3) }
}

fn operation() -> StoredOperation {
    let switch = StoredSwitch {
        from: vec![1].into(),
        to: vec![2].into(),
        index: 3,
        fuel_before: 4,
        memory_bytes_before: 5,
        fresh_instances_before: true,
        previous_fuel: 6,
        previous_memory_bytes: 7,
        previous_fresh_instances: true,
        slots: vec![8, 9],
        warning: "a".into(),
        previous: vec![10].into(),
        ..StoredSwitch::default()
    };
    StoredOperation {
        id: 1,
        request_id: 2,
        request: request(),
        group: 7,
        child: 8,
        sources: vec![3],
        slots: vec![4, 5],
        step: 6,
        steps: 9,
        message: "a".into(),
        origin: origin(),
        started_ms: 10,
        ended_ms: 11,
        outcome: 2,
        cancelled: true,
        attempt: 12,
        switched: [(13, switch)].into(),
        watched_until_ms: 14,
        fault: "c".into(),
        ..StoredOperation::default()
    }
}

fn description() -> PluginDescription {
    PluginDescription {
        plugin: Bytes::from_static(&[9; 32]),
        name: "kv".into(),
        version: "1.0.0".into(),
        bytes: 2,
        migrates: true,
        source_hash: "a".into(),
    }
}

fn meta_commands() -> [(&'static str, Change); 11] {
    let (node, bytes) = (|| "node1".to_owned(), || Bytes::from_static(&[9]));
    let put_node = PutNode {
        node: node(),
        address: "a".into(),
        folder: 2,
        joins: true,
        was_known: true,
        moved: true,
        newest_level: 0,
        by_certificate: false,
    };
    let put_plugin = PutPlugin { description: description(), node: node(), folder: 2 };
    let have = HavePlugin { plugin: bytes(), node: node(), folder: 2, refusal: "a".into() };
    [
        ("meta: observe", Change::Observe(Observe { records: vec![bytes()] })),
        (
            "meta: begin",
            Change::Begin(Begin { request: request(), request_id: 6, origin: origin() }),
        ),
        ("meta: step", Change::Step(Step { operation: operation(), after: 2 })),
        ("meta: put node", Change::PutNode(put_node)),
        ("meta: drop node", Change::DropNode(node())),
        ("meta: balancer", Change::Balancer(true)),
        (
            "meta: end shard",
            Change::EndShard(EndShard { group: 1, last_index: 2, deletion: Some(3) }),
        ),
        ("meta: cancel", Change::Cancel(1)),
        ("meta: put plugin", Change::PutPlugin(put_plugin)),
        ("meta: have plugin", Change::HavePlugin(have)),
        ("meta: drop plugin", Change::DropPlugin(bytes())),
    ]
}

fn orders() -> [(&'static str, Kind); 9] {
    let (group, bytes, text) = (1, || Bytes::from_static(&[9]), || "a".to_owned());
    let queries = vec![peer::SlotQuery { slot: 2, request: bytes(), key: Some(bytes()) }];
    let query =
        peer::QueryOrder { group, queries, stale: true, timeout_ms: 3, caller: Bytes::new() };
    let switch = peer::TrySwitchOrder {
        group,
        plugin: bytes(),
        fuel: 2,
        memory_bytes: 3,
        force: true,
        ..Default::default()
    };
    let step =
        peer::MoveOrder { group, from: text(), to: "b".into(), epoch: 2, partner: String::new() };
    let report = peer::ReportOrder { known_digest: Some(1), ..Default::default() };
    [
        ("order: report", Kind::Report(report)),
        ("order: move", Kind::Move(step)),
        ("order: found", Kind::Found(peer::FoundOrder { record: bytes(), folder: 2 })),
        ("order: query", Kind::Query(query)),
        ("order: flush", Kind::Flush(peer::FlushOrder {})),
        ("order: transfer", Kind::Transfer(peer::TransferOrder { group, to: text() })),
        ("order: look", Kind::Look(peer::LookOrder { group, anywhere: true })),
        ("order: try switch", Kind::TrySwitch(switch)),
        (
            "order: fence",
            Kind::Fence(peer::FenceOrder {
                group,
                replica: 2,
                reason: text(),
                differed_at: Some(3),
            }),
        ),
    ]
}

fn order_response() -> peer::OrderResponse {
    let member = peer::MemberReport { replica: 1, node: 2, is_voter: true, is_caught_up: true };
    let replica = peer::ReplicaReport {
        data_bytes: None,
        record: vec![1].into(),
        leads: true,
        leader: 2,
        applied_index: 3,
        bytes: 4,
        operations: 5,
        halted: "a".into(),
        members: vec![member],
        checkpoints: vec![peer::Checkpoint { index: 1, state_hash: 2 }],
        plugin_faults: 6,
        plugin_commands: 10,
        plugin_refusals: 0,
        wake_fault_age_ms: None,
        plugin_first_fault: "fault".to_owned(),
        plugin_regression: "b".into(),
        plugin_warning: "c".into(),
        commit_index: 7,
        last_index: 8,
        disputed: true,
        time_ms: 9,
        differed_at: Some(11),
    };
    let report = peer::NodeReport {
        version: "a".into(),
        disk_usage_bytes: 1,
        disk_free_bytes: 2,
        disk_full: true,
        replicas: vec![replica.clone()],
        folder: 3,
        disk_room_bytes: 4,
        snapshot_bytes_received: 5,
        replicas_digest: Some(6),
        refused_snapshots: Vec::new(),
        state_room_bytes: None,
    };
    let failure = peer::CommandFailure { kind: 1, code: 2, message: "a".into() };
    let outcome = |outcome| Some(CommandOutcome { outcome: Some(outcome) });
    let trial = peer::SwitchTrial {
        refusal: "a".into(),
        slots: 1,
        rows: 2,
        bytes: 3,
        fuel: 4,
        micros: 5,
        ..Default::default()
    };
    peer::OrderResponse {
        error: Some(peer::ForwardError { kind: 1, message: "a".into(), node: 2 }),
        report: Some(report),
        outcome: outcome(Outcome::Failed(failure)),
        r#move: Some(peer::MoveAnswer { done: true, message: "a".into() }),
        answers: vec![peer::QueryAnswer { outcome: outcome(Outcome::Applied(vec![1].into())) }],
        replica: Some(replica),
        trial: Some(trial),
        slot: None,
        level: None,
        zones: None,
        meta_version: None,
        cut: Default::default(),
        past: Default::default(),
        view: Default::default(),
    }
}

fn meta() -> MetaState {
    let node = NodeEntry {
        address: "host:1".to_owned(),
        folder: Some(FolderId(2)),
        draining: true,
        fresh_from: GroupId(3),
    };
    let plugin = PluginEntry::held_by(description(), [("node1".to_owned(), 4)].into());
    let split = Split {
        shard: "a".into(),
        new_shard: "b".into(),
        parent: GroupId(7),
        child: GroupId(8),
        slots: vec![SlotRange { start: Slot(4), end: Slot(5) }],
    };
    let operation = Operation::new(OperationId(1), OperationKind::Split(split), Origin::Operator);
    MetaState {
        keyspaces: Default::default(),
        last_keyspace: Default::default(),
        history_purges: 0,
        level: raft_kv_formats::FeatureLevel::BASE,
        version: 5,
        slots: 64,
        next_group: GroupId(9),
        next_operation: OperationId(2),
        balancer: false,
        nodes: [("node1".to_owned(), node)].into(),
        shards: [(GroupId(7), record().shard)].into(),
        unborn: [GroupId(8)].into(),
        last_index: 10,
        last_epoch: Epoch(11),
        operations: [(operation.id, operation)].into(),
        plugins: [(plugin.id(), plugin)].into(),
        split_off: [(GroupId(8), GroupId(7))].into(),
        join_tokens: Default::default(),
        removed_nodes: Default::default(),
        receipts: Default::default(),
    }
}

fn entry(kind: EntryKind) -> Entry {
    let command = Command {
        slot: 1,
        session: 2,
        sequence: 3,
        not_after_ms: 4,
        acked_below: 5,
        payload: Bytes::from_static(b"put"),
        fingerprint: 6,
        key: Some(Bytes::from_static(b"k")),
        ..Command::default()
    };
    let new = NewReplica { replica: 1, node: 2, context: Bytes::from_static(b"node2") };
    let membership = MembershipChange { add: vec![new], promote: vec![3], remove: vec![4] };
    let entry = Entry { kind: kind as i32, epoch: 6, time_ms: 7, ..Entry::default() };
    match kind {
        EntryKind::Commands => Entry { commands: vec![command], ..entry },
        EntryKind::Structural => Entry { structural: Bytes::from_static(b"change"), ..entry },
        EntryKind::Membership => Entry { membership: Some(membership), ..entry },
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
    let mut samples = Samples::from([
        ("record", record().encode()),
        ("apply state", state.encode().to_vec()),
        ("snapshot", snapshot.encode_to_vec()),
        ("meta", meta().encode()),
        (
            "rows of meta",
            meta().rows().into_iter().flat_map(|(key, row)| [key, row]).flatten().collect(),
        ),
        ("entry: commands", entry(EntryKind::Commands).encode()),
        ("entry: structural", entry(EntryKind::Structural).encode()),
        ("entry: membership", entry(EntryKind::Membership).encode()),
    ]);
    samples.extend(changes().map(|(name, change)| (name, change.encode().to_vec())));
    samples.extend(meta_commands().map(|(name, change)| (name, change.to_bytes().to_vec())));
    check_stored("stored", &samples);
    // The samples decode to the original values.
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
        level: 0,
        newest_level: 0,
        oldest_level: 0,
        address: "host:1".to_owned(),
        others: vec![peer::Member { node_id: "node3".to_owned(), ..peer::Member::default() }],
    };
    let request = ForwardRequest {
        id: 1,
        group: 2,
        commands: vec![vec![3].into()],
        makes_room: true,
        timeout_ms: 4,
        output_bytes: 5,
        traceparent: String::new(),
    };
    let outcome = CommandOutcome { outcome: Some(Outcome::Rejected(1)) };
    let response = ForwardResponse { id: 1, outcomes: vec![outcome], error: None };
    let frame = PeerFrame {
        hello: Some(hello.clone()),
        written: 7,
        messages: vec![vec![8].into()],
        requests: vec![request],
        responses: vec![response],
        ..Default::default()
    };
    let change = ChangeOrder { group: 1, epoch: 2, change: vec![3].into() };
    let order = Order { kind: Some(Kind::Change(change)) };
    let order = OrderRequest { hello: Some(hello), order: Some(order) };
    let watch = peer::WatchMetaRequest { hello: None, version: 1, wants_whole: true };
    let emptied = MetaState { version: 6, ..MetaState::default() };
    let delta =
        peer::MetaCopy { state: vec![1].into(), delta: emptied.delta_since(&meta()).into() };
    let mut samples = Samples::from([
        ("frame", frame.encode_to_vec()),
        ("meta: watch", watch.encode_to_vec()),
        ("meta: delta", delta.encode_to_vec()),
        ("order: change", order.encode_to_vec()),
        ("order's response", order_response().encode_to_vec()),
    ]);
    samples.extend(orders().map(|(name, kind)| (name, Order { kind: Some(kind) }.encode_to_vec())));
    check_sent("sent", &samples);
}
