//! Advances the replicated time of idle shards.
//!
//! A shard's time is that of its last applied entry, so it stops while nothing is written. A
//! time-dependent read, such as one of a key with a TTL, must not use an outdated time. It first
//! proposes an empty entry, which carries the leader's time. Stale reads and reads that do not
//! depend on the time never cost an entry.

use std::sync::atomic::Ordering;

use raft_kv_common::failpoint;
use raft_kv_peer::Forward;

use super::Proposals;
use crate::{CallOptions, ServiceError, routing::ShardRoute};

/// How far a shard's time may be behind the cluster's for a read that depends on it.
const LONGEST_LAG_MS: u64 = 250;

/// When this node last advanced a shard's time, in Unix milliseconds. A read loads it *before* it
/// takes its snapshot, because the snapshot lacks later entries.
#[derive(Clone, Copy)]
pub(crate) struct MovedOn(u64);

impl MovedOn {
    pub(crate) fn load(route: &ShardRoute) -> Self {
        MovedOn(route.moved_on_ms.load(Ordering::Acquire))
    }
}

impl Proposals {
    /// Whether `time_ms` is too old for a read, and an empty entry may help. A shard that is far
    /// behind catches up only slowly, so these entries are rate-limited.
    pub(crate) async fn lags(&self, time_ms: u64, moved_on: MovedOn) -> bool {
        failpoint::hit("read-time").await;
        let now_ms = self.routing.unix_ms();
        let is_behind = now_ms > time_ms.saturating_add(LONGEST_LAG_MS);
        is_behind && now_ms.abs_diff(moved_on.0) > LONGEST_LAG_MS
    }

    /// Advances a shard's replicated time as far as its leader allows.
    pub(crate) async fn move_time_on(
        &self,
        route: &ShardRoute,
        options: CallOptions,
    ) -> Result<(), ServiceError> {
        // The entry is tiny, and reads must keep working on a nearly full disk.
        let nothing = Forward {
            group: route.group,
            commands: &[],
            makes_room: true,
            output_bytes: 0,
            until: self.admission.deadline(options),
        };
        // Forward to the leader even if the read is direct.
        let options = CallOptions { direct: false, ..options };
        // The entry gets its time when it is proposed, however long it takes to commit.
        let began_ms = self.routing.unix_ms();
        let moved = self.propose_one(route, nothing, options).await;
        match moved {
            Ok(_) => {
                route.moved_on_ms.store(began_ms, Ordering::Release);
                Ok(())
            }
            // A read has no effect, so its outcome is never unknown.
            Err(ServiceError::OutcomeUnknown { reason }) => {
                Err(ServiceError::ShardUnavailable { shard: route.name.to_string(), reason })
            }
            Err(error) => Err(error),
        }
    }
}
