//! Clients that go through the log, and the loops around [`Coordinator`] and [`Cleanup`].

use prost::Message;
use raft_kv_topology::{
    KeyspaceId,
    transaction::{Call, Checked, Cleanup, Coordinator, Ending, Heard, Next},
};
use raft_lite::{Command, CommandOutcome, Rejection};
use rand::{RngExt, seq::SliceRandom};

use super::{
    LONGEST_STALL_MS, World, all_slots,
    bank::{Action, FIRST_BALANCE, View},
    history::{Answer, Session},
    shard::{KEPT_BYTES, Shard},
};
use crate::pick;

const KEYSPACE: KeyspaceId = KeyspaceId::DEFAULT;
const MOST_ATTEMPTS: u32 = 6;
const LONGEST_PAUSE_MS: u64 = 20;

/// A node's work on one request.
struct Driver {
    coordinator: Coordinator,
    operation: usize,
    attempts: u32,
    fence: u64,
    /// A `Decide` was copied behind the coordinator's back, so it cannot know that nothing happened.
    was_copied: bool,
}

impl World {
    /// One or two transfers, perhaps with a query. With a session they are sent up to three times, whatever the answers.
    pub(super) fn transfer(&mut self) {
        let mut actions = Vec::new();
        for _ in 0..self.rng.random_range(1..=2) {
            let sum = self.rng.random_range(1..=FIRST_BALANCE);
            actions.extend([-sum, sum].map(|sum| Action::new(self.random_slot(), Some(sum))));
        }
        if self.chance(0.3) {
            actions.push(Action::new(self.random_slot(), None));
        }
        if self.chance(0.05) {
            actions[0].padding = KEPT_BYTES as u32;
        }
        actions.shuffle(&mut self.rng);
        if self.chance(0.3) {
            return self.transact(actions, Session::default());
        }
        let open_ms = self.rng.random_range(50..400);
        let mut session = Session { id: self.next_id(), not_after_ms: self.now_ms + open_ms };
        self.transact(actions.clone(), session);
        // The deadline of an idempotency key counts from each request.
        session.not_after_ms += if self.chance(0.3) { open_ms } else { 0 };
        for _ in 0..self.rng.random_range(0..=2) {
            let actions = actions.clone();
            self.within(LONGEST_STALL_MS, move |world| world.transact(actions, session));
        }
    }

    /// A consistent read of all accounts.
    pub(super) fn audit(&mut self) {
        self.transact(all_slots().map(|slot| Action::new(slot, None)).into(), Session::default());
    }

    pub(super) fn write_plainly(&mut self) {
        let mut actions = [Action::new(self.random_slot(), Some(0))];
        let operation = self.history.begin(&mut actions, Session::default());
        self.propose(actions[0].call().command, move |world, heard| match heard {
            Heard::Outcome(CommandOutcome::Applied(answer)) => {
                world.history.answer(operation, Answer::Done(vec![View::of(&answer)]));
            }
            Heard::Unknown => {}
            _ => world.history.answer(operation, Answer::Refused),
        });
    }

    fn transact(&mut self, mut actions: Vec<Action>, session: Session) {
        let operation = self.history.begin(&mut actions, session);
        let Session { id: session, not_after_ms } = session;
        let session = Command { session, not_after_ms, ..Command::default() };
        let mut coordinator =
            Coordinator::new(KEYSPACE, actions.iter().map(Action::call).collect(), session);
        if operation.is_multiple_of(4) {
            coordinator.allow_yields();
        }
        self.attempt(Driver { coordinator, operation, attempts: 0, fence: 0, was_copied: false });
    }

    fn attempt(&mut self, mut driver: Driver) {
        let ticket = match self.chance(self.climate.wrong_clock) {
            true => self.rng.random::<u64>() >> self.rng.random_range(0..64),
            false => self.now_ms.max(driver.fence),
        };
        let attempt = (self.rng.random(), ticket, self.route(driver.coordinator.home()).generation);
        let command = driver.coordinator.begin(attempt, |slot| self.route(slot).group);
        driver.attempts += 1;
        self.send(driver, command);
    }

    fn send(&mut self, mut driver: Driver, command: Command) {
        let is_deciding = driver.coordinator.is_deciding();
        let is_copied = (!is_deciding || command.session != 0) && self.may_repeat(&command);
        driver.was_copied |= is_copied && is_deciding;
        self.propose(command, move |world, heard| {
            if world.chance(world.climate.death) {
                world.summary.dead_coordinators += 1;
                return;
            }
            let heard = match heard {
                Heard::NotProposed if is_copied => Heard::Unknown,
                heard => heard,
            };
            let has_yielded = driver.coordinator.yields()
                && matches!(heard, Heard::Outcome(CommandOutcome::Rejected(Rejection::Frozen)));
            match driver.coordinator.hear(heard) {
                Next::Propose(command) => world.send(driver, command),
                Next::End(mut ending, cleanup) => {
                    if has_yielded {
                        let checked = world.check_funds(driver.coordinator.calls());
                        ending = driver.coordinator.hear_check(checked);
                    }
                    let is_across = matches!(ending, Ending::Committed(_)) && !cleanup.is_done();
                    world.summary.commits_across_shards += u64::from(is_across);
                    world.clean_up(cleanup);
                    world.end_attempt(driver, ending);
                }
                other => panic!("no driver for {other:?}"),
            }
        });
    }

    /// Any debit may be found overdrawn, also by its own request's earlier commit.
    fn check_funds(&mut self, calls: &[Call]) -> Checked {
        let is_debit = |call: &Call| Action::decode(&call.command.payload[..]).unwrap().sum() < 0;
        match (calls.iter().position(is_debit), self.rng.random_range(0..3)) {
            (Some(call), 0) => Checked::Fails(call, "overdrawn".into()),
            (_, 1) => Checked::Unknown,
            _ => Checked::Hold,
        }
    }

    fn end_attempt(&mut self, mut driver: Driver, ending: Ending) {
        if let Ending::Again(Some(fence)) = ending {
            driver.fence = fence.ticket;
            self.summary.fenced_attempts += 1;
        }
        let answer = match ending {
            Ending::Committed(results) => {
                self.summary.committed_transactions += 1;
                Answer::Done(results.iter().map(|answer| View::of(answer)).collect())
            }
            Ending::Aborted(abort) => {
                self.summary.aborted_transactions += 1;
                Answer::Aborted(abort)
            }
            Ending::Refused(Rejection::AnswerNotKept) => Answer::NotKept,
            Ending::Again(_) | Ending::Later if driver.attempts < MOST_ATTEMPTS => {
                return self.within(LONGEST_PAUSE_MS, move |world| world.attempt(driver));
            }
            Ending::Again(_) | Ending::Later if driver.coordinator.is_unsure() => return,
            Ending::Unknown => return,
            _ if driver.was_copied => return,
            _ => Answer::Refused,
        };
        self.history.answer(driver.operation, answer);
    }

    fn clean_up(&mut self, mut cleanup: Cleanup) {
        if cleanup.is_done() || self.chance(self.climate.death) {
            return;
        }
        let command = pick(&mut self.rng, &cleanup.commands()).clone();
        self.may_repeat(&command);
        self.propose(command.clone(), move |world, heard| {
            if let Heard::Outcome(outcome) = heard {
                cleanup.hear(&command, &outcome);
            }
            world.clean_up(cleanup);
        });
    }

    /// A leader loses its patience at any time, and may have been deposed.
    pub(super) fn recover_somewhere(&mut self) {
        let lag = *pick(&mut self.rng, &[0, 0, 0, 10]);
        let replica = self.random_replica(lag);
        self.recover(&replica);
    }

    pub(super) fn recover(&mut self, shard: &Shard) {
        for slot in shard.owned() {
            if let Some(lock) = shard.lock(slot) {
                self.summary.recovered_locks += 1;
                self.clean_up(Cleanup::of_lock(KEYSPACE, &lock));
            }
            for commit in shard.home(slot).commits {
                self.clean_up(Cleanup::of_commit(KEYSPACE, slot, &commit));
            }
        }
    }
}
