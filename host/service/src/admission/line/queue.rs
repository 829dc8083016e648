//! The admission policy: it starts, queues or refuses each request. It reads no clock and wakes no task.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raft_lite::NodeId;

use super::{Claim, Window};
use crate::admission::overload::Overload;

/// The window shrinks while work takes longer than this, once it has begun.
const LONGEST_WORK: Duration = Duration::from_millis(500);
/// It shrinks below its least size while work takes longer than this.
const SLOWEST_WORK: Duration = Duration::from_secs(2);
/// Without a known leader, the work under way is given up after this long without an answer.
const LOST_AFTER: Duration = Duration::from_secs(1);

/// Orders the waiters: urgent ones first, and then by arrival.
pub(super) type Number = (bool, u64);

/// The record of work that has begun.
#[derive(Clone, Copy, Debug)]
pub(super) struct Begun {
    cost: u64,
    /// The cost under way then, with its own.
    depth: u64,
    at: Instant,
    era: u64,
}

pub(super) enum Arrival {
    Begins(Begun),
    Waits,
    IsRefused,
}

#[derive(Debug)]
struct Waiter<T> {
    claim: Claim,
    since: Instant,
    caller: T,
}

#[derive(Debug)]
pub(super) struct Queue<T> {
    window: Window,
    under_way: u64,
    waiters: BTreeMap<Number, Waiter<T>>,
    waiting: u64,
    arrivals: u64,
    leader: Option<NodeId>,
    /// Rises with each new leader.
    era: u64,
    answered_at: Option<Instant>,
    /// What the last work took.
    took: Duration,
    overload: Overload,
}

impl<T> Queue<T> {
    pub(super) fn new(window: Window) -> Self {
        Queue {
            window,
            under_way: 0,
            waiters: BTreeMap::new(),
            waiting: 0,
            arrivals: 0,
            leader: None,
            era: 0,
            answered_at: None,
            took: Duration::ZERO,
            overload: Overload::default(),
        }
    }

    pub(super) fn arrive(&mut self, claim: Claim, now: Instant) -> Arrival {
        self.follow(claim.leader, now);
        if self.has_room(claim) && (claim.is_urgent || self.waiters.is_empty()) {
            return Arrival::Begins(self.begin(claim, now));
        }
        if claim.is_urgent {
            return Arrival::Waits;
        }
        let wait = self.overload.expected_wait(self.waiting, self.under_way);
        if self.overload.refuses(wait, now) {
            return Arrival::IsRefused;
        }
        if wait > claim.deadline - now {
            self.overload.note_loss(claim.deadline - now, false, now);
            return Arrival::IsRefused;
        }
        Arrival::Waits
    }

    /// Work that hangs at a former leader must not keep callers from the new one.
    pub(super) fn follow(&mut self, leader: Option<NodeId>, now: Instant) {
        let is_silent = || self.answered_at.is_none_or(|at| now - at > LOST_AFTER);
        if leader != self.leader && (leader.is_some() || is_silent()) {
            (self.leader, self.era, self.under_way) = (leader, self.era + 1, 0);
            self.overload = Overload::default();
        }
    }

    fn has_room(&self, claim: Claim) -> bool {
        match claim.is_urgent {
            // Beyond all that the others can take, since they may wait for its locks.
            true => self.under_way < 3 * self.window.most,
            false => self.under_way < self.window.size,
        }
    }

    fn begin(&mut self, claim: Claim, now: Instant) -> Begun {
        let cost = self.cost_of(claim);
        self.under_way += cost;
        Begun { cost, depth: self.under_way, at: now, era: self.era }
    }

    fn cost_of(&self, claim: Claim) -> u64 {
        claim.cost.min(self.window.most)
    }

    pub(super) fn push(&mut self, claim: Claim, caller: T, now: Instant) -> Number {
        if self.waiters.is_empty() {
            self.overload.note_first(now);
        }
        self.arrivals += 1;
        self.waiting += self.cost_of(claim);
        let number = (!claim.is_urgent, self.arrivals);
        self.waiters.insert(number, Waiter { claim, since: now, caller });
        number
    }

    fn remove(&mut self, number: Number) -> Option<Waiter<T>> {
        let waiter = self.waiters.remove(&number)?;
        self.waiting -= self.cost_of(waiter.claim);
        Some(waiter)
    }

    /// The next caller whose wait is over, with its work unless it is refused.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(T, Option<Begun>)> {
        let (&number, &Waiter { claim, since, .. }) = self.waiters.first_key_value()?;
        if !self.has_room(claim) {
            return None;
        }
        let caller = self.remove(number)?.caller;
        if !claim.is_urgent {
            // Those who were admitted get a quarter more, so that few are refused late.
            if self.overload.refuses((now - since) * 4 / 5, now) {
                return Some((caller, None));
            }
            let needed = self.took.min(SLOWEST_WORK * 3 / 2);
            if self.overload.is_judged() && claim.deadline < now + needed {
                self.overload.note_loss(claim.deadline - since, false, now);
                return Some((caller, None));
            }
        }
        Some((caller, Some(self.begin(claim, now))))
    }

    /// A waiter gives up.
    pub(super) fn leave(&mut self, number: Number, now: Instant) {
        if let Some(waiter) = self.remove(number) {
            self.overload.note_loss(now - waiter.since, false, now);
        }
    }

    /// A caller gives up on work that has begun.
    pub(super) fn abandon(&mut self, since: Instant, now: Instant) {
        self.overload.note_loss(now - since, true, now);
    }

    /// Only work that `has_run` tells how fast the line moves.
    pub(super) fn end(&mut self, work: Begun, has_run: bool, now: Instant) {
        if work.era != self.era {
            return;
        }
        self.under_way -= work.cost;
        if !has_run {
            return;
        }
        (self.answered_at, self.took) = (Some(now), now - work.at);
        if !self.waiters.is_empty() {
            self.overload.note_step(work.cost, self.took, now);
        }
        // Other shards and nodes fill the same threads, which only the time shows.
        let aim = self.overload.allowed_wait(now).map_or(LONGEST_WORK, |wait| wait / 2);
        let Window { floor, least, size, most } = self.window;
        // The cost that would have taken this long.
        let fitting =
            |time: Duration| (work.depth as f64 * time.div_duration_f64(self.took).min(2.0)) as u64;
        self.window.size = if self.took > SLOWEST_WORK {
            fitting(SLOWEST_WORK).clamp(floor, size.min(least))
        } else if self.took > aim {
            fitting(aim).min(size).max(fitting(SLOWEST_WORK).max(size).min(least))
        } else {
            fitting(aim).clamp(size, most)
        };
    }
}
