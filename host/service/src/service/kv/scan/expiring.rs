//! Tells whether a scan has to move an idle shard's time on first.

use raft_kv_plugin_kv::protocol;

use crate::{
    machine::{Query, QueryReply, ShardReader},
    service::{ServiceError, kv::KvFront, routing::ShardRoute},
    storage::Slot,
};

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
        let query =
            |slot: &Slot| Query { slot: *slot, request: request.clone(), key: None, caller: None };
        let queries: Vec<Query> = slots.iter().map(query).collect();
        let tenant = reader.tenant();
        let asking = move || {
            let answers = reader.query(&queries, false);
            (reader, answers)
        };
        let (reader, answers) = self.admission.run_long_for(tenant, asking).await?;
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
