//! The slots that transactions have locked.

use raft_kv_proto::v1::{SlotLocksRequest, SlotLocksResponse, slot_locks_client::SlotLocksClient};

use crate::{Admin, Result};

impl Admin {
    /// The slots that transactions have locked in one keyspace or in all, the oldest lock first. It needs the
    /// role `monitor`.
    pub async fn slot_locks(&self, keyspace: Option<&str>) -> Result<SlotLocksResponse> {
        let mut request = SlotLocksRequest::default();
        keyspace.unwrap_or_default().clone_into(&mut request.keyspace);
        let ask =
            |channel, request| async move { SlotLocksClient::new(channel).list(request).await };
        Ok(self.cluster.call(request, ask).await?.answer)
    }
}
