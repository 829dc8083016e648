//! Chooses the orders of a transaction, attempt by attempt. It stores nothing, and may stop at any step.

use std::mem;

use bytes::Bytes;
use raft_lite::{Command, CommandFailure, CommandOutcome, GroupId, Rejection, planted};

use super::{
    Abort, Attempt, Call, Cleanup, Decide, Fence, LockId, MAX_KEPT_BYTES, Order, Prepare, Receipt,
    orders::slots_of,
};
use crate::{KeyspaceId, Slot};

/// The most bytes in the results of all parts but the last, which its entry bounds.
const MAX_PREPARED_BYTES: usize = 16 << 20;
/// The sandbox's number for that kind of failure.
const MEMORY_LIMIT: u32 = 4;
/// After this many refusals an attempt keeps its place in line, so it cannot starve.
const MOST_YIELDS: u32 = 3;

/// What became of a proposal.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Heard {
    Outcome(CommandOutcome),
    /// No copy of it has been applied, and none will be.
    NotProposed,
    Unknown,
}

/// What linearizable reads have shown of a transaction's conditions.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Checked {
    Hold,
    /// The call at this index of [`Coordinator::calls`] would have given this unexpected answer.
    Fails(usize, Bytes),
    Unknown,
}

/// What the driver does next.
#[derive(Debug)]
#[non_exhaustive]
pub enum Next {
    /// It proposes this to the owner of its slot. A command without a session must enter the log once at most.
    Propose(Command),
    /// The attempt is over. The cleanup runs beside whatever follows.
    End(Ending, Cleanup),
}

/// How an attempt ended.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Ending {
    /// With the results in the order of the request.
    Committed(Vec<Bytes>),
    Aborted(Abort),
    /// Another attempt would be rejected too. `AnswerNotKept` means that the transaction is committed.
    Refused(Rejection),
    Unknown,
    /// Another attempt may begin at once, and has to pass this fence, if any.
    Again(Option<Fence>),
    /// Another attempt may begin after a pause.
    Later,
}

/// See the module.
#[derive(Clone, Debug)]
pub struct Coordinator {
    keyspace: KeyspaceId,
    /// Sorted by slot, so that all transactions take locks in the same order.
    calls: Vec<Call>,
    session: Command,
    /// A failure that is not yet the answer: an earlier attempt, perhaps by another node, may have committed.
    abort: Option<Abort>,
    is_unsure: bool,
    yields_left: u32,
    claim: u64,
    attempt: Attempt,
    /// Where each part that is still to be prepared ends, the last first.
    ends: Vec<usize>,
    /// Of the prepared calls.
    results: Vec<Bytes>,
    locks: Vec<LockId>,
}

impl Coordinator {
    /// `session` has the session fields and the fingerprint of the client's request, or none of them.
    ///
    /// # Panics
    /// Without calls.
    pub fn new(keyspace: KeyspaceId, mut calls: Vec<Call>, session: Command) -> Self {
        (0..).zip(&mut calls).for_each(|(place, call)| call.place = place);
        calls.sort_by_key(Call::slot);
        let home = calls.last().expect("a transaction has calls").command.slot;
        Coordinator {
            keyspace,
            calls,
            session: Command { slot: home, ..session },
            abort: None,
            is_unsure: false,
            yields_left: 0,
            claim: 0,
            attempt: Attempt { home, ..Attempt::default() },
            ends: Vec::new(),
            results: Vec::new(),
            locks: Vec::new(),
        }
    }

    /// Lets its first attempts [yield](Prepare::yields). The driver must be able to check the conditions by reads.
    pub fn allow_yields(&mut self) {
        self.yields_left = MOST_YIELDS;
    }

    /// Sets the [`claim`](Prepare::claim) of its further orders.
    pub fn set_claim(&mut self, claim: u64) {
        self.claim = claim;
    }

    /// Whether a refusal of the present command calls for a [check](Self::hear_check).
    pub fn yields(&self) -> bool {
        self.yields_left > 0 && !self.is_deciding()
    }

    /// Takes the check after an attempt that has yielded. It can fail a transaction, and never commits one.
    pub fn hear_check(&mut self, checked: Checked) -> Ending {
        self.yields_left = self.yields_left.saturating_sub(1);
        match checked {
            Checked::Hold => Ending::Again(None),
            Checked::Fails(call, answer) => self.fail(Abort::of(&self.calls[call], Ok(answer))),
            Checked::Unknown => {
                self.yields_left = 0;
                Ending::Later
            }
        }
    }

    /// Sorted by slot.
    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    pub fn home(&self) -> Slot {
        Slot(self.attempt.home)
    }

    /// The command by which the home's session knows the transaction.
    pub fn session(&self) -> &Command {
        &self.session
    }

    /// Whether an attempt may have committed unheard. A driver that gives up must then answer "unknown".
    pub fn is_unsure(&self) -> bool {
        self.is_unsure
    }

    pub fn only_reads(&self) -> bool {
        self.calls.iter().all(|call| call.is_query)
    }

    /// Whether the present command is the attempt's last.
    pub fn is_deciding(&self) -> bool {
        self.ends.is_empty()
    }

    /// The calls in the present command.
    pub fn part(&self) -> &[Call] {
        let end = self.ends.last().copied().unwrap_or(self.calls.len());
        if self.abort.is_some() { &[] } else { &self.calls[self.results.len()..end] }
    }

    /// Begins an attempt, and gives its first command. `id` is random, and `generation` the home's.
    pub fn begin(
        &mut self,
        (id, ticket, generation): (u64, u64, u64),
        shard_of: impl Fn(Slot) -> GroupId,
    ) -> Command {
        // A fence must be able to rise above it.
        let ticket = ticket.min(u64::MAX - 1);
        self.attempt = Attempt { id, ticket, generation, ..self.attempt };
        let shard = |place: usize| shard_of(self.calls[place].slot());
        let is_end = |end: &usize| self.abort.is_none() && shard(end - 1) != shard(*end);
        self.ends = (1..self.calls.len()).rev().filter(is_end).collect();
        self.results.clear();
        self.locks.clear();
        self.command()
    }

    fn command(&self) -> Command {
        let (attempt, calls, claim) = (self.attempt, self.part().to_vec(), self.claim);
        if !self.is_deciding() {
            let slot = calls[0].slot();
            let prepare = Prepare { attempt, calls, yields: self.yields(), claim };
            return Order::Prepare(prepare).into_command(self.keyspace, slot);
        }
        let bytes: usize = self.results.iter().map(Bytes::len).sum();
        let is_kept = self.session.session != 0 && bytes <= MAX_KEPT_BYTES;
        let results = if is_kept { self.results.clone() } else { Vec::new() };
        let (locks, abort) = (self.locks.clone(), self.abort.clone());
        let only_reads = self.only_reads();
        let order =
            Order::Decide(Decide { attempt, calls, locks, results, abort, only_reads, claim });
        let command = order.into_command(self.keyspace, self.home());
        if planted("decision has no session") {
            return command;
        }
        Command { payload: command.payload, protocol: command.protocol, ..self.session.clone() }
    }

    /// Takes what became of the present command.
    pub fn hear(&mut self, heard: Heard) -> Next {
        let receipt = match heard {
            Heard::NotProposed => return self.abandon(Ending::Later, self.results.len()),
            Heard::Outcome(CommandOutcome::Rejected(rejection)) => {
                let ending = self.ending_of(rejection);
                return match self.is_deciding() {
                    true => self.end(ending, None),
                    false => self.abandon(ending, self.results.len()),
                };
            }
            Heard::Outcome(outcome) => Receipt::of(&outcome),
            Heard::Unknown => None,
        };
        match (receipt, self.ends.pop()) {
            (Some(receipt), Some(_)) => self.prepared(receipt),
            (None, Some(end)) => self.abandon(Ending::Later, end),
            (Some(receipt), None) => self.decided(receipt),
            (None, None) => {
                self.is_unsure |= self.abort.is_none() && !self.only_reads();
                let may_repeat = self.session.session != 0 || !self.is_unsure;
                self.end(if may_repeat { Ending::Later } else { Ending::Unknown }, None)
            }
        }
    }

    fn prepared(&mut self, mut receipt: Receipt) -> Next {
        self.results.append(&mut receipt.results);
        self.locks.append(&mut receipt.locks);
        let Some(abort) = receipt.abort.or_else(|| self.excess()) else {
            return Next::Propose(self.command());
        };
        let ending = self.fail(abort);
        self.abandon(ending, self.results.len())
    }

    /// With a session the home has to answer: the cause may be the commit of this very request.
    fn fail(&mut self, abort: Abort) -> Ending {
        if self.session.session == 0 || planted("failure skips the session") {
            return Ending::Aborted(abort);
        }
        self.abort = Some(abort);
        Ending::Again(None)
    }

    /// Fails the call at which the results become too long.
    fn excess(&self) -> Option<Abort> {
        let mut bytes = 0;
        let place = self.results.iter().position(|result| {
            bytes += result.len();
            bytes > MAX_PREPARED_BYTES
        })?;
        let message = format!(
            "the transaction's calls answer over {MAX_PREPARED_BYTES} bytes (entry-output): send \
             fewer at once"
        );
        Some(Abort::of(
            &self.calls[place],
            Err(CommandFailure { kind: MEMORY_LIMIT, code: 0, message }),
        ))
    }

    fn decided(&mut self, mut receipt: Receipt) -> Next {
        if receipt.fence.is_some() {
            self.attempt.number += 1;
            return self.end(Ending::Again(receipt.fence), None);
        }
        if receipt.attempt != self.attempt.id {
            // A copy of this attempt's `Decide` could still commit, once the session has forgotten the other.
            let commits = planted("earlier answer releases locks").then_some(false);
            return self.end(self.answer(receipt), commits);
        }
        if receipt.results.len() < self.calls.len() {
            receipt.results.splice(..0, mem::take(&mut self.results));
        }
        let commits = Some(receipt.abort.is_none() && !self.only_reads());
        self.end(self.answer(receipt), commits)
    }

    /// The client's answer, by a receipt from the home's session.
    pub fn answer(&self, receipt: Receipt) -> Ending {
        if let Some(abort) = receipt.abort {
            return Ending::Aborted(abort);
        }
        if receipt.results.len() != self.calls.len() {
            return Ending::Refused(Rejection::AnswerNotKept);
        }
        let mut results = vec![Bytes::new(); self.calls.len()];
        for (call, result) in self.calls.iter().zip(receipt.results) {
            results[call.place as usize] = result;
        }
        Ending::Committed(results)
    }

    fn ending_of(&self, rejection: Rejection) -> Ending {
        use Rejection::{AnswerNotKept, EntryFull, Frozen, SlotNotOwned, StaleEpoch};
        match rejection {
            SlotNotOwned | Frozen | StaleEpoch | EntryFull => Ending::Later,
            _ if self.is_unsure && rejection != AnswerNotKept => Ending::Unknown,
            _ => Ending::Refused(rejection),
        }
    }

    /// Ends an attempt whose `Decide` may have been proposed.
    fn end(&self, ending: Ending, commits: Option<bool>) -> Next {
        Next::End(ending, Cleanup::of_decided(self.keyspace, self.attempt, &self.locks, commits))
    }

    /// Ends one whose `Decide` was not, and whose first `calls` may hold locks.
    fn abandon(&self, ending: Ending, calls: usize) -> Next {
        let slots = slots_of(&self.calls[..calls]);
        Next::End(ending, Cleanup::of_abandoned(self.keyspace, self.attempt, slots))
    }
}
