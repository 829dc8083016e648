//! Changes of many shards share a flush, with `raft-lite`'s threads driving the machine.

use std::{fs, sync::mpsc, thread, time::Instant};

use raft_lite::{
    Config, MemoryLogStore, MultiRaft, NoTransport, Parts, PendingReply, Proposal, ProposalReply,
    RequestError, SystemClock,
};

use super::{conformance::image_of, *};

const PATIENCE: Duration = Duration::from_secs(60);
/// Groups 1 to this one change.
const CHANGED: u32 = 32;
/// A group that does not change.
const BYSTANDER: u32 = CHANGED + 1;

type Answer = Result<Vec<CommandOutcome>, RequestError>;

fn reply() -> (ProposalReply, mpsc::Receiver<Answer>) {
    let (sender, receiver) = mpsc::channel();
    let reply: ProposalReply = Box::new(move |answer: Answer| drop(sender.send(answer)));
    (reply, receiver)
}

#[track_caller]
fn await_applied(answer: &mpsc::Receiver<Answer>) {
    let outcomes = answer.recv_timeout(PATIENCE).unwrap().unwrap();
    assert!(matches!(outcomes[..], [CommandOutcome::Applied(_)]), "{outcomes:?}");
}

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "still not so: {what}");
        thread::yield_now();
    }
}

/// The shard with this number, which owns the slot of twice that number and the next.
fn record(number: u32, plugin: PluginId) -> ShardRecord {
    let shard = ShardDescriptor {
        group: GroupId(number.into()),
        name: format!("shard_{number}"),
        epoch: Epoch(1),
        slots: vec![SlotRange { start: Slot(2 * number), end: Slot(2 * number + 2) }],
        membership: Membership::of_voters([(ReplicaId(1), node_number("node1"))].into()),
        nodes: [(node_number("node1"), "node1".to_owned())].into(),
        plugin,
        ..ShardDescriptor::default()
    };
    let local = ReplicaState { replica: ReplicaId(1), started: false, applied_by_snapshot: false };
    ShardRecord { shard, local }
}

fn write_to(raft: &MultiRaft, number: u32) {
    let (reply, answer) = reply();
    let (group, commands) = (GroupId(number.into()), vec![put(2 * number, "a", "1")]);
    let reply = PendingReply::new(reply);
    raft.propose(Proposal { group, commands, makes_room: false, output_bytes: 0, reply });
    await_applied(&answer);
}

/// Proposes a split of a shard with an even number, or a new learner of another, and waits until
/// that is committed.
fn commit_change(raft: &MultiRaft, number: u32) -> mpsc::Receiver<Answer> {
    let group = GroupId(number.into());
    let commit = || raft.status(group).unwrap().commit;
    let (before, (reply, answer)) = (commit(), reply());
    if number.is_multiple_of(2) {
        let slots = vec![SlotRange { start: Slot(2 * number), end: Slot(2 * number + 1) }];
        let (child, name) = (GroupId(100 + group.0), format!("child_{number}"));
        let split = ShardChange::Split { child, name, slots };
        raft.change_group(group, Epoch(1), split.encode(), reply);
    } else {
        raft.change_members(group, Epoch(1), add(2, "node2"), reply);
    }
    wait_until("the change is committed", || commit() > before);
    answer
}

/// The shards that a kill would leave now.
fn shards_on_disk(folder: &Path) -> Vec<ShardDescriptor> {
    let copy = tempfile::tempdir().unwrap();
    for (path, bytes) in image_of(&folder.join("state")) {
        fs::write(copy.path().join(path.file_name().unwrap()), bytes).unwrap();
    }
    let storage = Storage::open(copy.path(), StorageOptions::default()).unwrap();
    storage.records().unwrap().into_iter().map(|record| record.shard).collect()
}

#[test]
fn changes_of_many_shards_at_once_share_flushes_and_survive_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let (machine, plugins) = open(folder.path());
    let plugin = plugins.add(DEFAULT_PLUGIN, Path::new("embedded")).unwrap();
    machine.create((1..=BYSTANDER).map(|number| record(number, plugin)).collect(), None).unwrap();
    let parts = Parts {
        log: Arc::new(MemoryLogStore::new()),
        state_machine: Arc::clone(&machine) as _,
        transport: Arc::new(NoTransport),
        clock: Arc::new(SystemClock),
    };
    let raft = MultiRaft::start(Config::default(), parts, machine.descriptors().unwrap()).unwrap();
    for number in 1..=BYSTANDER {
        wait_until("the shard is led", || raft.could_read(GroupId(number.into())));
        write_to(&raft, number);
    }

    let before = machine.storage.flushes();
    // The first change waits for this lock, and the others queue up behind it.
    let turn = machine.changing.lock();
    let answers: Vec<_> = (1..=CHANGED).map(|number| commit_change(&raft, number)).collect();
    // The applier passes the changes on before it comes to this write.
    write_to(&raft, BYSTANDER);
    drop(turn);
    answers.iter().for_each(await_applied);
    let flushes = machine.storage.flushes() - before;
    assert!((1..=4).contains(&flushes), "{CHANGED} changes took {flushes} flushes");

    let found = shards_on_disk(folder.path());
    let changed = found.iter().filter(|shard| shard.epoch == Epoch(2)).count();
    assert_eq!(changed, (CHANGED + CHANGED / 2) as usize, "the changed shards and the children");
    let published: Vec<_> =
        machine.shards().iter().map(|shard| shard.record.shard.clone()).collect();
    assert_eq!(found, published);
}
