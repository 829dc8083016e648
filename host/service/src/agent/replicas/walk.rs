//! Schedules a task's passes ("walks") over this node's replicas.
//!
//! Only a change of the local records or of the cluster's state wakes the task. Leadership changes,
//! halts, elapsed time, peers and failed calls do not. So a walk marks all outstanding work as
//! pending **before** it checks whether this node can do it now. Work that it has just done stays
//! pending until a later walk sees the result.

use std::time::Duration;

use tokio::{sync::watch::Receiver, time::timeout};

/// Interval between walks while work is pending.
pub(super) const INTERVAL: Duration = Duration::from_millis(200);
/// Interval between walks when idle. Only a safety net: no reaction relies on it.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// The findings of one walk over the replicas.
#[derive(Default)]
pub(super) struct Walk {
    is_pending: bool,
}

impl Walk {
    pub(super) fn note_pending(&mut self) {
        self.is_pending = true;
    }

    /// Notes that something is pending if the condition holds. Earlier notes stand.
    pub(super) fn note_pending_if(&mut self, condition: bool) {
        self.is_pending |= condition;
    }

    /// The time until the next walk, unless something changes first.
    fn pause(&self) -> Duration {
        if self.is_pending { INTERVAL } else { IDLE_INTERVAL }
    }

    /// Waits for the next walk: for a change that was not seen yet, or for the end of the pause. Gives
    /// `false` if the sender is gone, and the task is to end.
    pub(super) async fn wait_for<T>(&self, changes: &mut Receiver<T>) -> bool {
        !matches!(timeout(self.pause(), changes.changed()).await, Ok(Err(_)))
    }

    /// The same for two sources of changes.
    pub(super) async fn wait_for_either<A, B>(
        &self,
        one: &mut Receiver<A>,
        other: &mut Receiver<B>,
    ) -> bool {
        tokio::select! {
            goes_on = self.wait_for(one) => goes_on,
            changed = other.changed() => changed.is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, time::Duration};

    use futures::FutureExt;
    use tokio::{sync::watch::channel, time::timeout};

    use super::{IDLE_INTERVAL, Walk};

    #[tokio::test]
    async fn change_of_either_source_causes_one_walk_and_no_change_causes_none() {
        let ((copy, mut copies), (record, mut records)) = (channel(0), channel(0));
        let walk = Walk::default();
        for source in [&copy, &record] {
            let mut waiting = pin!(walk.wait_for_either(&mut copies, &mut records));
            assert_eq!(waiting.as_mut().now_or_never(), None);
            source.send_replace(1);
            assert_eq!(waiting.now_or_never(), Some(true));
        }
        assert_eq!(walk.wait_for_either(&mut copies, &mut records).now_or_never(), None);
    }

    #[tokio::test]
    async fn changes_during_a_walk_cause_one_more() {
        let (record, mut records) = channel(0);
        record.send_replace(1);
        record.send_replace(2);
        let walk = Walk::default();
        assert_eq!(walk.wait_for(&mut records).now_or_never(), Some(true));
        assert_eq!(walk.wait_for(&mut records).now_or_never(), None);
    }

    #[tokio::test]
    async fn pending_work_causes_a_walk_without_a_change() {
        let (_record, mut records) = channel(0);
        let mut walk = Walk::default();
        walk.note_pending();
        assert_eq!(timeout(IDLE_INTERVAL / 2, walk.wait_for(&mut records)).await, Ok(true));
    }

    #[tokio::test]
    async fn walks_end_when_either_source_is_gone() {
        let ((_copy, mut open), (_, mut closed)) = (channel(0), channel(0));
        let walk = Walk::default();
        assert_eq!(walk.wait_for_either(&mut open, &mut closed).now_or_never(), Some(false));
        assert_eq!(walk.wait_for_either(&mut closed, &mut open).now_or_never(), Some(false));
    }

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
