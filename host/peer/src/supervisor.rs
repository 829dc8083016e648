//! Restarts essential tasks after a panic.
//!
//! A panic ends only its own task, which would leave the node half alive: still answering, but
//! never redialling a peer or learning of a change. A panic in a `raft-lite` thread ends the
//! process instead.

use std::{
    panic::AssertUnwindSafe,
    sync::LazyLock,
    time::{Duration, Instant},
};

use futures::FutureExt;
use prometheus::{IntCounterVec, register_int_counter_vec};
use raft_kv_common::failpoint;
use raft_kv_pacing::Backoff;

/// Bounds of the restart back-off.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The back-off resets once a task has run this long.
const IN_ORDER_AFTER: Duration = Duration::from_secs(60);

static RESTARTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Background tasks that panicked and were restarted";
    register_int_counter_vec!("raftkv_task_restarts_total", help, &["task"])
        .expect("the name is valid and used once")
});

/// Counts the restart of a task that recovers from panics by itself.
pub fn count_restart(name: &str) {
    RESTARTS.with_label_values(&[name]).inc();
}

/// Runs the task that `begin` creates until it returns, restarting it after each panic. A panic
/// loses its state, so it must rebuild that at each start.
pub async fn supervise<F>(name: &'static str, mut begin: impl FnMut() -> F)
where
    F: Future<Output = ()>,
{
    let mut backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);
    loop {
        let began = Instant::now();
        let run = async {
            failpoint::hit(&format!("task-{name}")).await;
            begin().await;
        };
        if AssertUnwindSafe(run).catch_unwind().await.is_ok() {
            return;
        }
        count_restart(name);
        if began.elapsed() >= IN_ORDER_AFTER {
            backoff.reset();
        }
        tracing::error!("the task {name} panicked; it restarts in {:?}", backoff.pause());
        backoff.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_is_restarted_after_each_panic_until_it_returns() {
        let mut begun = 0;
        supervise("unit-test", || {
            begun += 1;
            let fails = begun < 4;
            async move { assert!(!fails, "on purpose") }
        })
        .await;
        assert_eq!(begun, 4);
        assert_eq!(RESTARTS.with_label_values(&["unit-test"]).get(), 3);
    }
}
