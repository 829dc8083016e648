//! The values of a group's shared state that take several atomics or locks, each with the rule that
//! keeps these consistent.

use std::{
    collections::VecDeque,
    mem,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;

use super::{AppliedChange, AppliedTime, Elections};
use crate::{clock::BootTime, types::Index};

/// Counts elections. The leader of a term is counted once, however often it is published.
#[derive(Debug, Default)]
pub(super) struct ElectionCounts {
    /// The last term whose leader was known.
    led_term: AtomicU64,
    campaigns: AtomicU64,
    leader_changes: AtomicU64,
}

impl ElectionCounts {
    pub(super) fn note_campaign(&self) {
        self.campaigns.fetch_add(1, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn note_leader_of(&self, term: u64) {
        if term != self.led_term.load(Ordering::Relaxed) {
            self.led_term.store(term, Ordering::Relaxed);
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn get(&self) -> Elections {
        Elections {
            campaigns: self.campaigns.load(Ordering::Relaxed),
            leader_changes: self.leader_changes.load(Ordering::Relaxed),
        }
    }
}

/// A leader's right to answer reads by itself. A sole voter's never ends.
#[derive(Debug)]
pub(super) struct Lease {
    /// In nanoseconds of boot time; 0 if there is no lease.
    end: AtomicU64,
    /// There is no other voter that could come to lead.
    sole_voter: AtomicBool,
    /// A read was answered under it since the worker last looked.
    was_read: AtomicBool,
}

impl Lease {
    pub(super) fn new(sole_voter: bool) -> Self {
        Lease {
            end: AtomicU64::new(0),
            sole_voter: AtomicBool::new(sole_voter),
            was_read: AtomicBool::new(false),
        }
    }

    #[inline]
    pub(super) fn set_end(&self, end: Option<BootTime>) {
        let nanos = end.map_or(0, |end| end.as_nanos() as u64);
        self.end.store(nanos, Ordering::Release);
    }

    pub(super) fn set_sole_voter(&self, sole_voter: bool) {
        self.sole_voter.store(sole_voter, Ordering::Release);
    }

    #[inline]
    pub(super) fn holds(&self, now: BootTime) -> bool {
        self.sole_voter.load(Ordering::Acquire)
            || (now.as_nanos() as u64) < self.end.load(Ordering::Acquire)
    }

    #[inline]
    pub(super) fn note_read(&self) {
        // Readers must not fight for the cache line.
        if !self.was_read.load(Ordering::Relaxed) {
            self.was_read.store(true, Ordering::Relaxed);
        }
    }

    #[inline]
    pub(super) fn take_was_read(&self) -> bool {
        self.was_read.load(Ordering::Relaxed) && self.was_read.swap(false, Ordering::Relaxed)
    }
}

/// How long a follower has been behind: the age of an index that its leader had applied, and it has not.
#[derive(Debug, Default)]
pub(super) struct Lag {
    /// Written after `heard_at`. It is replaced only once the replica has applied it.
    goal: AtomicU64,
    /// In nanoseconds of boot time.
    heard_at: AtomicU64,
    /// The first goal since the replica started.
    first_goal: OnceLock<Index>,
}

impl Lag {
    #[inline]
    pub(super) fn hear(&self, leaders: Index, applied: Index, now: BootTime) {
        if self.goal.load(Ordering::Relaxed) <= applied.0 {
            self.heard_at.store(now.as_nanos() as u64, Ordering::Relaxed);
            self.goal.store(leaders.0, Ordering::Release);
            self.first_goal.get_or_init(|| leaders);
        }
    }

    pub(super) fn is_catching_up(&self, applied: Index) -> bool {
        self.first_goal.get().is_some_and(|goal| applied < *goal)
    }

    pub(super) fn at(&self, applied: Index, now: BootTime) -> Duration {
        if self.goal.load(Ordering::Acquire) <= applied.0 {
            return Duration::ZERO;
        }
        now.saturating_sub(Duration::from_nanos(self.heard_at.load(Ordering::Relaxed)))
    }
}

/// Changes that the applier has applied and the worker has not taken up, in the order of the log.
#[derive(Debug, Default)]
pub(super) struct ChangeQueue {
    queue: Mutex<VecDeque<AppliedChange>>,
    /// Written only under the queue's lock, so that a round can read it without.
    has_changes: AtomicBool,
}

impl ChangeQueue {
    pub(super) fn push(&self, change: AppliedChange) {
        let mut changes = self.queue.lock();
        changes.push_back(change);
        self.has_changes.store(true, Ordering::Release);
    }

    #[inline]
    pub(super) fn has_changes(&self) -> bool {
        self.has_changes.load(Ordering::Acquire)
    }

    pub(super) fn take_up_to(&self, applied: Index) -> VecDeque<AppliedChange> {
        let mut changes = self.queue.lock();
        let count = changes.iter().take_while(|change| change.index <= applied).count();
        let later = changes.split_off(count);
        self.has_changes.store(!later.is_empty(), Ordering::Release);
        mem::replace(&mut *changes, later)
    }
}

/// Replicated time of what is applied. Each step back is counted.
#[derive(Debug, Default)]
pub(crate) struct ReplicatedTime {
    /// Since 1970.
    time_ms: AtomicU64,
    set_back: AtomicU64,
    /// The time as the leader last counted it, and this node's boot time then. Only reports read it.
    counted: Mutex<Option<(Duration, BootTime)>>,
}

impl ReplicatedTime {
    pub(crate) fn counted(&self) -> Option<(Duration, BootTime)> {
        *self.counted.lock()
    }

    #[inline]
    pub(crate) fn set_counted(&self, time: Duration, at: BootTime) {
        *self.counted.lock() = Some((time, at));
    }

    #[inline]
    pub(super) fn get(&self) -> AppliedTime {
        // Load the count first: a reader that sees a step back then also sees the new time.
        let set_back = self.set_back.load(Ordering::Acquire);
        let time = Duration::from_millis(self.time_ms.load(Ordering::Relaxed));
        AppliedTime { time, set_back }
    }

    #[inline]
    pub(super) fn set(&self, time_ms: u64) {
        if time_ms < self.time_ms.swap(time_ms, Ordering::Relaxed) {
            self.set_back.fetch_add(1, Ordering::Release);
        }
    }
}

/// Why a replica is out of service, if it is. A halt is final, and the first reason stays.
#[derive(Debug, Default)]
pub(super) struct Halt {
    reason: OnceLock<String>,
    /// Its log and another replica's contradict each other.
    disputed: AtomicBool,
}

impl Halt {
    pub(super) fn set(&self, reason: String) {
        // A second reason adds nothing.
        let _ = self.reason.set(reason);
    }

    /// To be called before the reason is set, which publishes both.
    pub(super) fn mark_disputed(&self) {
        self.disputed.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn reason(&self) -> Option<&str> {
        self.reason.get().map(String::as_str)
    }

    pub(super) fn is_disputed(&self) -> bool {
        self.disputed.load(Ordering::Relaxed)
    }
}
