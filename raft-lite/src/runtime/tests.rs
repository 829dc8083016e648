//! The threads at work: one voter a group, in-memory logs.

mod backlog;
mod changes;
mod cluster;
mod deferring;
mod disk;
mod halts;
mod idle;
mod order;
mod sharing;
mod slow;
mod tenants;
mod together;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::mpsc,
    thread,
    time::Duration,
};

use bytes::Bytes;

use disk::{Disk, DiskLog, Use};

use super::*;
use crate::{
    ApplyError, ChangeScope, Command, CommandOutcome, Effects, Entry, EntryKind, GroupEntries,
    INITIAL_POSITION, Index, Membership, MemoryLogStore, NoTransport, NodeId, Proposal, Rejection,
    ReplicaId, ReplicaRecord, SnapshotMeta, SnapshotReply, Stopped, SystemClock, Tenant,
    applier::ApplyTask,
};

/// Longer than anything here takes on the slowest machine.
const PATIENCE: Duration = Duration::from_secs(30);
/// A command that the state machine can not apply.
const POISON: &[u8] = b"poison";

/// A command after whose entry the state machine stops, and is called again with the rest.
const HEAVY: &[u8] = b"heavy";

/// A command that waits at a gate of its own.
const SLOW: &[u8] = b"slow";

/// A command that takes two milliseconds of processor time.
const COMPUTES: &[u8] = b"computes";

/// A group whose record is brought to the disk when something is applied to it.
const NEWCOMER: GroupId = GroupId(77);

type Answer = Result<Vec<CommandOutcome>, RequestError>;

/// Echoes each command once the gate is open. A structural change holds a group id: it creates that
/// group, or removes it if it is here. An empty change only takes effect.
#[derive(Default)]
struct Echo {
    gate: parking_lot::RwLock<()>,
    epochs: Mutex<BTreeMap<GroupId, u64>>,
    buried: Mutex<BTreeSet<GroupId>>,
    /// Groups whose changes lack something.
    lacking: Mutex<BTreeSet<GroupId>>,
    disk: Arc<Disk>,
    expensive: Mutex<Vec<GroupId>>,
    /// Holds up commands that are `SLOW`.
    slow_gate: parking_lot::RwLock<()>,
    /// The groups of each batch that changed an epoch.
    flushed: Mutex<Vec<Vec<u64>>>,
    fails_flush: AtomicBool,
}

impl Echo {
    fn change(&self, group: GroupId, entry: &Entry, effects: &mut Effects) {
        let mut epochs = self.epochs.lock();
        let epoch = epochs.entry(group).or_insert(1);
        if entry.epoch != *epoch {
            effects.outcomes.push(CommandOutcome::Rejected(Rejection::StaleEpoch));
            return;
        }
        *epoch += 1;
        effects.epochs.insert(group, Epoch(*epoch));
        effects.outcomes.push(CommandOutcome::Applied(Bytes::new()));
        let Some(other) = entry.structural.first().copied().map(u64::from) else { return };
        if epochs.insert(GroupId(other), 1).is_none() {
            effects.born.push(descriptor(other, false));
        } else {
            self.buried.lock().insert(GroupId(other));
            effects.gone.push((GroupId(other), ReplicaId(other)));
        }
    }
}

impl StateMachine for Echo {
    fn apply(&self, batch: &[GroupEntries], effects: &mut Effects) -> Result<(), ApplyError> {
        let _passed = self.gate.read();
        if batch.iter().any(|entries| entries.group == NEWCOMER) {
            self.disk.access(Use::Record);
        }
        for (place, group) in batch.iter().enumerate() {
            for (applied, entry) in (1..).zip(&group.entries) {
                for command in &entry.commands {
                    if command.payload == SLOW {
                        drop(self.slow_gate.read());
                    }
                    if command.payload == COMPUTES {
                        let end = cores::thread_cpu_time() + Duration::from_millis(2);
                        while cores::thread_cpu_time() < end {}
                    }
                    if command.payload == POISON {
                        let message = "poisoned".to_owned();
                        return Err(ApplyError { group: group.group, message });
                    }
                    effects.outcomes.push(CommandOutcome::Applied(command.payload.clone()));
                }
                if entry.kind == EntryKind::Structural as i32 {
                    self.change(group.group, entry, effects);
                }
                if entry.commands.iter().any(|command| command.payload == HEAVY) {
                    effects.stopped = Some(Stopped { group: place, entries: applied });
                    return Ok(());
                }
            }
        }
        effects.is_written = true;
        if !effects.epochs.is_empty() {
            self.flushed.lock().push(batch.iter().map(|entries| entries.group.0).collect());
            if self.fails_flush.swap(false, Ordering::Relaxed) {
                return Err(ApplyError { group: batch[0].group, message: "no space".to_owned() });
            }
        }
        Ok(())
    }

    fn change_scope(&self, change: &Entry) -> ChangeScope {
        match change.structural[..] {
            [] => ChangeScope::Own,
            [other] => ChangeScope::With(GroupId(other.into())),
            _ => ChangeScope::Alone,
        }
    }

    fn change_lacks(&self, group: GroupId, _change: &Entry) -> Option<String> {
        self.lacking.lock().contains(&group).then(|| "a test holds it back".to_owned())
    }

    fn tenant(&self, group: GroupId) -> Tenant {
        Tenant(group.0 / 1000)
    }

    fn expensive_groups(&self) -> Vec<GroupId> {
        self.expensive.lock().clone()
    }

    fn request_flush(&self) {
        self.disk.access(Use::Flush);
    }

    fn time_ms(&self, _group: GroupId) -> u64 {
        0
    }

    fn persisted_index(&self, _group: GroupId) -> Result<Index, ApplyError> {
        self.disk.access(Use::LookUp);
        Ok(INITIAL_POSITION.index)
    }

    fn make_snapshot(&self, _group: GroupId, _reply: SnapshotReply) {
        unreachable!("nobody lags behind")
    }

    fn release_snapshot(&self, _group: GroupId, _snapshot: &SnapshotMeta) {
        self.disk.access(Use::Release);
    }

    fn admits_snapshot(&self, _: GroupId, _: ReplicaId, _: &SnapshotMeta) -> bool {
        true
    }

    fn never_lost(&self, _group: GroupId) -> bool {
        true
    }

    fn install_snapshot(
        &self,
        _group: GroupId,
        _replica: ReplicaId,
        _snapshot: &SnapshotMeta,
        _fetched: &Bytes,
    ) -> Result<GroupDescriptor, ApplyError> {
        unreachable!("there is no other node")
    }

    fn discard_fetched(&self, _fetched: &Bytes) {}

    fn destroy_replica(&self, _group: GroupId, _replica: ReplicaId) -> Result<(), ApplyError> {
        Ok(())
    }

    fn last_destroyed(&self, group: GroupId) -> Option<ReplicaId> {
        self.buried.lock().contains(&group).then_some(ReplicaId(group.0))
    }
}

struct Fixture {
    raft: Arc<MultiRaft>,
    machine: Arc<Echo>,
    log: Arc<MemoryLogStore>,
}

fn descriptor(group: u64, started: bool) -> GroupDescriptor {
    let record = ReplicaRecord { applied: INITIAL_POSITION, started, applied_by_snapshot: false };
    GroupDescriptor {
        group: GroupId(group),
        replica: ReplicaId(group),
        membership: Membership::of_voters(BTreeMap::from([(ReplicaId(group), NodeId(1))])),
        epoch: Epoch(1),
        record,
        halted: None,
    }
}

fn start_with(config: Config, descriptors: Vec<GroupDescriptor>) -> Fixture {
    start_on(config, descriptors, Arc::new(NoTransport))
}

fn start_on(
    config: Config,
    descriptors: Vec<GroupDescriptor>,
    transport: Arc<dyn Transport>,
) -> Fixture {
    let machine = Arc::new(Echo::default());
    let log = Arc::new(MemoryLogStore::new());
    let parts = Parts {
        log: Arc::new(DiskLog { store: Arc::clone(&log), disk: Arc::clone(&machine.disk) }),
        state_machine: Arc::clone(&machine) as _,
        transport,
        clock: Arc::new(SystemClock),
    };
    let raft = Arc::new(MultiRaft::start(config, parts, descriptors).unwrap());
    Fixture { raft, machine, log }
}

fn start() -> Fixture {
    start_with(Config::default(), vec![descriptor(1, false), descriptor(2, false)])
}

impl Fixture {
    fn propose(&self, group: u64, payloads: &[&'static [u8]]) -> mpsc::Receiver<Answer> {
        self.propose_what(false, group, payloads)
    }

    fn propose_what(
        &self,
        makes_room: bool,
        group: u64,
        payloads: &[&'static [u8]],
    ) -> mpsc::Receiver<Answer> {
        let (sender, receiver) = mpsc::channel();
        let command = |payload: &&'static [u8]| Command {
            payload: Bytes::from_static(payload),
            ..Command::default()
        };
        self.raft.propose(Proposal {
            group: GroupId(group),
            commands: payloads.iter().map(command).collect(),
            makes_room,
            output_bytes: 0,
            reply: PendingReply::new(Box::new(move |answer| drop(sender.send(answer)))),
        });
        receiver
    }

    fn change(&self, group: u64, epoch: u64, other: u8) -> Answer {
        self.begin_change(group, epoch, &[other]).recv_timeout(PATIENCE).unwrap()
    }

    fn begin_change(&self, group: u64, epoch: u64, what: &[u8]) -> mpsc::Receiver<Answer> {
        let (sender, receiver) = mpsc::channel();
        let reply = Box::new(move |answer| drop(sender.send(answer)));
        self.raft.change_group(GroupId(group), Epoch(epoch), Bytes::copy_from_slice(what), reply);
        receiver
    }

    /// Waits until a group leads here, or until it has no replica here.
    fn await_led(&self, group: u64, is_led: bool) {
        let began = Instant::now();
        let is_so = || match self.raft.status(GroupId(group)) {
            Some(_) => is_led && self.raft.could_read(GroupId(group)),
            None => !is_led,
        };
        while !is_so() {
            assert!(began.elapsed() < PATIENCE, "group {group}: {is_led}");
            thread::yield_now();
        }
    }

    fn read(&self, group: u64) -> Result<Index, RequestError> {
        let (sender, receiver) = mpsc::channel();
        self.raft.read(GroupId(group), Box::new(move |answer| drop(sender.send(answer))));
        receiver.recv_timeout(PATIENCE).unwrap()
    }
}

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "still not so: {what}");
        thread::sleep(Duration::from_millis(1));
    }
}

fn echo(payloads: &[&'static [u8]]) -> Answer {
    Ok(payloads.iter().map(|p| CommandOutcome::Applied(Bytes::from_static(p))).collect())
}

#[test]
fn each_proposal_gets_the_outcomes_of_its_own_commands() {
    let fixture = start();
    let answers: Vec<_> = (0..200)
        .map(|i| match i % 3 {
            0 => (fixture.propose(1, &[b"a", b"b"]), echo(&[b"a", b"b"])),
            1 => (fixture.propose(1, &[b"c"]), echo(&[b"c"])),
            _ => (fixture.propose(2, &[b"d", b"e", b"f"]), echo(&[b"d", b"e", b"f"])),
        })
        .collect();
    for (answer, expected) in answers {
        assert_eq!(answer.recv_timeout(PATIENCE).unwrap(), expected);
    }
}

#[test]
fn a_proposal_without_commands_is_an_entry_that_is_applied() {
    let fixture = start();
    let before = fixture.read(1).unwrap();
    let answer = fixture.propose(1, &[]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(answer, Ok(Vec::new()));
    assert_eq!(fixture.read(1).unwrap(), before.next());
    let gate = fixture.machine.gate.write();
    let waiting = [&[b"a" as &[u8]][..], &[], &[b"b", b"c"]];
    let answers = waiting.map(|payloads| fixture.propose(1, payloads));
    drop(gate);
    for (payloads, answer) in waiting.iter().zip(answers) {
        assert_eq!(answer.recv_timeout(PATIENCE).unwrap(), echo(payloads));
    }
}

#[test]
fn waiting_proposals_share_entries_and_one_write() {
    let fixture = start();
    fixture.propose(1, &[b"first"]).recv_timeout(PATIENCE).unwrap().unwrap();
    let before = fixture.raft.status(GroupId(1)).unwrap().commit;
    let answers: Vec<_> = (0..1000).map(|_| fixture.propose(1, &[b"x"])).collect();
    for answer in answers {
        answer.recv_timeout(PATIENCE).unwrap().unwrap();
    }
    let entries = fixture.raft.status(GroupId(1)).unwrap().commit.0 - before.0;
    assert!(entries < 1000, "1000 proposals took {entries} entries");
}

#[test]
fn what_the_state_machine_leaves_is_given_to_it_again() {
    let fixture = start();
    fixture.propose(1, &[b"first"]).recv_timeout(PATIENCE).unwrap().unwrap();
    let gate = fixture.machine.gate.write();
    let payloads: Vec<&[&[u8]]> = vec![&[b"a", HEAVY], &[b"b"], &[HEAVY], &[], &[HEAVY, b"c"]];
    let answers: Vec<_> = (0..60)
        .map(|i| {
            let commands = payloads[i % payloads.len()];
            // Not all into one entry: the worker has time for a round now and then.
            if i % 7 == 0 {
                thread::sleep(Duration::from_millis(2));
            }
            (fixture.propose(1 + i as u64 % 2, commands), commands)
        })
        .collect();
    drop(gate);
    for (answer, commands) in answers {
        assert_eq!(answer.recv_timeout(PATIENCE).unwrap(), echo(commands));
    }
    assert!(fixture.read(1).unwrap() >= fixture.raft.status(GroupId(1)).unwrap().commit);
}

#[test]
fn a_read_sees_what_was_acknowledged() {
    let fixture = start();
    fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE).unwrap().unwrap();
    let acknowledged = fixture.raft.status(GroupId(1)).unwrap().applied;
    assert!(fixture.read(1).unwrap() >= acknowledged);
    assert!(fixture.raft.could_read(GroupId(1)));
}

#[test]
fn what_exceeds_the_budget_is_refused_at_once() {
    let config = Config { proposal_budget_bytes: 1000, ..Config::default() };
    let fixture = start_with(config, vec![descriptor(1, false)]);
    let held = fixture.machine.gate.write();
    let answers: Vec<_> = (0..100).map(|_| fixture.propose(1, &[b"x"])).collect();
    let at_once: Vec<_> = answers.iter().map(|answer| answer.try_recv()).collect();
    let refused = |answer: &&Result<Answer, _>| **answer == Ok(Err(RequestError::Overloaded));
    assert!(at_once.iter().filter(refused).count() >= 80, "{at_once:?}");
    drop(held);
    let let_in = answers.iter().filter(|a| a.recv_timeout(PATIENCE).is_ok_and(|a| a.is_ok()));
    assert!(let_in.count() >= 5);
    let after = fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(after, echo(&[b"x"]));
}

#[test]
fn while_the_disk_is_nearly_full_only_what_makes_room_is_taken() {
    let fixture = start();
    let answer = |makes_room| {
        let waiting = fixture.propose_what(makes_room, 1, &[b"x"]);
        waiting.recv_timeout(PATIENCE).unwrap()
    };
    assert_eq!(answer(false), echo(&[b"x"]));
    fixture.raft.set_disk_full(true);
    assert_eq!(answer(false), Err(RequestError::DiskFull { node: NodeId(1) }));
    assert_eq!(answer(true), echo(&[b"x"]));
    assert!(fixture.read(1).is_ok());
    fixture.raft.set_disk_full(false);
    assert_eq!(answer(false), echo(&[b"x"]));
}

#[test]
fn requests_are_answered_when_the_node_stops() {
    let fixture = start();
    let held = fixture.machine.gate.write();
    let waiting = fixture.propose(1, &[b"x"]);
    let raft = Arc::clone(&fixture.raft);
    let stopping = thread::spawn(move || raft.shutdown());
    drop(held);
    stopping.join().unwrap();
    // It is answered whether or not it was applied before the applier stopped.
    waiting.recv_timeout(PATIENCE).unwrap().ok();
    let late = fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(late, Err(RequestError::Stopping));
    assert_eq!(fixture.read(2), Err(RequestError::Stopping));
}

#[test]
fn a_log_that_belongs_to_nobody_is_removed() {
    let fixture = start();
    fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE).unwrap().unwrap();
    fixture.raft.shutdown();
    let parts = Parts {
        log: Arc::clone(&fixture.log) as _,
        state_machine: Arc::clone(&fixture.machine) as _,
        transport: Arc::new(NoTransport),
        clock: Arc::new(SystemClock),
    };
    let descriptors = vec![descriptor(1, true)];
    let raft = MultiRaft::start(Config::default(), parts, descriptors).unwrap();
    assert_eq!(fixture.log.groups(), [GroupId(1)]);
    assert!(raft.status(GroupId(2)).is_none());
}
