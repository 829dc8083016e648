//! The time of shards that are idle.
//!
//! A shard's replicated time is that of the last entry applied, so it stands still while
//! nothing is written. A read whose answer depends on the time, because a value it met is
//! to be gone at some time, must not be answered by a time that has long passed: then an
//! entry without commands, which carries the time as its leader counts it, moves it on first. What does
//! not depend on the time never costs an entry, and neither do stale reads.

use std::sync::atomic::Ordering;

use super::RequestRouter;
use crate::{
    failpoint,
    network::Forward,
    service::{CallOptions, ServiceError, routing::ShardRoute},
};

/// How far a shard's time may be behind the cluster's for a read that depends on it.
const LONGEST_LAG_MS: u64 = 250;

/// When a shard had last caught up with the cluster's clock, in milliseconds since 1970. A read notes it
/// *before* it takes its state: that state may lack the entry by which the shard catches up later.
#[derive(Clone, Copy)]
pub(in crate::service) struct CaughtUp(u64);

impl CaughtUp {
    /// For any read: its time was moved on.
    pub(in crate::service) fn for_query(route: &ShardRoute) -> Self {
        CaughtUp(route.moved_on_ms.load(Ordering::Acquire))
    }

    /// For a scan, which shows no time to live, it is enough that no key had expired.
    pub(in crate::service) fn for_scan(route: &ShardRoute) -> Self {
        CaughtUp(Self::for_query(route).0.max(route.unexpired_ms.load(Ordering::Acquire)))
    }
}

impl RequestRouter {
    /// Whether a state with this time is too far behind for a read, and an entry may mend that. A shard's
    /// time may be behind for long, and is then drawn on slowly: an entry now and then has to do.
    pub(in crate::service) async fn lags(&self, time_ms: u64, caught_up: CaughtUp) -> bool {
        failpoint::hit("read-time").await;
        let now_ms = self.routing.unix_ms();
        let is_behind = now_ms > time_ms.saturating_add(LONGEST_LAG_MS);
        is_behind && now_ms.abs_diff(caught_up.0) > LONGEST_LAG_MS
    }

    /// Moves a shard's replicated time on, as far as its leader lets it.
    pub(in crate::service) async fn move_time_on(
        &self,
        route: &ShardRoute,
        options: CallOptions,
    ) -> Result<(), ServiceError> {
        // It takes hardly any room, and reads go on while a disk is nearly full.
        let nothing = Forward {
            group: route.group,
            commands: &[],
            makes_room: true,
            output_bytes: 0,
            until: self.admission.deadline(options),
        };
        // Whoever leads does it, even if the read is for this node alone.
        let options = CallOptions { direct: false, ..options };
        // The entry's time is no earlier than this, however long it takes to commit.
        let began_ms = self.routing.unix_ms();
        let moved = self.propose_one(route, nothing, options).await;
        match moved {
            Ok(_) => {
                route.moved_on_ms.store(began_ms, Ordering::Release);
                Ok(())
            }
            // Of a read, nothing is left behind.
            Err(ServiceError::OutcomeUnknown { reason }) => {
                Err(ServiceError::ShardUnavailable { shard: route.name.to_string(), reason })
            }
            Err(error) => Err(error),
        }
    }
}
