//! Sessions on a real database, in batches cut in several ways.

use std::ops::ControlFlow;

use bytes::Bytes;
use raft_kv_storage::StorageOptions;
use raft_lite::CommandFailure;

use super::*;

const SLOT: u32 = 3;

fn command(sequence: u64, acked_below: u64, not_after_ms: u64) -> Command {
    Command { slot: SLOT, session: 9, sequence, acked_below, not_after_ms, ..Default::default() }
}

fn applied(text: &'static str) -> CommandOutcome {
    CommandOutcome::Applied(Bytes::from_static(text.as_bytes()))
}

fn failed() -> CommandOutcome {
    CommandOutcome::Failed(CommandFailure { kind: 1, code: 7, message: "no".into() })
}

struct Fixture {
    storage: Storage,
    sessions: Sessions,
    _folder: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
        Fixture { storage, sessions: Sessions::default(), _folder: folder }
    }

    /// Admits commands as one batch at a time; those that run have the outcomes
    /// given, in order.
    fn batch(
        &mut self,
        now_ms: u64,
        commands: &[Command],
        outcomes: &[CommandOutcome],
    ) -> Vec<Admission> {
        let mut rows = BatchRows::default();
        rows.begin_entry();
        let mut calls = 0;
        let mut admissions = Vec::new();
        for command in commands {
            let admitted = self.sessions.admit(&mut rows, &self.storage, command, (now_ms, calls));
            let admitted = admitted.unwrap();
            calls += usize::from(admitted == Admission::Run);
            admissions.push(admitted);
        }
        assert_eq!(calls, outcomes.len());
        let mut writes = WriteSet::new();
        rows.finish(outcomes, &mut writes);
        self.storage.write(writes).unwrap();
        self.sessions.keep(rows);
        admissions
    }

    /// Drops the cache, as a restart would.
    fn forget(&mut self) {
        self.sessions = Sessions::default();
    }

    fn rows(&self) -> usize {
        let mut count = 0;
        let mut row = |_, _: &[u8]| {
            count += 1;
            ControlFlow::Continue(())
        };
        self.storage.sessions((Slot(SLOT), 0), &mut row).unwrap();
        count
    }
}

#[test]
fn a_command_sent_again_has_its_first_outcome() {
    let mut fixture = Fixture::new();
    let commands = [command(3, 0, 100), command(1, 0, 100), command(2, 0, 100)];
    let outcomes = [applied("three"), failed(), applied("two")];
    assert!(fixture.batch(10, &commands, &outcomes).iter().all(|a| *a == Admission::Run));
    for _ in 0..2 {
        let again = fixture.batch(20, &commands, &[]);
        let known: Vec<_> = outcomes.iter().cloned().map(Admission::Known).collect();
        assert_eq!(again, known);
        fixture.forget();
    }
}

#[test]
fn the_same_command_twice_in_a_batch_runs_once() {
    let mut fixture = Fixture::new();
    let commands = [command(1, 0, 100), command(2, 0, 100), command(1, 0, 100)];
    let admissions = fixture.batch(10, &commands, &[applied("one"), applied("two")]);
    assert_eq!(admissions, [Admission::Run, Admission::Run, Admission::SameAs(0)]);
}

#[test]
fn what_the_client_has_is_forgotten_and_not_run_again() {
    let mut fixture = Fixture::new();
    fixture.batch(10, &[command(1, 0, 100)], &[applied("one")]);
    fixture.batch(10, &[command(2, 2, 100)], &[applied("two")]);
    let late = fixture.batch(10, &[command(1, 0, 100)], &[]);
    assert_eq!(late, [Admission::Rejected(Rejection::Answered)]);
    let row = fixture.sessions.rows[&(Slot(SLOT), 9)].row.as_ref().expect("it is cached again");
    assert_eq!(row.weight(), 2, "a row with one outcome");
}

#[test]
fn a_batch_that_is_never_stored_leaves_no_trace_and_loses_no_outcome() {
    let mut fixture = Fixture::new();
    fixture.batch(10, &[command(1, 0, 100)], &[applied("one")]);
    let mut rows = BatchRows::default();
    rows.begin_entry();
    let second = command(2, 2, 100);
    let admitted = fixture.sessions.admit(&mut rows, &fixture.storage, &second, (10, 0));
    assert_eq!(admitted.unwrap(), Admission::Run);
    drop(rows);
    let again = fixture.batch(10, &[command(1, 0, 100), command(2, 0, 100)], &[applied("two")]);
    assert_eq!(again, [Admission::Known(applied("one")), Admission::Run]);
    assert_eq!(fixture.sessions.held, 3, "a row with two outcomes");
}

#[test]
fn a_command_whose_time_has_passed_is_rejected() {
    let mut fixture = Fixture::new();
    fixture.batch(10, &[command(1, 0, 100)], &[applied("one")]);
    let late = fixture.batch(101, &[command(1, 0, 100), command(2, 0, 100)], &[]);
    let expired = Admission::Rejected(Rejection::Expired);
    assert_eq!(late, [expired.clone(), expired]);
}

#[test]
fn a_session_is_forgotten_once_all_its_commands_time_has_passed() {
    let mut fixture = Fixture::new();
    fixture.batch(10, &[command(1, 0, 100)], &[applied("one")]);
    fixture.batch(10, &[command(2, 2, 200)], &[applied("two")]);
    for (now, left) in [(200, 1), (201, 0)] {
        fixture.forget();
        let mut rows = BatchRows::default();
        let swept = fixture.sessions.sweep(&mut rows, &fixture.storage, Slot(SLOT), now);
        swept.unwrap();
        let mut writes = WriteSet::new();
        rows.finish(&[], &mut writes);
        fixture.storage.write(writes).unwrap();
        assert_eq!(fixture.rows(), left, "at {now}");
    }
}

fn long(byte: u8, bytes: usize) -> CommandOutcome {
    CommandOutcome::Applied(vec![byte; bytes].into())
}

#[test]
fn a_long_outcome_is_stored_by_itself_until_it_is_acknowledged() {
    let mut fixture = Fixture::new();
    let (first, second) = (long(1, 65), long(2, MAX_KEPT_BYTES));
    let commands = [command(1, 0, 100), command(2, 0, 100)];
    fixture.batch(10, &commands, &[first.clone(), second.clone()]);
    fixture.forget();
    let again = fixture.batch(10, &commands, &[]);
    assert_eq!(again, [first, second].map(Admission::Known));
    let stored = |fixture: &Fixture, sequence| {
        fixture.storage.outcome((Slot(SLOT), 9), sequence, |outcome| outcome.is_some()).unwrap()
    };
    assert!(stored(&fixture, 1) && stored(&fixture, 2));
    let bytes = fixture.storage.session((Slot(SLOT), 9), |row| row.unwrap().len()).unwrap();
    assert!(bytes < 100, "the row has {bytes} bytes");
    fixture.batch(10, &[command(3, 2, 100)], &[applied("three")]);
    assert!(!stored(&fixture, 1) && stored(&fixture, 2));
    let mut rows = BatchRows::default();
    fixture.sessions.sweep(&mut rows, &fixture.storage, Slot(SLOT), 101).unwrap();
    let mut writes = WriteSet::new();
    rows.finish(&[], &mut writes);
    fixture.storage.write(writes).unwrap();
    assert!(!stored(&fixture, 2), "it goes with its row");
}

#[test]
fn an_outcome_too_long_to_keep_is_told_as_such_however_often_it_is_asked_for() {
    let mut fixture = Fixture::new();
    let large = long(1, MAX_KEPT_BYTES + 1);
    fixture.batch(10, &[command(1, 0, 100)], std::slice::from_ref(&large));
    let not_kept = CommandOutcome::Rejected(Rejection::AnswerNotKept);
    assert_eq!(fixture.batch(10, &[command(1, 0, 100)], &[]), [Admission::Known(not_kept.clone())]);
    // Within a batch it is the same.
    assert_eq!(answer_again(&large), not_kept);
    assert_eq!(answer_again(&applied("short")), applied("short"));
}

#[test]
fn a_number_that_comes_with_another_command_is_refused() {
    let mut fixture = Fixture::new();
    let with = |fingerprint| Command { fingerprint, ..command(1, 0, 100) };
    let other = Admission::Rejected(Rejection::OtherCommand);
    let together = fixture.batch(10, &[with(0x0100_0001), with(0x0100_0002)], &[applied("one")]);
    assert_eq!(together, [Admission::Run, other.clone()]);
    let known = Admission::Known(applied("one"));
    let later = [with(0x0100_0002), with(0x0100_0001), with(0), with(0x0200_0002)];
    let expected = [other, known.clone(), known.clone(), known];
    assert_eq!(fixture.batch(10, &later, &[]), expected, "only equal kinds can be compared");
}

#[test]
fn a_session_has_only_so_many_outcomes_open() {
    let mut fixture = Fixture::new();
    let most = MAX_OUTCOMES as u64;
    let commands: Vec<_> = (1..=most + 1).map(|sequence| command(sequence, 0, 100)).collect();
    let outcomes = vec![applied("x"); MAX_OUTCOMES];
    let admissions = fixture.batch(10, &commands, &outcomes);
    assert_eq!(admissions.last(), Some(&Admission::Rejected(Rejection::SessionFull)));
    // A client that acknowledges its outcomes can continue.
    let next = fixture.batch(10, &[command(most + 1, most, 100)], &[applied("x")]);
    assert_eq!(next, [Admission::Run]);
}

#[test]
fn what_sessions_cost_one_entry_is_bounded() {
    let mut fixture = Fixture::new();
    let of = |session| Command { session, ..command(1, 0, 100) };
    let open = 100_000;
    for session in 1..=3 {
        let commands: Vec<_> =
            (1..=open).map(|sequence| Command { session, ..command(sequence, 0, 100) }).collect();
        fixture.batch(10, &commands, &vec![applied("x"); open as usize]);
    }
    let admissions = fixture.batch(10, &[of(1), of(2), of(3)], &[]);
    assert!(matches!(admissions[1], Admission::Known(_)), "two fit: {admissions:?}");
    assert_eq!(admissions[2], Admission::Rejected(Rejection::EntryFull));
    // Descending sequence numbers make each insert shift all later outcomes.
    let down = (0..1000).map(|i| command(1_000_000 - i, 0, 100));
    let row: Vec<_> = (1..=open).map(|sequence| command(2_000_000 + sequence, 0, 100)).collect();
    fixture.batch(10, &row, &vec![applied("x"); open as usize]);
    let mut rows = BatchRows::default();
    rows.begin_entry();
    let admit = |command: Command| {
        fixture.sessions.admit(&mut rows, &fixture.storage, &command, (10, 0)).unwrap()
    };
    let ran = down.map(admit).filter(|admission| *admission == Admission::Run).count();
    assert!((1..10).contains(&ran), "{ran} ran");
}

#[test]
fn answers_that_are_given_again_are_bounded_by_their_bytes() {
    let mut fixture = Fixture::new();
    let most = MAX_ENTRY_BYTES / MAX_KEPT_BYTES;
    let commands: Vec<_> =
        (1..=2 * most as u64).map(|sequence| command(sequence, 0, 100)).collect();
    fixture.batch(10, &commands, &vec![long(1, MAX_KEPT_BYTES); commands.len()]);
    let mut rows = BatchRows::default();
    rows.begin_entry();
    let admit = |command: &Command| {
        fixture.sessions.admit(&mut rows, &fixture.storage, command, (10, 0)).unwrap()
    };
    let is_known = |admission: &Admission| matches!(admission, Admission::Known(_));
    let again = commands.iter().map(admit).filter(is_known).count();
    assert!((most / 2..=most).contains(&again), "{again} were answered again");
    assert!(rows.bytes() >= again * MAX_KEPT_BYTES, "the batch does not know what it holds");
}

/// One test for both caps, because the node's count is shared by all tests of the process.
#[test]
fn the_cache_is_dropped_beyond_its_caps_and_loses_no_outcome() {
    // Adds a row of this weight, and gives what the cache holds then.
    let add = |fixture: &mut Fixture, session: u64, weight: usize| {
        let of = |sequence| Command { session, ..command(sequence, 0, 100) };
        let commands: Vec<_> = (1..weight as u64).map(of).collect();
        fixture.batch(10, &commands, &vec![applied("x"); commands.len()]);
        let held = fixture.sessions.held;
        let rows = fixture.sessions.rows.values().filter_map(|cached| cached.row.as_ref());
        assert_eq!(held, rows.map(Row::weight).sum::<usize>());
        held
    };
    let mut shard = Fixture::new();
    assert_eq!(add(&mut shard, 1, MOST_IN_MEMORY), MOST_IN_MEMORY);
    assert_eq!(add(&mut shard, 2, 2), 0, "the shard's cap");

    IN_MEMORY.fetch_add(MOST_IN_NODE, Relaxed);
    let other_shards = Sessions { rows: BTreeMap::new(), held: MOST_IN_NODE };
    assert_eq!(add(&mut shard, 3, KEPT_IN_ANY_CASE), KEPT_IN_ANY_CASE);
    assert_eq!(add(&mut shard, 4, 2), 0, "the node's cap");
    drop(other_shards);
    assert_eq!(add(&mut shard, 5, MOST_IN_MEMORY), MOST_IN_MEMORY, "their room is free again");
    for session in 1..=4 {
        let again = shard.batch(10, &[Command { session, ..command(1, 0, 100) }], &[]);
        assert_eq!(again, [Admission::Known(applied("x"))]);
    }
}

/// Neither stored rows nor outcomes may depend on the batching.
#[test]
fn rows_do_not_depend_on_how_commands_were_batched() {
    let mut random = 1_u64;
    let mut next = |below: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (random >> 33) % below
    };
    let mut acked = 0;
    let commands: Vec<(u64, Command)> = (0..2000)
        .map(|i| {
            acked += next(2);
            let sequence = acked + next(90);
            (i / 7, command(sequence, acked, i / 7 + next(60)))
        })
        .collect();
    let outcome = |command: &Command| match command.sequence % 4 {
        0 => long(1, 70),
        1 => failed(),
        2 => long(2, MAX_KEPT_BYTES + 1),
        _ => applied("x"),
    };
    let run = |batch: usize| {
        let fixture = Fixture::new();
        let mut sessions = Sessions::default();
        for part in commands.chunks(batch) {
            let mut rows = BatchRows::default();
            let mut outcomes = Vec::new();
            for (now_ms, command) in part {
                rows.begin_entry();
                let place = (*now_ms, outcomes.len());
                let admitted = sessions.admit(&mut rows, &fixture.storage, command, place).unwrap();
                if admitted == Admission::Run {
                    outcomes.push(outcome(command));
                }
            }
            let mut writes = WriteSet::new();
            rows.finish(&outcomes, &mut writes);
            fixture.storage.write(writes).unwrap();
            sessions.keep(rows);
        }
        let row = fixture.storage.session((Slot(SLOT), 9), |row| row.unwrap().to_vec()).unwrap();
        let apart = (0..3000)
            .filter(|s| fixture.storage.outcome((Slot(SLOT), 9), *s, |o| o.is_some()).unwrap());
        (row, apart.collect::<Vec<_>>())
    };
    let alone = run(1);
    assert!(!alone.1.is_empty());
    for batch in [2, 13, 500, 2000] {
        assert_eq!(run(batch), alone, "in batches of {batch}");
    }
}
