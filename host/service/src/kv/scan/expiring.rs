//! Checks whether a scan must first advance an idle shard's time.

use raft_kv_engine::{Query, QueryReply, ShardReader};
use raft_kv_plugin_kv::protocol;
use raft_kv_storage::Slot;

use crate::{ServiceError, kv::KvFront, routing::ShardRoute};

/// A check looks this far ahead, so that the following pages of an idle shard need none.
const AHEAD_MS: u64 = 1000;

impl KvFront {
    /// Returns the reader, and whether a key in these slots may have expired since the reader's replicated time.
    pub(super) async fn is_expiring(
        &self,
        route: &ShardRoute,
        reader: ShardReader,
        slots: &[Slot],
    ) -> Result<(ShardReader, bool), ServiceError> {
        let (index, now_ms) = (reader.state().applied.index.0, self.routing.unix_ms());
        let known = *route.unexpiring.lock();
        if known.is_some_and(|(of_index, until_ms)| of_index == index && now_ms <= until_ms) {
            return Ok((reader, false));
        }
        if !reader.is_covered_by(slots) {
            return self.expires_by(route, reader, slots, now_ms).await;
        }
        let (reader, expires_soon) =
            self.expires_by(route, reader, slots, now_ms + AHEAD_MS).await?;
        if expires_soon {
            return self.expires_by(route, reader, slots, now_ms).await;
        }
        *route.unexpiring.lock() = Some((index, now_ms + AHEAD_MS));
        Ok((reader, false))
    }

    async fn expires_by(
        &self,
        route: &ShardRoute,
        reader: ShardReader,
        slots: &[Slot],
        until_ms: u64,
    ) -> Result<(ShardReader, bool), ServiceError> {
        let query = protocol::Query::Expiring { until_ms }.encode();
        let request = bytes::Bytes::from(query);
        let (slots, tenant) = (slots.to_vec(), reader.tenant());
        let ask = move |reader: &ShardReader| {
            let query = |slot| Query { slot, request: request.clone(), key: None, caller: None };
            let slots = reader.slots_with_deadlines(&slots)?;
            let queries: Vec<Query> = slots.into_iter().map(query).collect();
            match queries.len() {
                0 => Ok((Vec::new(), 0)),
                asked => reader.query(&queries, false).map(|answers| (answers.replies, asked)),
            }
        };
        let asking = move || {
            let answers = ask(&reader);
            (reader, answers)
        };
        let (reader, answers) = self.admission.run_long_for(tenant, asking).await?;
        let (replies, asked) =
            answers.map_err(|error| ServiceError::of_query(error, &route.name))?;
        let is_expiring = |reply: QueryReply| match reply {
            QueryReply::Done(Ok(response)) => protocol::decode_expiring(&response).unwrap_or(false),
            // A plugin too old to know this query has no keys with a TTL.
            QueryReply::Done(Err(_)) | QueryReply::SlotNotOwned | QueryReply::TooLong => false,
        };
        // A slot that was not asked may have such a value.
        let is_cut_short = replies.len() < asked;
        Ok((reader, is_cut_short || replies.into_iter().any(is_expiring)))
    }
}
