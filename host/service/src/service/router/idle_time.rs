//! The time of shards that are idle.
//!
//! A shard's replicated time is that of the last entry applied, so it stands still while
//! nothing is written. A read whose answer depends on the time, because it met a key with
//! a TTL, must not be answered by a time that has long passed: then an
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

/// When this node last moved a shard's time on, in milliseconds since 1970. A read loads it *before*
/// it takes its snapshot, because the snapshot lacks later entries.
#[derive(Clone, Copy)]
pub(in crate::service) struct MovedOn(u64);

impl MovedOn {
    pub(in crate::service) fn load(route: &ShardRoute) -> Self {
        MovedOn(route.moved_on_ms.load(Ordering::Acquire))
    }
}

impl RequestRouter {
    /// Whether a state with this time is too far behind for a read, and an entry may mend that. A shard's
    /// time may be behind for long, and is then drawn on slowly: an entry now and then has to do.
    pub(in crate::service) async fn lags(&self, time_ms: u64, moved_on: MovedOn) -> bool {
        failpoint::hit("read-time").await;
        let now_ms = self.routing.unix_ms();
        let is_behind = now_ms > time_ms.saturating_add(LONGEST_LAG_MS);
        is_behind && now_ms.abs_diff(moved_on.0) > LONGEST_LAG_MS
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
        // The entry gets its time when it is proposed, however long it takes to commit.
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
