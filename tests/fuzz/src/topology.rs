//! Decodes shard records and meta's state, and applies decoded changes to them.

use bytes::Bytes;
use prost::Message;
use raft_kv_topology::{
    ApplyState, Changed, Frozen, MergeId, Phase, ShardChange, ShardDescriptor, ShardRecord, Slot,
    SlotRange, Surroundings, count,
    meta::{
        Begin, Change, FolderId, MetaState, NodeEntry, Observe, OperationId, StoredOrigin,
        StoredRequest,
    },
    node_number, overlap,
};
use raft_lite::{Epoch, GroupId, Index, Membership, MembershipChange, NewReplica, ReplicaId};

use crate::{
    Seeds,
    input::{check_round_trip, golden, joined, parts},
};

const NODES: [&str; 2] = ["node1", "node2"];
/// The stored number of a request to split.
const SPLIT: i32 = 2;

/// A shard that the golden changes apply to.
fn serving(group: u64, start: u32) -> ShardRecord {
    let shard = ShardDescriptor {
        group: GroupId(group),
        name: format!("shard_{group}"),
        epoch: Epoch(1),
        slots: vec![SlotRange { start: Slot(start), end: Slot(start + 10) }],
        membership: Membership::of_voters(
            (1..).map(ReplicaId).zip(NODES.map(node_number)).collect(),
        ),
        nodes: NODES.map(|id| (node_number(id), id.to_owned())).into(),
        ..ShardDescriptor::default()
    };
    shard.into_record(ReplicaId(1))
}

/// Checks that a replica could restart with this record.
#[track_caller]
fn check_readable(record: &ShardRecord) {
    let read = ShardRecord::decode(&record.encode()).expect("a stored record can be read");
    assert_eq!((read.epoch, &read.slots, read.phase), (record.epoch, &record.slots, record.phase));
}

pub(crate) fn record(input: &[u8]) {
    check_round_trip(input, |bytes| Some(ShardRecord::decode(bytes).ok()?.encode()));
    assert!(ApplyState::decode(input).is_none_or(|state| state.encode() == input));
}

pub(crate) fn record_seeds() -> Seeds {
    [
        golden("stored", "record"),
        golden("stored_level_3", "record"),
        golden("stored", "apply state"),
        vec![serving(1, 0).encode()],
    ]
    .concat()
}

/// The only other replica on the node.
struct Neighbour(Option<ShardRecord>);

impl Surroundings for Neighbour {
    fn shard(&self, group: GroupId) -> Option<ShardRecord> {
        self.0.clone().filter(|record| record.group == group)
    }

    fn last_removed(&self, _: GroupId) -> Option<ReplicaId> {
        None
    }

    fn is_empty(&self, _: &ShardDescriptor) -> Result<bool, String> {
        Ok(self.0.is_none())
    }
}

/// The parts are a record, its apply state, the record of another replica, and changes.
pub(crate) fn change(input: &[u8]) {
    let mut parts = parts(input);
    let Some(Ok(mut record)) = parts.next().map(ShardRecord::decode) else { return };
    let mut state = parts.next().and_then(ApplyState::decode).unwrap_or(ApplyState::INITIAL);
    let around = Neighbour(parts.next().and_then(|part| ShardRecord::decode(part).ok()));
    for change in parts.filter_map(|part| ShardChange::decode(part).ok()) {
        assert_eq!(ShardChange::decode(&change.encode()).as_ref(), Ok(&change));
        if let Ok(Ok(changed)) = change.applied_to(&record, state, &around) {
            check_changed(&record, &state, &changed);
            (record, state) = (changed.record, changed.state);
        }
    }
}

fn check_changed(before: &ShardRecord, state: &ApplyState, changed: &Changed) {
    let after = &changed.record;
    check_readable(after);
    assert_eq!(after.keyspace, before.keyspace);
    assert!(after.epoch >= before.epoch.next(), "the epoch does not rise");
    assert!(after.session_time(changed.state.time_ms) >= before.session_time(state.time_ms));
    let mut slots = count(&after.slots) + count(&changed.lost);
    if let Some((child, _)) = &changed.child {
        check_readable(child);
        assert_eq!(child.keyspace, before.keyspace);
        assert!(child.epoch == after.epoch && child.index_base >= before.index_base);
        assert!(!overlap(&child.slots, &after.slots), "a slot has two owners");
        slots += count(&child.slots);
    }
    assert!(changed.absorbed.is_some() || slots == count(&before.slots), "slots come or go");
}

pub(crate) fn change_seeds() -> Seeds {
    let (record, state) = (serving(1, 0).encode(), ApplyState::INITIAL.encode());
    let frozen = Frozen {
        merge: MergeId(7),
        target: GroupId(1),
        epoch: Epoch(0),
        index: Index(300),
        time_ms: 0,
        state_hash: 0,
    };
    let source = ShardDescriptor { phase: Phase::Frozen(frozen), ..serving(2, 10).shard }.encode();
    let prepare = golden("stored", "change: prepare").remove(0);
    let alone_and_in_a_merge = |change: Vec<u8>| {
        [
            joined(&[&record, &state, &[], &change]),
            joined(&[&record, &state, &source, &prepare, &change]),
        ]
    };
    let changes = [golden("stored", "change"), golden("stored_level_3", "change")].concat();
    changes.into_iter().flat_map(alone_and_in_a_merge).collect()
}

/// The parts are a record and changes of its members.
pub(crate) fn members(input: &[u8]) {
    let mut parts = parts(input);
    let Some(Ok(mut record)) = parts.next().map(ShardRecord::decode) else { return };
    for change in parts.filter_map(|part| MembershipChange::decode(part).ok()) {
        let Some(after) = record.with_members(record.epoch, &change) else { continue };
        let after = record.with_shard(after);
        check_readable(&after);
        assert!(after.epoch >= record.epoch.next(), "the epoch does not rise");
        assert!(after.membership.next_replica >= record.membership.next_replica);
        record = after;
    }
}

pub(crate) fn members_seeds() -> Seeds {
    let new = NewReplica { replica: 3, node: node_number("node3").0, context: "node3".into() };
    let add = MembershipChange { add: vec![new], ..Default::default() }.encode_to_vec();
    let swap = MembershipChange { add: vec![], promote: vec![3], remove: vec![1] }.encode_to_vec();
    let leave = MembershipChange::leave_joint().encode_to_vec();
    vec![joined(&[&serving(1, 0).encode(), &add, &swap, &leave])]
}

/// The parts are the cluster's state and commands.
pub(crate) fn meta(input: &[u8]) {
    let recode = |bytes: &[u8]| Some(MetaState::decode(bytes).ok()?.encode());
    let counters = |it: &MetaState| {
        [it.version, it.next_group.0, it.next_operation.0, it.last_epoch.0, it.last_keyspace.0]
    };
    let mut parts = parts(input);
    let Some(Ok(mut state)) = parts.next().map(MetaState::decode) else { return };
    for (now_ms, command) in (1..).zip(parts) {
        let (before, had_single_owners) = (counters(&state), has_single_owners(&state));
        let reply = state.apply(&Bytes::copy_from_slice(command), now_ms);
        assert_eq!(reply.version, state.version);
        let rises = before.into_iter().zip(counters(&state)).all(|(old, new)| old <= new);
        assert!(rises, "a counter goes back");
        assert!(!had_single_owners || has_single_owners(&state), "a slot has two owners");
    }
    let stored = recode(&state.encode()).expect("a stored state can be read");
    check_round_trip(&stored, recode);
}

fn has_single_owners(state: &MetaState) -> bool {
    let shards = || state.shards.values();
    shards().all(|a| shards().all(|b| a.group == b.group || !overlap(&a.slots, &b.slots)))
}

pub(crate) fn meta_seeds() -> Seeds {
    let node = |id: &str| {
        let address = format!("{id}:5001");
        (id.to_owned(), NodeEntry { address, folder: Some(FolderId(1)), ..NodeEntry::default() })
    };
    let idle = MetaState {
        slots: 32,
        next_group: GroupId(3),
        next_operation: OperationId(1),
        nodes: ["node1", "node2", "node3"].map(node).into(),
        shards: [serving(1, 0), serving(2, 10)].map(|record| (record.group, record.shard)).into(),
        ..MetaState::default()
    }
    .encode();
    let newer = ShardDescriptor { epoch: Epoch(2), ..serving(1, 5).shard }.encode();
    let observe = Change::Observe(Observe { records: vec![newer.into()] }).to_bytes();
    // The numbers of all kinds of request.
    let kinds = 0..=16;
    let mut seeds: Seeds = kinds.map(|kind| joined(&[&idle, &begin(kind), &observe])).collect();
    let (busy, split) = (golden("stored", "meta ").remove(0), begin(SPLIT));
    for command in golden("stored", "meta:") {
        seeds.extend([joined(&[&busy, &command]), joined(&[&idle, &split, &command])]);
    }
    let with_keyspaces = golden("stored_level_3", "meta ").remove(0);
    seeds.extend(golden("stored_level_3", "meta:").iter().map(|it| joined(&[&with_keyspaces, it])));
    seeds
}

/// The parts are the cluster's state and deltas.
pub(crate) fn meta_delta(input: &[u8]) {
    let mut parts = parts(input);
    let Some(Ok(mut state)) = parts.next().map(MetaState::decode) else { return };
    for delta in parts {
        let Ok(next) = state.with_delta(delta) else { continue };
        assert!(next.version > state.version, "the version does not rise");
        let stored = MetaState::decode(&next.encode()).expect("a stored state can be read");
        let rows: Vec<u8> = next.rows().into_values().flatten().collect();
        assert_eq!(MetaState::decode(&rows), Ok(stored), "the rows are another state");
        let again = state.with_delta(&next.delta_since(&state)).expect("a delta applies");
        assert_eq!(again.version, next.version);
        state = next;
    }
}

/// Deltas that put, and that remove, a row of each kind.
pub(crate) fn meta_delta_seeds() -> Seeds {
    let busy = MetaState::decode(&golden("stored", "meta ").remove(0)).expect("it is a state");
    let [before, after] =
        [0, u64::MAX].map(|version| MetaState { version, ..MetaState::default() });
    vec![joined(&[&before.encode(), &busy.delta_since(&before), &after.delta_since(&busy)])]
}

fn begin(kind: i32) -> Bytes {
    let request = StoredRequest {
        kind,
        shard: "shard_1".into(),
        new_shard: "new".into(),
        from: "node1".into(),
        to: "node3".into(),
        nodes: vec!["node3".into()],
        sources: vec!["shard_2".into()],
        ..StoredRequest::default()
    };
    Change::Begin(Begin { request, request_id: 1, origin: StoredOrigin::default() }).to_bytes()
}
