//! Lets proposals wait at their leader, outside the log, while a transaction has locked their slots.
//!
//! Every proposal to this node's replicas passes here. The gate only makes waiting fair and cheap: a command that
//! meets a lock all the same is rejected when it is applied. A shard has a queue only while it has or expects locks.

mod drain;
mod pieces;
mod queue;

use std::{
    array,
    collections::{BTreeMap, btree_map::Entry},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use raft_kv_engine::Machine;
use raft_kv_peer::Forwarded;
use raft_kv_storage::Slot;
use raft_kv_topology::{
    mail::MAIL_PROTOCOL,
    transaction::{Order, TRANSACTION_PROTOCOL},
};
use raft_lite::{
    Command, CommandOutcome, GateExit, GroupId, Index, PendingReply, Proposal, Proposer, Rejection,
    RequestError,
};
use tokio::time::sleep;

use super::LocalNode;
use queue::{Claim, Holder, Queue, Turn, Waiter};

/// The outcome of a command that has waited in vain.
pub(super) const LOCKED: CommandOutcome = CommandOutcome::Rejected(Rejection::Frozen);

/// Less than a client waits for a silent node, and than a waiter's own locks are left alone.
const LONGEST_WAIT: Duration = Duration::from_millis(800);
const SWEEP_EVERY: Duration = Duration::from_millis(20);
const STRIPES: usize = 256;

/// Raft keeps the gate, so the gate must not hold Raft or any part that does.
pub(super) struct Gate {
    exit: GateExit,
    machine: Arc<Machine>,
    stripes: [Stripe; STRIPES],
    bans: Mutex<Vec<drain::Ban>>,
}

#[derive(Default)]
struct Stripe {
    has_queues: AtomicBool,
    /// Proposals are sent on under this lock, which keeps their order. None is answered under it.
    queues: Mutex<BTreeMap<GroupId, Queue<Proposal>>>,
}

impl Gate {
    pub(super) fn install(node: &LocalNode) -> Arc<Self> {
        let gate = Arc::new(Gate {
            exit: node.raft.gate_exit(),
            machine: Arc::clone(&node.machine),
            stripes: array::from_fn(|_| Stripe::default()),
            bans: Mutex::default(),
        });
        let installed = Arc::clone(&gate);
        node.raft.set_gate(move |proposal| {
            let is_order = |first: &Command| first.protocol == TRANSACTION_PROTOCOL;
            let has_queues = installed.stripe(proposal.group).has_queues.load(Relaxed);
            match has_queues || proposal.commands.first().is_some_and(is_order) {
                true => installed.pass(proposal),
                false => Some(proposal),
            }
        });
        gate
    }

    /// The number of proposals that wait for a slot here.
    pub(super) fn waiting_at(&self, group: GroupId, slot: Slot) -> usize {
        self.stripe(group).queues.lock().get(&group).map_or(0, |queue| queue.waiting_at(slot))
    }

    /// Lets proposals wait for locks that another leader has taken.
    pub(super) fn queue_behind_locks(self: &Arc<Self>, group: GroupId) {
        if self.has_locks(group) {
            self.with_queue(group, |_, _| {});
        }
    }

    fn stripe(&self, group: GroupId) -> &Stripe {
        &self.stripes[group.0 as usize % STRIPES]
    }

    fn has_locks(&self, group: GroupId) -> bool {
        self.machine.shard(group).is_some_and(|shard| !shard.locks().is_empty())
    }

    /// A `Prepare` or `Decide` is alone in its proposal, and other orders share theirs only with each other.
    fn pass(self: &Arc<Self>, proposal: Proposal) -> Option<Proposal> {
        let (group, order) = (proposal.group, proposal.commands.first().and_then(Order::peek));
        let locks = match &order {
            Some(Order::Prepare(prepare)) => Some(prepare.attempt.id),
            _ => None,
        };
        let claim = match order.as_ref().map_or(Claim::None, claim_of) {
            // A drain waits for claims too.
            Claim::Begins(_) if self.is_banned(group, Instant::now()) => Claim::None,
            claim => claim,
        };
        let needs_queue = locks.is_some()
            || matches!(claim, Claim::Begins(_))
            || self.stripe(group).queues.lock().contains_key(&group);
        if !needs_queue || !self.exit.leads(group) {
            return Some(proposal);
        }
        self.with_queue(group, |queue, turn| match order {
            _ if locks.is_some() && self.is_banned(group, turn.now) => {
                turn.refused.push(proposal);
            }
            Some(order @ (Order::Prepare(_) | Order::Decide(_))) => {
                let (slots, until) = (order.slots(), turn.now + longest_wait(&proposal));
                let yields = matches!(order, Order::Prepare(prepare) if prepare.yields);
                queue.arrive(
                    Waiter {
                        item: proposal,
                        slots,
                        locks,
                        until,
                        is_patient: false,
                        yields,
                        claim,
                    },
                    turn,
                );
            }
            Some(_) => {
                let released = |command: &Command| match Order::peek(command)? {
                    Order::Finish(finish) => Some((Slot(command.slot), finish.attempt)),
                    _ => None,
                };
                let locks = Vec::from_iter(proposal.commands.iter().filter_map(released));
                queue.finish(proposal, &locks, turn);
            }
            None => queue_commands(proposal, queue, turn),
        });
        None
    }

    /// Runs `work` on a group's queue, and creates the queue if needed. It requires a Tokio runtime.
    fn with_queue(
        self: &Arc<Self>,
        group: GroupId,
        work: impl FnOnce(&mut Queue<Proposal>, &mut Turn<'_, Proposal>),
    ) {
        let stripe = self.stripe(group);
        let mut queues = stripe.queues.lock();
        if let Entry::Vacant(place) = queues.entry(group) {
            place.insert(Queue::new());
            stripe.has_queues.store(true, Relaxed);
            tokio::spawn(Arc::clone(self).tend(group));
        }
        self.take_turn(queues, group, work);
    }

    /// Uses a group's queue if it has one, and carries out what that decides.
    fn take_turn(
        self: &Arc<Self>,
        mut queues: MutexGuard<'_, BTreeMap<GroupId, Queue<Proposal>>>,
        group: GroupId,
        work: impl FnOnce(&mut Queue<Proposal>, &mut Turn<'_, Proposal>),
    ) {
        let Some(queue) = queues.get_mut(&group) else { return };
        let shard = self.machine.shard(group);
        let applied = &|slot| {
            let mark = shard.as_ref()?.locks().of(slot)?;
            Some(Holder { attempt: mark.lock.attempt.id, since: mark.since })
        };
        let mut turn = Turn { now: Instant::now(), applied, passed: vec![], refused: vec![] };
        work(queue, &mut turn);
        let passed = turn.passed.into_iter().map(|(proposal, number)| {
            let Some(number) = number else { return proposal };
            let watched = Watched { reply: proposal.reply, gate: Arc::clone(self), group, number };
            Proposal { reply: PendingReply::watched(Box::new(watched)), ..proposal }
        });
        let unsent = self.exit.send(passed.collect());
        drop(queues);
        for Proposal { reply, .. } in unsent {
            reply.send(Err(RequestError::Overloaded));
        }
        for Proposal { commands, reply, .. } in turn.refused {
            reply.send(Ok(vec![LOCKED; commands.len()]));
        }
    }

    /// Ends the waits in a queue, and at last the queue.
    async fn tend(self: Arc<Self>, group: GroupId) {
        let stripe = self.stripe(group);
        loop {
            sleep(SWEEP_EVERY).await;
            let (leads, now) = (self.exit.leads(group), Instant::now());
            let mut queues = stripe.queues.lock();
            if queues.get(&group).is_none_or(Queue::is_idle) && !(leads && self.has_locks(group)) {
                queues.remove(&group);
                return stripe.has_queues.store(!queues.is_empty(), Relaxed);
            }
            let unwanted = |waiter: &Waiter<Proposal>| {
                !leads
                    || !waiter.item.reply.is_awaited()
                    || (waiter.locks.is_some() && self.is_banned(group, now))
            };
            self.take_turn(queues, group, |queue, turn| queue.sweep(unwanted, turn));
        }
    }
}

fn claim_of(order: &Order) -> Claim {
    let update = match order {
        Order::Prepare(prepare) => prepare.claim,
        Order::Decide(decide) => decide.claim,
        _ => 0,
    };
    match update {
        0 => Claim::None,
        _ if order.calls().first().is_some_and(|call| call.is_query) => Claim::Begins(update),
        _ => Claim::Ends(update),
    }
}

fn queue_commands(proposal: Proposal, queue: &mut Queue<Proposal>, turn: &mut Turn<'_, Proposal>) {
    let is_held = |slot| !queue.is_free(slot, Claim::None, turn);
    let Some(held) = proposal.commands.iter().find(|command| is_held(Slot(command.slot))) else {
        return turn.passed.push((proposal, None));
    };
    let (slot, wait) = (Slot(held.slot), longest_wait(&proposal));
    let has_one_slot = proposal.commands.iter().all(|command| command.slot == slot.0);
    // One task proposes the wakes of a whole shard, and few its messages.
    let is_request = proposal.reply.timeout().is_some() && held.protocol != MAIL_PROTOCOL;
    let is_patient = has_one_slot && is_request && wait == LONGEST_WAIT;
    let pieces =
        if has_one_slot { vec![(Some(slot), proposal)] } else { pieces::divide(proposal, is_held) };
    for (held, item) in pieces {
        let (slots, until) = (Vec::from_iter(held), turn.now + wait);
        let (locks, yields, claim) = (None, false, Claim::None);
        queue.arrive(Waiter { item, slots, locks, until, is_patient, yields, claim }, turn);
    }
}

/// It leaves time for an answer, without which the proposer would not know the outcome.
fn longest_wait(proposal: &Proposal) -> Duration {
    let timeout = proposal.reply.timeout().unwrap_or(Duration::MAX);
    (timeout / 2).saturating_sub(SWEEP_EVERY).min(LONGEST_WAIT)
}

/// The proposer of an order that takes or releases locks.
struct Watched {
    reply: PendingReply,
    gate: Arc<Gate>,
    group: GroupId,
    number: u64,
}

impl Proposer for Watched {
    fn answer(self: Box<Self>, outcomes: Forwarded) {
        let Watched { reply, gate, group, number } = *self;
        gate.take_turn(gate.stripe(group).queues.lock(), group, |queue, turn| {
            queue.answered(number);
            // After an error the next waiter might fail within this call, and so on. It goes with the next sweep.
            if outcomes.is_ok() {
                queue.move_lines(turn);
            }
        });
        reply.send(outcomes);
    }

    fn waits(&self) -> bool {
        self.reply.is_awaited()
    }

    fn committed(&mut self, index: Index) {
        self.reply.note_commit(index);
    }
}
