//! Bounds the time that the replay after a crash takes.
//!
//! The Raft runtime flushes by the log's size, but a few bytes of commands can take a plugin long.

use std::time::Duration;

use raft_kv_common::beat::next_beat;
use raft_lite::StateMachine;
use tokio::task::spawn_blocking;

use super::{Watched, reclaim::room_beyond};

const INTERVAL: Duration = Duration::from_secs(1);
/// A flush starts whenever entries have been applied for this long.
const FLUSH_AFTER: Duration = Duration::from_secs(5);

/// Starts flushes until it is dropped.
pub(super) async fn run(watched: Watched) {
    let mut flushed_at = Duration::ZERO;
    loop {
        next_beat(INTERVAL).await;
        let spent = watched.machine.time_spent_applying();
        if spent >= flushed_at + FLUSH_AFTER {
            let watched = watched.clone();
            let flush = move || room_beyond(&watched, 0).map(|_| watched.machine.request_flush());
            if let Ok(Some(())) = spawn_blocking(flush).await {
                flushed_at = spent;
            }
        }
    }
}
