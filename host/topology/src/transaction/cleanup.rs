//! Releases the locks of an attempt. Anybody may do that, at any time and any number of times.

use raft_lite::{Command, CommandOutcome, planted};

use super::{Attempt, Commit, Finish, Forget, Lock, LockId, Order, Receipt, Resolve};
use crate::{KeyspaceId, Slot};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    Resolve(LockId),
    Finish { commits: bool },
    Forget,
    Done,
}

/// Its driver proposes all [`commands`](Self::commands), reports their outcomes, and repeats that until there
/// are none.
#[derive(Clone, Debug)]
pub struct Cleanup {
    keyspace: KeyspaceId,
    attempt: Attempt,
    /// Those that may still be held.
    locks: Vec<(Slot, Option<LockId>)>,
    /// Whether it began with all of a commit's locks.
    is_whole: bool,
    is_in_doubt: bool,
    stage: Stage,
}

impl Cleanup {
    /// For all locks that a `Decide` lists. Without a verdict it asks the home.
    pub(super) fn of_decided(
        keyspace: KeyspaceId,
        attempt: Attempt,
        locks: &[LockId],
        commits: Option<bool>,
    ) -> Self {
        let stage = match (locks.first(), commits) {
            (None, _) => Stage::Done,
            (Some(lock), None) => Stage::Resolve(*lock),
            (Some(_), Some(commits)) => Stage::Finish { commits },
        };
        let locks = locks.iter().map(|lock| (Slot(lock.slot), Some(*lock))).collect();
        Cleanup { keyspace, attempt, locks, is_whole: true, is_in_doubt: false, stage }
    }

    /// For an attempt whose `Decide` was never proposed.
    pub(super) fn of_abandoned(keyspace: KeyspaceId, attempt: Attempt, slots: Vec<Slot>) -> Self {
        let stage = if slots.is_empty() { Stage::Done } else { Stage::Finish { commits: false } };
        let locks = slots.into_iter().map(|slot| (slot, None)).collect();
        Cleanup { keyspace, attempt, locks, is_whole: false, is_in_doubt: false, stage }
    }

    /// For a leader that finds an old lock.
    pub fn of_lock(keyspace: KeyspaceId, lock: &Lock) -> Self {
        Cleanup { is_whole: false, ..Self::of_decided(keyspace, lock.attempt, &[lock.id], None) }
    }

    /// For a leader that finds an old commit.
    pub fn of_commit(keyspace: KeyspaceId, home: Slot, commit: &Commit) -> Self {
        let attempt = Attempt { id: commit.attempt, home: home.0, ..Attempt::default() };
        let cleanup = Self::of_decided(keyspace, attempt, &commit.locks, Some(true));
        match planted("commit is forgotten by age") {
            true => Cleanup { stage: Stage::Forget, ..cleanup },
            false => cleanup,
        }
    }

    /// Each goes to the owner of its slot.
    pub fn commands(&self) -> Vec<Command> {
        let (attempt, home) = (self.attempt.id, Slot(self.attempt.home));
        let at_home = |order: Order| vec![order.into_command(self.keyspace, home)];
        match self.stage {
            Stage::Resolve(lock) => {
                at_home(Order::Resolve(Resolve { attempt: self.attempt, lock }))
            }
            Stage::Finish { commits } => {
                let finish = |&(slot, lock): &(Slot, Option<LockId>)| {
                    Order::Finish(Finish { attempt, lock, commits })
                        .into_command(self.keyspace, slot)
                };
                self.locks.iter().map(finish).collect()
            }
            Stage::Forget => at_home(Order::Forget(Forget { attempt })),
            Stage::Done => Vec::new(),
        }
    }

    /// Takes the outcome of one of its commands. Late and repeated ones do no harm.
    pub fn hear(&mut self, command: &Command, outcome: &CommandOutcome) {
        let Some((order, receipt)) = Order::peek(command).zip(Receipt::of(outcome)) else { return };
        match (self.stage, order) {
            (Stage::Resolve(_), Order::Resolve(_)) => {
                let known = self.attempt.generation;
                self.is_in_doubt = receipt.fence.is_some_and(|fence| fence.generation != known);
                self.stage = Stage::Finish { commits: receipt.fence.is_none() };
            }
            (Stage::Finish { commits }, Order::Finish(_)) => {
                self.locks.retain(|(slot, _)| slot.0 != command.slot);
                if self.locks.is_empty() || planted("one finish counts for all") {
                    self.stage = if commits && self.is_whole { Stage::Forget } else { Stage::Done };
                }
            }
            (Stage::Forget, Order::Forget(_)) => self.stage = Stage::Done,
            _ => {}
        }
    }

    pub fn keyspace(&self) -> KeyspaceId {
        self.keyspace
    }

    /// Whether it still waits for the home's verdict.
    pub fn is_resolving(&self) -> bool {
        matches!(self.stage, Stage::Resolve(_))
    }

    /// Whether the locks are released. The rest is not urgent.
    pub fn has_released(&self) -> bool {
        matches!(self.stage, Stage::Forget | Stage::Done)
    }

    pub fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Whether the verdict was "aborted", from a home that may have lost entries since the attempt began.
    pub fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }
}
