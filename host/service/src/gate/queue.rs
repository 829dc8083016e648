//! The order in which one shard's proposals pass its locks. It does no I/O.
//!
//! - A slot is *held* from the proposal of its `Prepare` to that of its `Finish`, so waiters share the entry of that.
//! - A waiter that takes no lock goes as soon as none of its slots is held.
//! - Otherwise it passes the lines of its slots in ascending order, first come first served, and reserves each
//!   against new locks. So it never keeps anyone from a higher slot than it waits for, and no cycle can form.
//! - If several waiters that *yield* are in the line of a slot that opens, all are refused. Their conditions have
//!   probably failed meanwhile, and each would hold the slot for a commit or two to learn that.
//! - The read of an update that keeps losing *claims* its slots. They then admit only its write, for a short time.
//!   A write that needs further slots can wait in a cycle, until the claim expires.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    time::{Duration, Instant},
};

use raft_kv_storage::Slot;

/// The most proposals that wait for one slot.
const MOST_WAITERS: usize = 1024;
/// An older lock probably waits for recovery.
const STUCK_AFTER: Duration = Duration::from_millis(500);
/// A claim ends this long after its read has passed or released the slot.
const CLAIMED_FOR: Duration = Duration::from_millis(300);

/// A waiter's part in an update, with the hash of its keys.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Claim {
    None,
    Begins(u64),
    Ends(u64),
}

struct Claimed {
    update: u64,
    /// The attempt of the read, if that locks the slot.
    reader: Option<u64>,
    until: Instant,
}

#[derive(Clone, Copy)]
pub(super) struct Holder {
    pub(super) attempt: u64,
    pub(super) since: Instant,
}

pub(super) struct Waiter<T> {
    pub(super) item: T,
    /// In ascending order.
    pub(super) slots: Vec<Slot>,
    /// The attempt that will lock them.
    pub(super) locks: Option<u64>,
    pub(super) until: Instant,
    /// It waits for a stuck lock too, since no work for other slots waits with it.
    pub(super) is_patient: bool,
    pub(super) yields: bool,
    pub(super) claim: Claim,
}

/// One use of a [`Queue`]: what it needs to know, and what it decides.
pub(super) struct Turn<'a, T> {
    pub(super) now: Instant,
    /// A slot's lock in the applied state.
    pub(super) applied: &'a dyn Fn(Slot) -> Option<Holder>,
    /// To be proposed in this order. The answer of one with a number is due to [`Queue::answered`].
    pub(super) passed: Vec<(T, Option<u64>)>,
    pub(super) refused: Vec<T>,
}

pub(super) struct Queue<T> {
    /// A slot's holder after its last unanswered order, and the number of that.
    expected: BTreeMap<Slot, (Option<Holder>, u64)>,
    number: u64,
    /// None is empty. A waiter has reserved its slots below the line's.
    lines: BTreeMap<Slot, VecDeque<Waiter<T>>>,
    reserved: BTreeSet<Slot>,
    claims: BTreeMap<Slot, Claimed>,
    /// The slots whose lines may be able to move.
    freed: BTreeSet<Slot>,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        let (expected, number, lines, reserved, claims, freed) = Default::default();
        Queue { expected, number, lines, reserved, claims, freed }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.expected.is_empty() && self.lines.is_empty() && self.claims.is_empty()
    }

    pub(super) fn waiting_at(&self, slot: Slot) -> usize {
        self.lines.get(&slot).map_or(0, VecDeque::len)
    }

    /// Whether the slot is neither held, nor claimed by another update.
    pub(super) fn is_free(&self, slot: Slot, claim: Claim, turn: &Turn<'_, T>) -> bool {
        self.holder(slot, turn).is_none()
            && (!self.claims.contains_key(&slot) || self.is_claimed_for(slot, claim))
    }

    fn is_claimed_for(&self, slot: Slot, claim: Claim) -> bool {
        let (Claim::Begins(update) | Claim::Ends(update)) = claim else { return false };
        self.claims.get(&slot).is_some_and(|claimed| claimed.update == update)
    }

    fn holder(&self, slot: Slot, turn: &Turn<'_, T>) -> Option<Holder> {
        self.expected.get(&slot).map_or_else(|| (turn.applied)(slot), |(holder, _)| *holder)
    }

    pub(super) fn arrive(&mut self, waiter: Waiter<T>, turn: &mut Turn<'_, T>) {
        if self.may_overtake(&waiter, turn) {
            self.pass(waiter, turn);
        } else if self.meets_stuck(&waiter, turn) {
            turn.refused.push(waiter.item);
        } else {
            self.advance(waiter, 0, turn);
            self.move_lines(turn);
        }
    }

    /// Passes a proposal that releases the locks of these attempts, and their waiters behind it.
    pub(super) fn finish(&mut self, item: T, locks: &[(Slot, u64)], turn: &mut Turn<'_, T>) {
        self.number += 1;
        turn.passed.push((item, Some(self.number)));
        for &(slot, attempt) in locks {
            if self.holder(slot, turn).is_some_and(|holder| holder.attempt == attempt) {
                self.expected.insert(slot, (None, self.number));
                match self.claims.get_mut(&slot).filter(|it| it.reader == Some(attempt)) {
                    Some(claimed) => claimed.until = turn.now + CLAIMED_FOR,
                    None => _ = self.claims.remove(&slot),
                }
                self.freed.insert(slot);
            } else {
                // Its coordinator has given up, so only recovery would release a lock that it took now.
                let is_own = |waiter: &Waiter<T>| waiter.locks == Some(attempt);
                self.refuse_in(slot, is_own, turn);
            }
        }
        self.move_lines(turn);
    }

    /// The applied state now shows what an order did. A `Prepare` may have locked nothing.
    pub(super) fn answered(&mut self, number: u64) {
        self.expected.retain(|slot, (_, last)| {
            if *last == number {
                self.freed.insert(*slot);
            }
            *last != number
        });
    }

    /// Refuses the waiters that are late or unwanted, and notices locks that ended in other ways.
    pub(super) fn sweep(&mut self, unwanted: impl Fn(&Waiter<T>) -> bool, turn: &mut Turn<'_, T>) {
        let (now, mut claims) = (turn.now, mem::take(&mut self.claims));
        claims.retain(|slot, claimed| {
            let is_reader = |holder: Holder| claimed.reader == Some(holder.attempt);
            claimed.until > now || self.holder(*slot, turn).is_some_and(is_reader)
        });
        self.claims = claims;
        for slot in Vec::from_iter(self.lines.keys().copied()) {
            self.refuse_in(slot, |waiter| waiter.until <= now || unwanted(waiter), turn);
            self.freed.insert(slot);
        }
        self.move_lines(turn);
    }

    pub(super) fn move_lines(&mut self, turn: &mut Turn<'_, T>) {
        while let Some(slot) = self.freed.pop_first() {
            if self.holder(slot, turn).is_some() {
                continue;
            }
            let Some(mut line) = self.lines.remove(&slot) else { continue };
            let has_rivals = self.is_open(slot, Claim::None, turn)
                && line.iter().filter(|waiter| waiter.yields).count() > 1;
            for waiter in mem::take(&mut line) {
                if self.may_overtake(&waiter, turn) {
                    self.leave(&waiter, slot);
                    self.pass(waiter, turn);
                } else if has_rivals && waiter.yields {
                    self.leave(&waiter, slot);
                    turn.refused.push(waiter.item);
                } else {
                    line.push_back(waiter);
                }
            }
            while let Some(waiter) = line.pop_front_if(|it| self.is_open(slot, it.claim, turn)) {
                let next = waiter.slots.partition_point(|own| *own < slot);
                self.advance(waiter, next, turn);
            }
            self.lines.extend((!line.is_empty()).then_some((slot, line)));
        }
    }

    /// Takes a waiter from its slot at this position to the next line, or out of the queue.
    fn advance(&mut self, waiter: Waiter<T>, next: usize, turn: &mut Turn<'_, T>) {
        for &slot in &waiter.slots[next..] {
            let goes_first = self.is_claimed_for(slot, waiter.claim);
            let ahead = if goes_first { 0 } else { self.waiting_at(slot) };
            if ahead == 0 && self.is_open(slot, waiter.claim, turn) {
                self.reserved.insert(slot);
            } else if ahead >= MOST_WAITERS || waiter.until <= turn.now {
                self.leave(&waiter, slot);
                return turn.refused.push(waiter.item);
            } else {
                return self.lines.entry(slot).or_default().insert(ahead, waiter);
            }
        }
        self.leave(&waiter, Slot(u32::MAX));
        self.pass(waiter, turn);
    }

    fn pass(&mut self, waiter: Waiter<T>, turn: &mut Turn<'_, T>) {
        let mut attempt = waiter.locks;
        for &slot in &waiter.slots {
            if let Claim::Begins(update) = waiter.claim {
                let until = turn.now + CLAIMED_FOR;
                self.claims.insert(slot, Claimed { update, reader: attempt, until });
            } else if waiter.locks.is_none() && self.is_claimed_for(slot, waiter.claim) {
                // A `Prepare` ends the claim with its `Finish`, so a stale one leaves it to a fresh one.
                self.claims.remove(&slot);
                // It holds its slots until its answer: commands in the same entry would run before it.
                attempt = Some(0);
            }
        }
        let number = attempt.map(|attempt| {
            self.number += 1;
            let expected = (Some(Holder { attempt, since: turn.now }), self.number);
            self.expected.extend(waiter.slots.iter().map(|slot| (*slot, expected)));
            self.number
        });
        turn.passed.push((waiter.item, number));
    }

    fn refuse_in(&mut self, slot: Slot, ends: impl Fn(&Waiter<T>) -> bool, turn: &mut Turn<'_, T>) {
        for waiter in self.lines.remove(&slot).unwrap_or_default() {
            if ends(&waiter) || self.meets_stuck(&waiter, turn) {
                self.leave(&waiter, slot);
                turn.refused.push(waiter.item);
            } else {
                self.lines.entry(slot).or_default().push_back(waiter);
            }
        }
    }

    /// Ends the reservations of a waiter that has come as far as this slot.
    fn leave(&mut self, waiter: &Waiter<T>, reached: Slot) {
        for slot in waiter.slots.iter().take_while(|slot| **slot < reached) {
            self.reserved.remove(slot);
            self.freed.insert(*slot);
        }
    }

    fn is_open(&self, slot: Slot, claim: Claim, turn: &Turn<'_, T>) -> bool {
        !self.reserved.contains(&slot) && self.is_free(slot, claim, turn)
    }

    fn may_overtake(&self, waiter: &Waiter<T>, turn: &Turn<'_, T>) -> bool {
        waiter.locks.is_none()
            && !matches!(waiter.claim, Claim::Begins(_))
            && waiter.slots.iter().all(|slot| self.is_free(*slot, waiter.claim, turn))
    }

    fn meets_stuck(&self, waiter: &Waiter<T>, turn: &Turn<'_, T>) -> bool {
        let mut holders = waiter.slots.iter().filter_map(|slot| self.holder(*slot, turn));
        !waiter.is_patient && holders.any(|holder| holder.since + STUCK_AFTER <= turn.now)
    }
}

#[cfg(test)]
mod tests;
