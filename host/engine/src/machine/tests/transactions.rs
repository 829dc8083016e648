//! Orders of transactions among other commands.

use std::{
    pin::pin,
    task::{Context, Waker},
};

use prost::Message;
use raft_kv_golden::check_stored;
use raft_kv_sandbox::FailureKind;
use raft_kv_storage::ReadView;
use raft_kv_topology::{
    KeyspaceId, Surroundings,
    mail::{self, Deliver},
    transaction::{
        Call, Decide, Finish, Forget, HOME_KEY, LOCK_KEY, LockId, Order, Prepare, Receipt, Resolve,
    },
    wake_command,
};

use super::{
    keys::switched_to,
    structural::{CHILD, node1},
    wakes::{SETS_WAKES, queued, set},
    *,
};

const FROZEN: CommandOutcome = CommandOutcome::Rejected(Rejection::Frozen);
const FULL: CommandOutcome = CommandOutcome::Rejected(Rejection::EntryFull);

/// Answers with the number of calls that its instance has run, in a mebibyte. It stores nothing.
const COUNTS_CALLS: &str = r#"(module
    (@custom "raftkv" "name=counting\nversion=1.0.0\nabi=1\ninstances=reuse\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (memory (export "memory") 17)
    (func (export "apply") (export "query")
        (loop $again
            (if (i64.lt_s (call $next (i32.const 8) (i32.const 8)) (i64.const 0)) (then (return)))
            (i32.store (i32.const 0) (i32.add (i32.load (i32.const 0)) (i32.const 1)))
            (call $respond (i32.const 0) (i32.const 1048576))
            (br $again))))"#;

fn at(slot: u32, order: Order) -> Command {
    order.into_command(KeyspaceId::DEFAULT, Slot(slot))
}

fn write(command: Command) -> Call {
    Call::new(command, false, Bytes::new())
}

fn read(slot: u32, key: &str) -> Call {
    let payload = KvQuery::Get { key: key.as_bytes() }.encode().into();
    Call::new(Command { slot, payload, ..Command::default() }, true, Bytes::new())
}

fn prepare(commands: impl IntoIterator<Item = Command>) -> Command {
    let mut prepare = Prepare::default();
    prepare.calls.extend(commands.into_iter().map(write));
    at(prepare.calls[0].command.slot, Order::Prepare(prepare))
}

fn decide(calls: impl IntoIterator<Item = Call>, locks: &[LockId]) -> Command {
    let mut decide = Decide::default();
    decide.calls.extend(calls);
    decide.locks.extend(locks);
    at(decide.calls.last().unwrap().command.slot, Order::Decide(decide))
}

fn finish(slot: u32, commits: bool) -> Command {
    let mut finish = Finish::default();
    finish.commits = commits;
    at(slot, Order::Finish(finish))
}

fn once(sequence: u64, command: Command) -> Command {
    Command { session: 1, sequence, not_after_ms: 99, ..command }
}

fn locked(machine: &Machine, group: GroupId) -> Vec<u32> {
    machine.shard(group).unwrap().locks().all().iter().map(|mark| mark.lock.id.slot).collect()
}

impl Fixture {
    fn append(&self, commands: impl IntoIterator<Item = Command>) -> Vec<CommandOutcome> {
        self.apply(vec![entry(self.state().applied.index.0 + 1, 2, Vec::from_iter(commands))])
    }

    fn receipt(&self, order: Command) -> Receipt {
        Receipt::of(&self.append([order])[0]).unwrap()
    }
}

#[test]
fn outcomes_rows_and_hash_do_not_depend_on_batching() {
    let (both, waiter) = (
        once(1, decide([write(put(1, "a", "1")), read(1, "a"), write(put(2, "b", "1"))], &[])),
        once(2, put(3, "c", "waited")),
    );
    let malformed = Command { slot: 2, payload: vec![9].into(), ..Command::default() };
    let plain = once(3, put(5, "e", "plain"));
    let commands = [
        vec![put(1, "a", "0")],
        vec![both.clone(), both.clone()],
        vec![decide([put(1, "a", "lost"), malformed].map(write), &[]), both],
        vec![prepare([put(3, "c", "2"), put(3, "kept", "2"), put(4, "d", "lost")])],
        vec![waiter.clone(), prepare([put(2, "b", "lost"), put(4, "d", "lost")])],
        vec![plain.clone()],
        vec![finish(3, true), waiter, plain, finish(4, false)],
        vec![decide([read(3, "kept"), read(3, "c")], &[])],
        vec![prepare([put(9, "f", "lost"), put(10, "foreign", "lost")])],
    ];
    let entries = Vec::from_iter((6..).zip(commands).map(|(index, all)| entry(index, 3, all)));
    let (together, apart) = (fixture(), fixture());
    let outcomes = Vec::from_iter(entries.iter().flat_map(|one| apart.apply(vec![one.clone()])));
    assert_eq!(together.apply(entries), outcomes);
    assert_eq!(together.state(), apart.state());
    let checksum =
        |of: &Fixture| of.machine.reader(GROUP, Freshness::Latest).unwrap().checksum().unwrap();
    assert_eq!(checksum(&together), checksum(&apart));

    let receipt = |place: usize| Receipt::of(&outcomes[place]).unwrap();
    assert!(receipt(1).results[1].ends_with(b"1") && receipt(3).abort.is_some());
    assert_eq!([2, 4, 11].map(|retry| &outcomes[retry]), [1, 1, 8].map(|first| &outcomes[first]));
    assert_eq!(outcomes[6..8], [FROZEN, FROZEN]);
    let version = |answer: &Bytes| protocol::decode_get(answer).unwrap().unwrap().version;
    assert!(version(&receipt(13).results[0]) < version(&receipt(13).results[1]));
    assert_eq!(outcomes[14], CommandOutcome::Rejected(Rejection::SlotNotOwned));
    let keys = [(1, "a"), (2, "b"), (3, "c"), (3, "kept"), (4, "d"), (9, "f")];
    let values = keys.map(|(slot, key)| together.get(slot, key).unwrap_or_default());
    assert_eq!(values, ["1", "1", "waited", "2", "", ""]);
    assert!(together.machine.shards_in_transactions().is_empty());
}

#[test]
fn locks_and_commits_follow_their_slots_and_count_as_data() {
    let source = fixture();
    let is_empty = |of: &Fixture| of.machine.is_empty(of.machine.shard(GROUP).unwrap().record());
    source.append([at(2, Order::Resolve(Resolve::default()))]);
    assert_eq!((source.machine.home(Slot(2)).unwrap().fence, is_empty(&source)), (1, Ok(true)));
    let locks = source.receipt(prepare([put(1, "a", "1"), put(7, "b", "2")])).locks;
    assert_eq!(is_empty(&source), Ok(false));
    source.append([decide([read(9, "c")], &locks)]);

    let (old, mut context) =
        (source.machine.shard(GROUP).unwrap(), Context::from_waker(Waker::noop()));
    let mut waiting = pin!(old.locks().released(&locks[1]));
    assert!(waiting.as_mut().poll(&mut context).is_pending());
    source.split();
    assert!(waiting.poll(&mut context).is_ready());
    assert_eq!([GROUP, CHILD].map(|group| locked(&source.machine, group)), [[1], [7]]);
    let merge = MergeId(7);
    source.change(GROUP, 2, &ShardChange::Prepare { merge, nodes: node1() });
    source.change(CHILD, 2, &ShardChange::Freeze { merge, target: GROUP, nodes: node1() });
    let frozen_at = source.machine.shard(CHILD).unwrap().applied().applied.index;
    source.change(GROUP, 3, &ShardChange::Absorb { merge, source: CHILD, frozen_at });
    assert_eq!(locked(&source.machine, GROUP), [1, 7]);

    source.apply(vec![change(source.state().applied.index.0 + 1, 4, add(2, "node2"))]);
    let (meta, folder) = (source.snapshot(GROUP), tempfile::tempdir().unwrap());
    let (machine, _) = open(folder.path());
    let arrived = fetched(source.send(&meta, &machine));
    machine.install_snapshot(GROUP, ReplicaId(2), &meta, &arrived).unwrap();
    assert_eq!(locked(&machine, GROUP), [1, 7]);
    drop(machine);
    let copy = Fixture { machine: open(folder.path()).0, folder };
    assert_eq!(copy.append([put(7, "b", "3")]), [FROZEN]);

    let shard = copy.machine.shard(GROUP).unwrap();
    let mut waiting = pin!(shard.locks().released(&locks[1]));
    copy.append([finish(1, true)]);
    assert!(waiting.as_mut().poll(&mut context).is_pending());
    copy.append([finish(7, true), prepare([put(7, "b", "lost")])]);
    assert!(waiting.poll(&mut context).is_ready(), "it waits for no later lock");
    copy.append([finish(7, false)]);
    assert_eq!((copy.get(7, "b").unwrap(), shard.locks().homes()), ("2".into(), vec![Slot(9)]));
    assert_eq!(copy.machine.shards_in_transactions().len(), 1);
    copy.append([at(9, Order::Forget(Forget::default()))]);
    assert!(copy.machine.shards_in_transactions().is_empty());
}

#[test]
fn wake_times_appear_at_the_commit_and_never_delay_a_wake() {
    let fixture = switched_to(SETS_WAKES);
    assert_eq!(queued(&fixture), []);
    fixture.append([decide([set(4, 40), set(5, 13)].map(write), &[])]);
    fixture.append([prepare([set(1, 50), set(2, 60), set(3, 70)])]);
    assert_eq!(fixture.append([wake_command(Slot(1), true)]), [FROZEN]);
    assert_eq!(queued(&fixture), []);
    fixture.append([finish(1, true), finish(2, false)]);
    assert_eq!(queued(&fixture), [(50, 1)]);
    fixture.change(GROUP, 2, &ShardChange::SetTime { time_ms: 1 });
    fixture.append([finish(3, true)]);
    assert_eq!(queued(&fixture), [(0, 3), (50, 1)]);
    fixture.append([prepare([set(1, 30)])]);
    fixture.append([finish(1, true), wake_command(Slot(1), true)]);
    assert_eq!(queued(&fixture), [(0, 3)]);
}

#[test]
fn a_lock_holds_back_messages_from_and_to_its_slot_in_rows_of_a_fixed_format() {
    let (fixture, letters) = super::mail::after_sending(&[">00+1"]);
    let sending = super::mail::client("t", ">00+2");
    let slot = Slot(sending.slot);
    let sent = || {
        let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
        reader.mail_head(slot).unwrap().last
    };
    let (before, prepare) = (sent(), prepare([sending]));
    let locks = fixture.receipt(prepare.clone()).locks;
    let deliver = mail::Order::Deliver(Deliver::of(&letters, "").unwrap());
    let deliver = deliver.into_command(KeyspaceId::DEFAULT, slot, false);
    assert_eq!((fixture.append([deliver.clone()]), sent()), (vec![FROZEN], before));
    let decide = decide([write(super::mail::client("a", "+3"))], &locks);
    fixture.receipt(decide.clone());
    let view = ReadView::Latest(Arc::clone(fixture.machine.storage()));
    let row = |slot, key| view.transaction_row(slot, key).unwrap().unwrap().to_vec();
    let (lock, home) = (row(slot, LOCK_KEY), row(Slot(decide.slot), HOME_KEY));
    let outcomes = fixture.append([finish(slot.0, true), deliver]);
    assert!(matches!(outcomes[1], CommandOutcome::Applied(_)));
    assert_eq!(sent(), before + 1);
    let samples = [
        ("lock", lock),
        ("home", home),
        ("prepare", prepare.encode_to_vec()),
        ("decide", decide.encode_to_vec()),
        ("finish", finish(slot.0, true).encode_to_vec()),
        ("state hash", fixture.state().state_hash.to_le_bytes().to_vec()),
    ];
    check_stored("transactions", &samples.into());
}

#[test]
fn only_a_write_that_changes_locks_has_a_racing_reader_look_for_them() {
    let fixture = fixture();
    let (shard, before) = (fixture.machine.shard(GROUP).unwrap(), fixture.state().applied.index);
    fixture.append([put(1, "a", "1")]);
    assert!(!shard.locks().has_changed_after(before));
    fixture.append([prepare([put(1, "a", "2")])]);
    assert!(shard.locks().has_changed_after(before));
    assert!(!shard.locks().has_changed_after(fixture.state().applied.index));
}

#[test]
fn a_trial_goes_by_the_locks_of_its_snapshot() {
    let fixture = switched_to(SETS_WAKES);
    fixture.append([prepare([set(1, 50)])]);
    let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    fixture.append([finish(1, true)]);
    let shortage =
        Shortage { is_disk_full: false, has_deletes: false, time_ms: 2, method_of: |_| 0 };
    let verdicts = reader.try_commands(&[set(1, 60)], shortage).unwrap();
    assert_eq!(verdicts, [Verdict::Rejected(Rejection::Frozen)]);
}

#[test]
fn a_query_sees_nothing_that_earlier_calls_left_in_a_reused_instance() {
    for name in ["name=counting", "name=kv"] {
        let fixture = switched_to(&COUNTS_CALLS.replace("name=counting", name));
        let results =
            fixture.receipt(decide([write(set(1, 0)), read(1, ""), read(1, "")], &[])).results;
        assert_eq!((results[1][0], results[2][0]), (1, 1), "{name}");
    }
}

#[test]
fn an_oversized_part_fails_and_no_command_runs_behind_one_that_found_the_entry_full() {
    let fixture = switched_to(COUNTS_CALLS);
    let many = |count| vec![set(1, 0); count];
    let failure = fixture.receipt(prepare(many(17))).abort.unwrap().failure();
    assert_eq!(failure.kind, FailureKind::MemoryLimit as u32, "{failure:?}");
    assert!(locked(&fixture.machine, GROUP).is_empty());
    let part = decide(many(9).into_iter().map(write), &[]);
    let outcomes = fixture.append(vec![part; 3]);
    assert!(Receipt::of(&outcomes[1]).unwrap().abort.is_none() && outcomes[2] == FULL);
    for slot in [1, 2] {
        fixture.append([prepare([set(slot, 0)])]);
        let outcomes =
            fixture.append([vec![finish(slot, true)], many(17), vec![set(2, 0)]].concat());
        assert!(outcomes[16] != FULL && outcomes[17..] == [FULL, FULL], "with slot {slot} locked");
    }
}
