//! Waiting for a condition, with a deadline.

use std::{
    fmt::Display,
    thread,
    time::{Duration, Instant},
};

/// The time until the next poll. It grows, since most polls cost a node some work.
fn pause(began: Instant) -> Duration {
    (began.elapsed() / 8).clamp(Duration::from_millis(2), Duration::from_millis(50))
}

/// Blocks until `condition` returns `Some`.
///
/// # Panics
/// If it has not done so after `limit`.
pub fn wait_for<T>(
    what: impl Display,
    limit: Duration,
    mut condition: impl FnMut() -> Option<T>,
) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(began.elapsed() < limit, "waited {limit:?} in vain for {what}");
        thread::sleep(pause(began));
    }
}

/// [`wait_for`] for tasks.
///
/// # Panics
/// If the condition has not given anything after `limit`.
pub async fn eventually<T>(
    what: impl Display,
    limit: Duration,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = condition().await {
            return found;
        }
        assert!(began.elapsed() < limit, "waited {limit:?} in vain for {what}");
        tokio::time::sleep(pause(began)).await;
    }
}
