//! When a task walks over this node's replicas again.
//!
//! A change of the local records or of the cluster's state wakes the task. Nothing wakes it for anything
//! else: leadership, a halt, the passing of time, a peer, a call that failed. So a walk notes as pending
//! all that the records and the cluster's state leave to be done, **before** it asks whether this node
//! can do it now. Work that it has just done counts too, until a later walk sees the result.

use std::time::Duration;

/// Between two walks while something is pending.
pub(super) const INTERVAL: Duration = Duration::from_millis(200);
/// Between two walks while nothing is. Only a safety net: no reaction relies on it.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// The findings of one walk over the replicas.
#[derive(Default)]
pub(super) struct Walk {
    is_pending: bool,
}

impl Walk {
    /// Notes that something is pending.
    pub(super) fn note_pending(&mut self) {
        self.is_pending = true;
    }

    /// Notes that something is pending if the condition holds. Earlier notes stand.
    pub(super) fn note_pending_if(&mut self, condition: bool) {
        self.is_pending |= condition;
    }

    /// The time until the next walk, unless something changes first.
    pub(super) fn pause(&self) -> Duration {
        if self.is_pending { INTERVAL } else { IDLE_INTERVAL }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Walk;

    #[test]
    fn walk_that_finds_nothing_is_repeated_after_five_seconds() {
        let mut walk = Walk::default();
        walk.note_pending_if(false);
        assert_eq!(walk.pause(), Duration::from_secs(5));
    }

    #[test]
    fn walk_that_leaves_something_pending_is_repeated_soon() {
        let mut walk = Walk::default();
        walk.note_pending();
        assert_eq!(walk.pause(), Duration::from_millis(200));
    }

    #[test]
    fn settled_replica_does_not_hide_a_pending_one() {
        let mut walk = Walk::default();
        for is_pending in [false, true, false] {
            walk.note_pending_if(is_pending);
        }
        assert_eq!(walk.pause(), Duration::from_millis(200));
    }
}
