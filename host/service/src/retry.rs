//! The pauses between the attempts of a request. Retries stop shortly before its deadline, because an
//! attempt that the deadline cuts off has an unknown outcome.

use std::time::{Duration, Instant};

use raft_kv_pacing::Backoff;

/// Backoff bounds while there is no leader.
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);
/// The least time that a write must have left to be proposed again.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(50);

/// The pauses between the attempts of one request.
pub(super) fn backoff() -> Backoff {
    Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE)
}

/// Whether a write that is proposed again now can be answered before its deadline.
pub(super) fn has_time_for_retry(deadline: Instant) -> bool {
    Instant::now() + SHORTEST_ATTEMPT <= deadline
}

/// Pauses, and tells whether there is still time for a retry: a pause can last much longer than it
/// should.
pub(super) async fn pause_for_retry(pauses: &mut Backoff, deadline: Instant) -> bool {
    if has_time_for_retry(deadline) {
        pauses.wait().await;
    }
    has_time_for_retry(deadline)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_retry_follows_a_pause_that_ends_just_before_the_deadline() {
        let mut pauses = Backoff::constant(LONGEST_PAUSE);
        assert!(pause_for_retry(&mut pauses, Instant::now() + Duration::from_secs(3600)).await);
        let deadline = Instant::now() + LONGEST_PAUSE + SHORTEST_ATTEMPT / 2;
        assert!(!pause_for_retry(&mut pauses, deadline).await);
    }
}
