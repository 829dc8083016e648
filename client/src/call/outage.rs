//! The failures that a watch, a live query, a lock or a wait outlasts once it has begun.
//!
//! Only a node's refusal of the call itself is final. An answer of no known kind may be a proxy's.

use std::{fmt, sync::Arc};

use raft_kv_pacing::Backoff;
use raft_kv_proto::v1::plugin_error::Kind;
use tokio::time::sleep;

use super::Cluster;
use crate::error::{Error, Result};

type Callback = dyn Fn(&Error) + Send + Sync;

/// The function of [`ClientBuilder::on_retry`](crate::ClientBuilder::on_retry).
#[derive(Clone, Default)]
pub(crate) struct OnRetry(pub Option<Arc<Callback>>);

impl fmt::Debug for OnRetry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnRetry").finish_non_exhaustive()
    }
}

impl Cluster {
    /// Reports a failure and pauses before the retry, or returns the failure if it is final.
    pub async fn outlast(&self, error: Error, pauses: &mut Backoff) -> Result<()> {
        if !self.may_pass(&error) {
            return Err(error);
        }
        self.report_and_pause(&error, pauses).await;
        Ok(())
    }

    pub async fn report_and_pause(&self, error: &Error, pauses: &mut Backoff) {
        if let Some(on_retry) = &self.pool.on_retry.0 {
            on_retry(error);
        }
        sleep(Backoff::jitter(pauses.pause())).await;
        pauses.advance();
    }

    fn may_pass(&self, error: &Error) -> bool {
        match error {
            // gRPC reads a proxy's 404 as `Unsupported`.
            Error::Internal { .. }
            | Error::Other(_)
            | Error::Unsupported { .. }
            | Error::QuotaExceeded { .. } => true,
            // A deployment can mend a fault.
            Error::Plugin { kind, .. } => *kind != Kind::Failed,
            // The address of one stopped node may have been given to another cluster.
            Error::OtherCluster { .. } => !self.pool.is_lost(),
            _ => error.is_passing(),
        }
    }
}
