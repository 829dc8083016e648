//! The bytes that keyspaces, configurations and watches add at feature level 3.

use prost::Message;
use raft_kv_formats::{
    Call, FeatureLevel,
    peer::{self, order::Kind},
};
use raft_kv_golden::{Samples, check_sent, check_stored};
use raft_kv_topology::{
    Allowance, EventMode, Keyspace, KeyspaceId, MergeId, Phase, Previous, ShardChange,
    ShardDescriptor, Slot,
    meta::{
        Activate, ActivateStep, Activation, Begin, Change, CreateKeyspace, CreateKeyspaceRequest,
        DeleteKeyspace, DeleteKeyspaceStep, Direction, KeyspaceEntry, KeyspaceState, MetaState,
        NoteSizes, Operation, OperationId, OperationKind, Origin, Quota, Request, SetQuota, Switch,
    },
};
use raft_lite::GroupId;

use super::{level_2::rows_of, record, slots};

const KEYSPACE: Keyspace = Keyspace { id: KeyspaceId(3), first: Slot(20_000), slots: 4 };
const LIMITS: Allowance = Allowance { fuel: 12, memory_bytes: 13, fresh_instances: false };
const QUOTA: Quota = Quota { max_rate: 14, max_bytes: 15 };

fn shard() -> ShardDescriptor {
    ShardDescriptor {
        keyspace: KEYSPACE,
        slots: slots(20_000, 20_002),
        config: "c".into(),
        previous_config: "p".into(),
        phase: Phase::Closed { deletion: MergeId(5) },
        ..record().shard
    }
}

fn changes() -> [(&'static str, ShardChange); 2] {
    let restores = Some(Previous { config: "p".into(), ..Previous::default() });
    let (plugin, allowance, config) = ([9; 32], LIMITS, "c".into());
    [
        ("change: close", ShardChange::Close { deletion: MergeId(7) }),
        (
            "change: configure",
            ShardChange::Activate { plugin, allowance, config, force: false, restores },
        ),
    ]
}

fn kinds() -> [(&'static str, OperationKind); 4] {
    let terms = CreateKeyspaceRequest {
        name: "a".into(),
        plugin: "g".into(),
        version: "h".into(),
        slots: 4,
        shards: 2,
        nodes: vec!["node1".into()],
        allowance: LIMITS,
        config: "c".into(),
        quota: QUOTA,
        events: EventMode::Values,
        continues: 0,
    };
    let create = CreateKeyspace {
        terms,
        keyspace: KEYSPACE,
        first: GroupId(7),
        split_off: vec![GroupId(8)],
    };
    let (keyspace, groups, step) = (KEYSPACE.id, vec![GroupId(7)], DeleteKeyspaceStep::Close);
    let delete = DeleteKeyspace { name: "a".into(), keyspace, force: true, groups, step };
    let activate = Activate {
        terms: Activation { keyspace, config: Some("".into()), ..Activation::default() },
        direction: Direction::Forward,
        slots: Vec::new(),
        switched: [7, 8].map(|group| (GroupId(group), Switch::of(&shard(), [8; 32]))).into(),
        step: ActivateStep::Activate,
    };
    [
        ("meta: create shard", create.first_shard().into()),
        ("meta: create keyspace", create.into()),
        ("meta: delete keyspace", delete.into()),
        ("meta: configure", activate.into()),
    ]
}

fn meta() -> MetaState {
    let row = |(id, state)| KeyspaceEntry {
        keyspace: Keyspace { id: KeyspaceId(id), ..KEYSPACE },
        name: "a".into(),
        plugin: [9; 32],
        allowance: LIMITS,
        config: "c".into(),
        quota: QUOTA,
        events: EventMode::Values,
        is_full: true,
        state,
        replacement: None,
    };
    let states = [KeyspaceState::Creating, KeyspaceState::Serving, KeyspaceState::Deleting];
    let operation = |(id, (_, kind))| (id, Operation::new(id, kind, Origin::Operator));
    MetaState {
        version: 5,
        level: FeatureLevel::PLATFORM,
        keyspaces: (1..).zip(states).map(row).map(|row| (row.keyspace.id, row)).collect(),
        last_keyspace: KEYSPACE.id,
        operations: (1..).map(OperationId).zip(kinds()).map(operation).collect(),
        ..MetaState::default()
    }
}

#[test]
fn stored_bytes_stay_as_they_are() {
    let quota = SetQuota { keyspace: 3, max_rate: Some(0), max_bytes: Some(2), events: None };
    let sizes = NoteSizes { bytes: [(3, 4)].into() };
    let mut samples = Samples::from([
        ("meta", meta().encode()),
        ("meta: set quota", Change::SetQuota(quota).to_bytes().to_vec()),
        ("meta: note sizes", Change::NoteSizes(sizes).to_bytes().to_vec()),
        ("record", shard().encode()),
        ("rows of meta", rows_of(&MetaState { operations: Default::default(), ..meta() })),
    ]);
    let begin =
        |kind: OperationKind| Change::Begin(Begin::new(kind.request(), 0, &Origin::Operator));
    samples.extend(kinds().map(|(name, kind)| (name, begin(kind).to_bytes().to_vec())));
    samples.extend(changes().map(|(name, change)| (name, change.encode().to_vec())));
    check_stored("stored_level_3", &samples);
    assert_eq!(MetaState::decode(&samples["meta"]), Ok(meta()));
    assert_eq!(ShardDescriptor::decode(&samples["record"]), Ok(shard()));
    for (name, change) in changes() {
        assert_eq!(ShardChange::decode(&samples[name]), Ok(change));
    }
}

#[test]
fn sent_bytes_stay_as_they_are() {
    let trial = peer::TrySwitchOrder { config: "c".into(), ..Default::default() };
    let replica = Some(peer::ReplicaReport { data_bytes: Some(2), ..Default::default() });
    let mut later = MetaState { version: 6, last_keyspace: KeyspaceId(4), ..meta() };
    later.keyspaces.remove(&KeyspaceId(3));
    later.keyspaces.get_mut(&KeyspaceId(2)).unwrap().is_full = false;
    let samples = Samples::from([
        ("meta: delta", later.delta_since(&meta())),
        ("order: try switch", peer::Order { kind: Some(Kind::TrySwitch(trial)) }.encode_to_vec()),
        ("order's response", peer::OrderResponse { replica, ..Default::default() }.encode_to_vec()),
    ]);
    check_sent("sent_level_3", &samples);
    assert_eq!(meta().with_delta(&samples["meta: delta"]), Ok(later));
}

#[test]
fn stored_event_modes_stay_as_they_are() {
    let set = SetQuota { events: Some(EventMode::Values as u32), ..SetQuota::default() };
    let create = CreateKeyspaceRequest { events: EventMode::Keys, ..Default::default() };
    let begin = Begin::new(Request::CreateKeyspace(create), 0, &Origin::Operator);
    let row = KeyspaceEntry { events: EventMode::Off, ..KeyspaceEntry::default() };
    let meta = MetaState { keyspaces: [(row.keyspace.id, row)].into(), ..MetaState::default() };
    let samples = Samples::from([
        ("meta", meta.encode()),
        ("meta: create keyspace", Change::Begin(begin).to_bytes().to_vec()),
        ("meta: set events", Change::SetQuota(set).to_bytes().to_vec()),
    ]);
    check_stored("stored_events", &samples);
}

#[test]
fn sent_waits_and_events_stay_as_they_are() {
    let wait = peer::WaitOrder { group: 1, slot: 2, after: Some(3) };
    let indexes = peer::SlotIndexes { applied: 5, changed: 4 };
    let position = Some(peer::EventPosition { index: 5, place: 6 });
    let read = peer::ReadEventsRequest {
        hello: Some(peer::Hello::default()),
        keyspace: 1,
        group: 2,
        start_slot: 3,
        end_slot: 4,
        from: position,
        topic: "t".into(),
        is_prefix: true,
        with_data: true,
        wait_ms: 7,
        purges: 0,
    };
    let page = Some(peer::EventPage { end_slot: 4, to: position, is_kv: true, events: "e".into() });
    let events = peer::ReadEventsResponse { head: 8, emits: true, page, is_searching: false };
    let samples = Samples::from([
        ("events", events.encode_to_vec()),
        ("order: wait", wait.into_order().encode_to_vec()),
        ("order's response", peer::WaitOrder::respond(indexes).encode_to_vec()),
        ("read events", read.encode_to_vec()),
    ]);
    check_sent("sent_events", &samples);
}
