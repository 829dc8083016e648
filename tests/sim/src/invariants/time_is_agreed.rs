//! As long as most nodes' wall clocks are right, no group's replicated time is ahead of
//! the true one by more than clocks may be apart that agree: values never end early.
//!
//! The exception is documented: a group that starts among a minority whose clocks are all ahead by the
//! same amount follows them.

use std::time::Duration;

use raft_lite::{GroupId, NodeId};

use crate::clock::{FIRST_UNIX_MILLIS, MOST_DRIFT_PPM};

/// Two clocks agree that are half a second apart, each read with such an error at most.
const MOST_AHEAD_MILLIS: u64 = 1500;

/// The greatest lead on which two of the wall clocks with these errors agree.
pub(crate) fn shared_lead(mut errors_ms: Vec<i64>) -> Duration {
    errors_ms.sort_unstable();
    let agree = |pair: &&[i64]| pair[0] > 0 && pair[0].abs_diff(pair[1]) <= MOST_AHEAD_MILLIS;
    Duration::from_millis(
        errors_ms.windows(2).rfind(agree).map_or(0, |pair| pair[1].unsigned_abs()),
    )
}

/// `now` is the true time since the beginning, plus the greatest [`shared_lead`] so far.
pub(crate) fn check_time(node: NodeId, group: GroupId, time_ms: u64, now: Duration) {
    let drifted = now + now * MOST_DRIFT_PPM as u32 / 1_000_000;
    let most = FIRST_UNIX_MILLIS + drifted.as_millis() as u64 + MOST_AHEAD_MILLIS;
    assert!(
        time_ms <= most,
        "the time of group {group} on node {node} is {} ms ahead of any clock that is right",
        time_ms - most + MOST_AHEAD_MILLIS
    );
}
