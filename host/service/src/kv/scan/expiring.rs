//! Checks whether a scan must first advance an idle shard's time.

use raft_kv_engine::{Query, QueryReply, ShardReader};
use raft_kv_plugin_kv::protocol;
use raft_kv_storage::Slot;

use crate::{ServiceError, kv::KvFront, routing::ShardRoute};

impl KvFront {
    /// Returns the reader, and whether a key in these slots may have expired since the reader's replicated time.
    pub(super) async fn is_expiring(
        &self,
        route: &ShardRoute,
        reader: ShardReader,
        slots: &[Slot],
    ) -> Result<(ShardReader, bool), ServiceError> {
        let query = protocol::Query::Expiring { until_ms: self.routing.unix_ms() }.encode();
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
