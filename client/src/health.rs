//! Node health: a circuit breaker for each node.
//!
//! An unreachable or silent node is in backoff (it *rests*) for a while, and requests go to other
//! nodes. After the backoff, one request tries it. Its first response ends the backoff.
//!
//! Behind a port forward or a NAT, the addresses in a routing table are wrong for the client:
//! - An address that leads to another cluster is *foreign*, and gets a long backoff.
//! - An address that fails before it has ever answered is *out of reach*. No request tries it,
//!   since each would wait for packets that are dropped; a probe in the background does.

use std::{
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use raft_kv_pacing::Backoff;

/// The backoff after a failed connection, which doubles with each failure, and that of a silent
/// node.
const SHORTEST_REST: Duration = Duration::from_millis(5);
const LONGEST_REST: Duration = Duration::from_millis(100);
const REST_OF_SILENT: Duration = Duration::from_secs(1);
/// The backoff of a foreign address. It is finite, since the address may later lead to our cluster.
const REST_OF_FOREIGN: Duration = Duration::from_secs(30);

/// The circuit breaker of one node.
#[derive(Debug)]
pub(crate) struct Health {
    born: Instant,
    /// The end of the backoff, in milliseconds after the reference time `born`; 0 if there is none.
    resting_until: AtomicU64,
    failed_connections: AtomicU32,
    /// Whether it said that it belongs to another cluster.
    foreign: AtomicBool,
    /// Whether the address was given by the user, or the node has answered there.
    is_proven: AtomicBool,
    /// Whether the client has no other node to turn to.
    is_alone: AtomicBool,
}

impl Health {
    /// The initial health of an endpoint that the user gave.
    pub fn new(born: Instant) -> Self {
        Self {
            born,
            resting_until: AtomicU64::new(0),
            failed_connections: AtomicU32::new(0),
            foreign: AtomicBool::new(false),
            is_proven: AtomicBool::new(true),
            is_alone: AtomicBool::new(false),
        }
    }

    /// The initial health of a discovered address.
    pub fn unproven(born: Instant) -> Self {
        Self { is_proven: AtomicBool::new(false), ..Self::new(born) }
    }

    /// Whether a request may go to the node now. After a backoff, only one caller is admitted until
    /// the node responds.
    pub fn admits(&self, now: Instant) -> bool {
        let until = self.resting_until.load(Ordering::Relaxed);
        if until == 0 {
            return true;
        }
        let rest = match self.failed_connections.load(Ordering::Relaxed) {
            0 if self.is_foreign() => REST_OF_FOREIGN,
            0 => REST_OF_SILENT,
            failed => rest_after(failed),
        };
        !self.is_out_of_reach() && self.take_turn(until, now, rest)
    }

    /// Whether the node is out of reach and the caller shall probe it now.
    pub fn is_due_for_probe(&self, now: Instant) -> bool {
        let until = self.resting_until.load(Ordering::Relaxed);
        until != 0 && self.is_out_of_reach() && self.take_turn(until, now, REST_OF_SILENT)
    }

    /// Whether the address failed before the node has ever answered there.
    pub fn is_out_of_reach(&self) -> bool {
        !self.is_proven.load(Ordering::Relaxed)
            && self.resting_until.load(Ordering::Relaxed) != 0
            && !self.is_foreign()
    }

    /// Starts another backoff if the one ending at `until` is over. Only one concurrent caller
    /// succeeds.
    fn take_turn(&self, until: u64, now: Instant, rest: Duration) -> bool {
        self.at(now) >= until
            && self
                .resting_until
                .compare_exchange(until, self.at(now + rest), Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
    }

    /// Whether the node is in backoff or out of reach.
    pub fn rests(&self, now: Instant) -> bool {
        self.at(now) < self.resting_until.load(Ordering::Relaxed) || self.is_out_of_reach()
    }

    /// Records a response from the node.
    pub fn heard(&self) {
        if !self.is_proven.load(Ordering::Relaxed) {
            self.is_proven.store(true, Ordering::Relaxed);
        }
        if self.resting_until.load(Ordering::Relaxed) != 0 {
            self.failed_connections.store(0, Ordering::Relaxed);
            self.foreign.store(false, Ordering::Relaxed);
            self.resting_until.store(0, Ordering::Relaxed);
        }
    }

    /// Records a routing response. That proves a new address, but does not end a proven one's
    /// backoff.
    pub fn reached(&self) {
        if !self.is_proven.load(Ordering::Relaxed) {
            self.heard();
        }
    }

    /// No connection to the node could be made.
    pub fn unreachable(&self, now: Instant) {
        self.foreign.store(false, Ordering::Relaxed);
        let failed = self.failed_connections.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        self.resting_until.store(self.at(now + rest_after(failed)), Ordering::Relaxed);
    }

    /// The node belongs to another cluster.
    pub fn refused_as_foreign(&self, now: Instant) {
        self.failed_connections.store(0, Ordering::Relaxed);
        self.foreign.store(true, Ordering::Relaxed);
        self.resting_until.store(self.at(now + REST_OF_FOREIGN), Ordering::Relaxed);
    }

    /// Whether the node belonged to another cluster when it was last heard of.
    pub fn is_foreign(&self) -> bool {
        self.foreign.load(Ordering::Relaxed)
    }

    /// Records that the node is unresponsive.
    pub fn silent(&self, now: Instant) {
        self.foreign.store(false, Ordering::Relaxed);
        self.failed_connections.store(0, Ordering::Relaxed);
        self.resting_until.store(self.at(now + REST_OF_SILENT), Ordering::Relaxed);
    }

    pub fn is_alone(&self) -> bool {
        self.is_alone.load(Ordering::Relaxed)
    }

    pub fn set_alone(&self, is_alone: bool) {
        self.is_alone.store(is_alone, Ordering::Relaxed);
    }

    fn at(&self, time: Instant) -> u64 {
        let after = time.saturating_duration_since(self.born).as_millis();
        u64::try_from(after).unwrap_or(u64::MAX).max(1)
    }
}

fn rest_after(failed_connections: u32) -> Duration {
    Backoff::new(SHORTEST_REST, LONGEST_REST).pause_after(failed_connections.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_rests_and_then_one_request_tries_it() {
        let born = Instant::now();
        let health = Health::new(born);
        assert!(health.admits(born) && health.admits(born));
        health.silent(born);
        let later = born + REST_OF_SILENT + Duration::from_millis(2);
        assert!(!health.admits(born));
        assert!(health.admits(later));
        assert!(!health.admits(later), "one tries it");
        health.heard();
        assert!(health.admits(later) && health.admits(later));
    }

    #[test]
    fn a_node_of_another_cluster_is_left_alone_for_long() {
        let born = Instant::now();
        let health = Health::new(born);
        health.refused_as_foreign(born);
        assert!(health.is_foreign() && !health.admits(born + REST_OF_FOREIGN / 2));
        let later = born + REST_OF_FOREIGN + Duration::from_millis(2);
        assert!(health.admits(later));
        assert!(!health.admits(later + REST_OF_FOREIGN / 2), "one tries it");
        health.heard();
        assert!(!health.is_foreign() && health.admits(later));
    }

    #[test]
    fn an_address_that_never_answered_is_probed_and_no_request_tries_it() {
        let born = Instant::now();
        let health = Health::unproven(born);
        assert!(health.admits(born) && !health.is_due_for_probe(born));
        health.silent(born);
        let later = born + 2 * REST_OF_SILENT;
        assert!(!health.admits(later) && health.rests(later));
        assert!(health.is_due_for_probe(later) && !health.is_due_for_probe(later));
        health.reached();
        assert!(health.admits(later));
        health.silent(later);
        assert!(!health.is_out_of_reach(), "it has answered");
    }

    #[test]
    fn an_unreachable_node_rests_longer_each_time() {
        let born = Instant::now();
        let health = Health::new(born);
        health.unreachable(born);
        assert!(!health.admits(born + SHORTEST_REST / 2));
        assert!(health.admits(born + SHORTEST_REST * 2));
        for _ in 0..20 {
            health.unreachable(born);
        }
        assert!(!health.admits(born + LONGEST_REST / 2));
        assert!(health.admits(born + LONGEST_REST * 2));
    }
}
