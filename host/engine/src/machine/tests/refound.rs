//! Quarantined replicas, and the groups rebuilt from them.

use raft_kv_storage::Fence;
use raft_lite::{
    Durability, HardState, INITIAL_POSITION, LogChange, LogEntry, LogStore, LogWrite,
    MemoryLogStore,
};

use super::*;

const NEW: GroupId = GroupId(7);
const OWN: ReplicaId = ReplicaId(9);

/// A shard of the same slots that takes the group's place, and is not opened yet.
fn heir(fixture: &Fixture) -> ShardRecord {
    let shard = ShardDescriptor {
        group: NEW,
        epoch: Epoch(5),
        phase: Phase::Creating { creation: MergeId(1) },
        rebuilt_from: Some(GROUP),
        ..fixture.machine.shard(GROUP).unwrap().record().shard.clone()
    };
    shard.into_record(OWN)
}

fn slots_of(machine: &Machine, group: GroupId) -> Option<Vec<SlotRange>> {
    machine.shard(group).map(|shard| shard.record().slots.clone())
}

fn fence(replica: u64, reason: &str, differed_at: u64) -> Fence {
    let (replica, differed_at) = (ReplicaId(replica), Some(Index(differed_at)));
    Fence { replica, reason: reason.to_owned(), differed_at }
}

#[test]
fn the_index_of_a_fence_is_known_before_the_fence_is_on_record() {
    let Fixture { machine, folder: _folder } = fixture();
    for noted in [fence(2, "a", 3), fence(1, "b", 4), fence(1, "c", 5)] {
        machine.fences().note(GROUP, &noted);
    }
    assert_eq!(machine.fences().differed_at(GROUP, ReplicaId(1)), Some(Index(4)));
    assert_eq!(machine.fences().differed_at(GROUP, ReplicaId(2)), None, "it is not here");
}

#[test]
fn a_replica_that_is_out_of_service_for_good_is_so_after_a_crash() {
    let Fixture { machine, folder } = fixture();
    let halted = |machine: &Machine| machine.descriptors().unwrap()[0].halted.clone();
    machine.fences().store(GROUP, &fence(2, "it is another replica's", 3)).unwrap();
    assert_eq!(halted(&machine), None);
    machine.fences().store(GROUP, &fence(1, "it differs", 4)).unwrap();
    machine.fences().store(GROUP, &fence(1, "a second reason adds nothing", 5)).unwrap();
    drop(machine);
    let (machine, _) = open(folder.path());
    assert_eq!(halted(&machine).as_deref(), Some("it differs"));
    assert_eq!(machine.fences().differed_at(GROUP, ReplicaId(1)), Some(Index(4)));
}

#[test]
fn a_group_begins_with_the_state_of_the_replica_it_is_founded_from() {
    let fixture = fixture();
    fixture.apply(vec![entry(6, 5, vec![put(1, "a", "1")])]);
    let slots = slots_of(&fixture.machine, GROUP);
    let record = heir(&fixture);
    let foreign = vec![SlotRange { start: Slot(5), end: Slot(11) }];
    let foreign = record.with_shard(ShardDescriptor { slots: foreign, ..record.shard.clone() });
    assert!(fixture.machine.refound_shard(foreign, GROUP, 0).is_err());
    fixture.machine.refound_shard(record, GROUP, 0).unwrap();
    // A late entry of the old replica writes nothing.
    let late = fixture.apply(vec![entry(7, 6, vec![put(1, "a", "2")])]);
    assert_eq!(late, [CommandOutcome::Rejected(Rejection::SlotNotOwned)]);
    let Fixture { machine, folder } = fixture;
    drop(machine);

    let (machine, _) = open(folder.path());
    assert_eq!(slots_of(&machine, GROUP), Some(Vec::new()));
    assert_eq!(slots_of(&machine, NEW), slots);
    let shard = machine.shard(NEW).unwrap();
    assert_eq!((shard.applied().time_ms, shard.applied().applied), (5, INITIAL_POSITION));
    assert!(shard.record().index_base >= 6);
    // Removing the old replica keeps the data.
    machine.destroy_replica(GROUP, ReplicaId(1)).unwrap();
    assert_eq!(value(&machine, NEW), Some("1".into()));
}

#[test]
fn an_entry_under_way_while_a_group_is_founded_from_its_own_writes_nothing() {
    let fixture = fixture();
    let (machine, slots) = (&fixture.machine, slots_of(&fixture.machine, GROUP));
    let commands = || machine.shard(GROUP).unwrap().plugin.as_ref().unwrap().meter.counts();
    let turn = machine.changing.lock();
    std::thread::scope(|scope| {
        let applying = scope.spawn(|| {
            // The batch changes the record, so it waits for the `changing` lock.
            let entries = vec![entry(6, 5, vec![put(1, "a", "1")]), change(7, 1, add(2, "node2"))];
            machine.apply(&[GroupEntries { group: GROUP, entries }], &mut Effects::default())
        });
        while commands().succeeded == 0 {
            assert!(!applying.is_finished(), "it did not wait for its turn");
            std::thread::yield_now();
        }
        machine.hand_slots_over(&turn, heir(&fixture), GROUP, 0).unwrap();
        drop(turn);
        assert!(applying.join().unwrap().is_err());
    });
    assert_eq!(slots_of(machine, GROUP), Some(Vec::new()));
    assert_eq!((slots_of(machine, NEW), value(machine, NEW)), (slots, None));
}

#[test]
fn a_group_that_was_never_opened_gives_the_slots_back() {
    let fixture = fixture();
    fixture.apply(vec![entry(6, 5, vec![put(1, "a", "1")])]);
    let (slots, state) = (slots_of(&fixture.machine, GROUP), fixture.state());
    fixture.machine.refound_shard(heir(&fixture), GROUP, 0).unwrap();
    fixture.machine.destroy_replica(NEW, OWN).unwrap();
    let Fixture { machine, folder } = fixture;
    drop(machine);
    let (machine, _) = open(folder.path());
    assert_eq!(slots_of(&machine, NEW), None);
    assert_eq!(slots_of(&machine, GROUP), slots);
    assert_eq!(value(&machine, GROUP), Some("1".into()));
    let fixture = Fixture { machine, folder };
    assert_eq!(fixture.state(), state);
}

#[test]
fn a_group_that_was_opened_after_its_rebuild_was_undone_gives_the_slots_back_too() {
    let fixture = fixture();
    fixture.apply(vec![entry(6, 5, vec![put(1, "a", "1")])]);
    let slots = slots_of(&fixture.machine, GROUP);
    let mut opened = heir(&fixture);
    opened.shard.phase = Phase::Serving;
    fixture.machine.refound_shard(opened, GROUP, 0).unwrap();
    fixture.machine.destroy_replica(NEW, OWN).unwrap();
    assert_eq!(slots_of(&fixture.machine, GROUP), slots);
    assert_eq!(value(&fixture.machine, GROUP), Some("1".into()));
}

/// A log of which no entry is known to be committed.
fn log_of(entries: &[Entry]) -> MemoryLogStore {
    let hard_state =
        HardState { term: Term(6), commit: INITIAL_POSITION.index, ..HardState::default() };
    let stored =
        |entry: &Entry| LogEntry::new(entry.position.index, Term(6), entry.encode().into());
    let (log, mut write) = (MemoryLogStore::default(), LogWrite::new());
    write.push(GROUP, LogChange::Create { start: INITIAL_POSITION, hard_state });
    write.push(GROUP, LogChange::Append(entries.iter().map(stored).collect()));
    log.write(write, Durability::Synced).unwrap();
    log
}

fn increment(index: u64) -> Entry {
    let payload = KvCommand::Increment { key: b"a", delta: 1 }.encode().into();
    entry(index, 5, vec![Command { slot: 1, payload, ..Command::default() }])
}

fn structural(index: u64, epoch: u64, change: &ShardChange) -> Entry {
    let kind = EntryKind::Structural as i32;
    Entry { kind, epoch, structural: change.encode(), ..entry(index, 5, Vec::new()) }
}

#[test]
fn the_rest_of_a_log_takes_effect_once_beside_a_late_applier_and_a_second_attempt() {
    let fixture = fixture();
    let (machine, log) = (&fixture.machine, log_of(&[6, 7, 8].map(increment)));
    fixture.apply(vec![increment(6)]);
    apply_log_tail(machine, GROUP, &log).unwrap();
    let late = [GroupEntries { group: GROUP, entries: vec![increment(7)] }];
    assert!(machine.apply(&late, &mut Effects::default()).is_err());
    apply_log_tail(machine, GROUP, &log).unwrap();
    machine.refound_shard(heir(&fixture), GROUP, 900).unwrap();
    assert_eq!(value(machine, NEW), Some("3".into()));
    assert_eq!(machine.shard(NEW).unwrap().applied().time_ms, 900);
}

#[test]
fn an_uncommitted_activation_reaches_the_new_group_only_if_a_write_follows_it() {
    let fixture = fixture();
    let (machine, heir) = (&fixture.machine, heir(&fixture));
    let activate = |fuel| ShardChange::Activate {
        plugin: heir.plugin,
        allowance: Allowance { fuel, ..Allowance::default() },
        force: false,
        config: Bytes::new(),
        restores: None,
    };
    let entries = [
        structural(6, 1, &activate(7_000_000)),
        increment(7),
        structural(8, 2, &activate(8_000_000)),
    ];
    apply_log_tail(machine, GROUP, &log_of(&entries)).unwrap();
    machine.refound_shard(heir, GROUP, 0).unwrap();
    assert_eq!(machine.shard(NEW).unwrap().record().allowance.fuel, 7_000_000);
    assert_eq!(value(machine, NEW), Some("1".into()));
}

#[test]
fn the_rest_of_a_log_is_applied_up_to_a_split() {
    let fixture = fixture();
    let slots = vec![SlotRange { start: Slot(5), end: Slot(10) }];
    let split = ShardChange::Split { child: GroupId(2), name: "b".into(), slots };
    let log = log_of(&[increment(6), structural(7, 1, &split), increment(8)]);
    let stopped = apply_log_tail(&fixture.machine, GROUP, &log).unwrap_err();
    assert!(stopped.starts_with("log entry 7 splits"), "{stopped}");
    assert_eq!(value(&fixture.machine, GROUP), Some("1".into()));
}

/// The value of the key that these tests use.
fn value(machine: &Arc<Machine>, group: GroupId) -> Option<Bytes> {
    let request = KvQuery::Get { key: b"a" }.encode().into();
    let reader = machine.reader(group, Freshness::Any).unwrap();
    let reply = reader
        .query(&[Query { slot: Slot(1), request, key: None, caller: None }], true)
        .unwrap()
        .replies
        .remove(0);
    let QueryReply::Done(Ok(response)) = reply else { panic!("{reply:?}") };
    protocol::decode_get(&response).unwrap().map(|found| response.slice(found.value))
}
