//! The time of shards that are idle.
//!
//! A shard's replicated time is that of the last entry applied, so it stands still while
//! nothing is written. A read whose answer depends on the time, because a value it met is
//! to be gone at some time, must not be answered by a time that has long passed: then an
//! entry without commands, which carries the time as its leader counts it, moves it on first. What does
//! not depend on the time never costs an entry, and neither do stale reads.

use std::sync::atomic::Ordering;

use raft_kv_plugin_kv::protocol;

use super::{CallOptions, Service, ServiceError, routing::ShardRoute};
use crate::{
    machine::{Query, QueryReply, ShardReader},
    network::Forward,
    storage::Slot,
};

/// How far a shard's time may be behind the cluster's for a read that depends on it.
const LONGEST_LAG_MS: u64 = 250;

impl Service {
    /// Whether a shard's time is too far behind, and an entry may mend that. It may be
    /// behind for long, and is then drawn on slowly: an entry now and then has to do.
    pub(super) fn lags(&self, route: &ShardRoute, time_ms: u64) -> bool {
        let now_ms = self.unix_ms();
        let is_behind = now_ms > time_ms.saturating_add(LONGEST_LAG_MS);
        is_behind && now_ms.abs_diff(route.moved_on_ms.load(Ordering::Relaxed)) > LONGEST_LAG_MS
    }

    /// The time by which a shard's writes are judged that are to take effect once, as far as
    /// this node knows: the cluster's, unless the shard or its sessions are ahead of that.
    pub(super) fn time_of(&self, route: &ShardRoute) -> u64 {
        let of_cluster = self.unix_ms().saturating_add(route.session_ahead_ms);
        of_cluster.max(self.own_time_of(route).unwrap_or(0))
    }

    /// The same by the last entry that this node's replica has applied, if it has one.
    pub(super) fn own_time_of(&self, route: &ShardRoute) -> Option<u64> {
        let shard = self.machine.shard(route.group)?;
        Some(shard.applied().time_ms.saturating_add(route.session_ahead_ms))
    }

    /// Moves a shard's replicated time on, as far as its leader lets it.
    pub(super) async fn move_time_on(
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
            until: self.deadline(options),
        };
        // Whoever leads does it, even if the read is for this node alone.
        let options = CallOptions { direct: false, ..options };
        let moved = self.propose_one(route, nothing, options).await;
        match moved {
            Ok(_) => {
                route.moved_on_ms.store(self.unix_ms(), Ordering::Relaxed);
                Ok(())
            }
            // Of a read, nothing is left behind.
            Err(ServiceError::OutcomeUnknown { reason }) => {
                Err(ServiceError::ShardUnavailable { shard: route.name.to_string(), reason })
            }
            Err(error) => Err(error),
        }
    }

    /// Whether a value of these slots is to be gone between a state's time and now.
    pub(super) async fn is_expiring(
        &self,
        route: &ShardRoute,
        reader: ShardReader,
        slots: &[Slot],
    ) -> Result<(ShardReader, bool), ServiceError> {
        let query = protocol::Query::Expiring { until_ms: self.unix_ms() }.encode();
        let request = bytes::Bytes::from(query);
        let query = |slot: &Slot| Query { slot: *slot, request: request.clone(), key: None };
        let queries: Vec<Query> = slots.iter().map(query).collect();
        let asking = move || {
            let answers = reader.query(&queries, false);
            (reader, answers)
        };
        let (reader, answers) = self.run_long(asking).await?;
        let answers = answers.map_err(|error| ServiceError::of_query(error, &route.name))?;
        let is_expiring = |reply: QueryReply| match reply {
            QueryReply::Done(Ok(response)) => protocol::decode_expiring(&response).unwrap_or(false),
            // A plugin too old to know the question has no such values.
            QueryReply::Done(Err(_)) | QueryReply::SlotNotOwned | QueryReply::TooLong => false,
        };
        // A slot that was not asked may have such a value.
        let is_cut_short = answers.replies.len() < slots.len();
        Ok((reader, is_cut_short || answers.replies.into_iter().any(is_expiring)))
    }
}
