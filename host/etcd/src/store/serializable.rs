//! Keeps serializable reads as fresh as programs find them in etcd.
//!
//! A member of etcd applies a write before it answers, and the others follow at once. Here the leader answers, and
//! followers learn of the commit later. So a follower catches up where its lag would show, as far as it can in time.

use std::time::{Duration, Instant};

use raft_kv_plugin_etcd::protocol::{Refusal, Reply, Request, UNCHECKED, request_bytes};
use raft_kv_service::Consistency;
use tokio::time::timeout;
use tonic::Status;

use super::Store;

/// A serializable read has to work without a leader.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

impl Store {
    pub async fn query_serializable(&self, request: &Request) -> Result<Reply, Status> {
        let now = Instant::now();
        // The read keeps half of its time.
        let until = now + LONGEST_WAIT.min(self.deadline().saturating_duration_since(now) / 2);
        let written = *self.tenant.last_write.lock();
        if let Some(at) = written
            && self.catch_up(until.min(at + LONGEST_WAIT)).await
        {
            self.tenant.last_write.lock().take_if(|last| *last == at);
        }
        let answer = self.query(request, Consistency::Stale).await;
        let is_ahead = |status: &Status| status.message() == Refusal::FutureRevision.status().1;
        if answer.as_ref().is_err_and(is_ahead) && self.catch_up(until).await {
            return self.query(request, Consistency::Stale).await;
        }
        answer
    }

    /// Whether the replica has applied all acknowledged writes.
    async fn catch_up(&self, until: Instant) -> bool {
        let Some(within) = until.checked_duration_since(Instant::now()) else { return false };
        let mut store = self.unchecked();
        store.options.is_exempt = true;
        let query = request_bytes(&Request::Status(()), UNCHECKED);
        let asking = Box::pin(store.ask(query, Consistency::Linearizable, false));
        matches!(timeout(within, asking).await, Ok(Ok(_)))
    }
}
