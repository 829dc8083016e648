//! Brings this node's copy of the cluster's state up to date on demand. Concurrent callers share a lookup.

use std::time::Duration;

use raft_kv_topology::meta::{Change, META_NAME, Observe};
use tokio::time::{Instant, sleep_until, timeout};

use super::MetaClient;
use crate::ServiceError;

/// Minimum interval between lookups in meta. Each costs an entry in its log.
const INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait of a view for meta.
const BRIEFLY: Duration = Duration::from_secs(2);

/// The last lookup in meta. It serves all requests that arrived before it began.
#[derive(Default)]
pub(super) struct Question {
    asked: Option<Instant>,
    is_answered: bool,
}

impl MetaClient {
    /// Brings every change that meta has acknowledged into this node's copy and routing table.
    pub(crate) async fn catch_up_with_meta(&self) -> Result<(), ServiceError> {
        if timeout(self.admission.limits.timeout, self.ask_meta()).await == Ok(true) {
            return Ok(());
        }
        let reason = "this node cannot learn which keyspaces exist: try another node".to_owned();
        Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason })
    }

    /// The same if meta answers soon, for views, which have to work without it. Tells whether it has answered.
    pub(crate) async fn catch_up_briefly(&self) -> bool {
        timeout(BRIEFLY.min(self.admission.limits.timeout), self.ask_meta()).await == Ok(true)
    }

    /// The same without a timeout. Tells whether the copy has caught up.
    pub(crate) async fn ask_meta(&self) -> bool {
        let arrived = Instant::now();
        let mut last = self.question.lock().await;
        match last.asked {
            Some(asked) if last.is_answered && asked > arrived => return true,
            Some(asked) => sleep_until(asked + INTERVAL).await,
            None => {}
        }
        *last = Question { asked: Some(Instant::now()), is_answered: false };
        // It changes nothing, and its reply has meta's version.
        let reply = self.tell_meta_persistently(Change::Observe(Observe::default())).await;
        last.is_answered = reply.is_ok_and(|reply| self.meta.copy().version >= reply.version);
        self.routing.update_table();
        last.is_answered
    }
}
