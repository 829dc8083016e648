//! While a majority of wall clocks is correct, no group's replicated time is ahead of true time by
//! more than the tolerated skew, so values never expire early.

use std::time::Duration;

use raft_lite::{GroupId, NodeId};

use crate::clock::{FIRST_UNIX_MILLIS, MOST_DRIFT_PPM};

/// Clocks agree if they are within 500 ms, and each reading may be off by another 500 ms.
const MOST_AHEAD_MILLIS: u64 = 1500;

/// `now` is the true time since the beginning.
pub(crate) fn check_time(node: NodeId, group: GroupId, time_ms: u64, now: Duration) {
    let drifted = now + now * MOST_DRIFT_PPM as u32 / 1_000_000;
    let most = FIRST_UNIX_MILLIS + drifted.as_millis() as u64 + MOST_AHEAD_MILLIS;
    assert!(
        time_ms <= most,
        "the time of group {group} on node {node} is {} ms ahead of any clock that is right",
        time_ms - most + MOST_AHEAD_MILLIS
    );
}
