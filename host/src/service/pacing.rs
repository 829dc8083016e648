//! Paces a request whose commands have very large answers, while other writes go on.
//!
//! Every replica computes such an answer, on the thread that applies all other writes too. A short request
//! could keep these threads busy for seconds. So it pauses between its log entries.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::ServiceError;
use crate::bounds::Bound;

/// A request pauses after an entry whose answers have this many bytes.
pub const PACED_ANSWER_BYTES: usize = 8 << 20;
/// The pause is at most this many times as long as the entry took.
const PAUSE_FACTOR: u32 = 20;
/// A longer time counts as this: it was spent waiting, not applying.
const LONGEST_ENTRY: Duration = Duration::from_millis(100);
/// Other writes show within this time, also on a follower that applies them in batches.
const STEP: Duration = Duration::from_millis(60);

/// Pauses after an entry that `took` this long, for as long as `batches` counts other writes.
///
/// # Errors
/// If others still write when the time for another entry runs out.
pub(super) async fn give_way(
    took: Duration,
    deadline: Instant,
    batches: impl Fn() -> u64,
) -> Result<(), ServiceError> {
    let longest = took.min(LONGEST_ENTRY) * PAUSE_FACTOR;
    for _ in 0..longest.as_millis() / STEP.as_millis() {
        let before = batches();
        sleep(STEP).await;
        // One batch may be the entry itself: a follower applies it later than the leader.
        if batches() <= before + 1 {
            break;
        }
        if Instant::now() + STEP + took >= deadline {
            return Err(ServiceError::of_bound(Bound::PacedAnswerBytes));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_request_pauses_only_while_others_write_and_not_beyond_its_deadline() {
        let steps = async |others: u64, left: Duration| {
            let looks = Cell::new(0);
            let batches = || others * looks.replace(looks.get() + 1);
            let paused = give_way(Duration::from_millis(9), Instant::now() + left, batches).await;
            paused.map(|()| looks.get() / 2)
        };
        let long = Duration::from_secs(600);
        assert_eq!(steps(0, long).await, Ok(1));
        assert_eq!(steps(5, long).await, Ok(3));
        let refused = steps(5, Duration::ZERO).await.unwrap_err();
        assert!(refused.to_string().contains("(paced-answer-bytes)"), "{refused}");
    }
}
