//! Retries a step while nodes fail or shards change.
//!
//! The client library repeats a call within its request timeout. A backup runs for much longer, and
//! should outlast an election or a restart that takes more than that.

use std::time::{Duration, Instant};

use raft_kv_client::Error as ClientError;

use crate::{
    error::{Error, Result},
    options::Options,
};

/// A step gets this many attempts, however long each takes.
const LEAST_ATTEMPTS: u32 = 6;
const PAUSE: Duration = Duration::from_millis(100);

/// The retry state of one step.
#[derive(Debug)]
pub(crate) struct Patience {
    limit: Duration,
    failures: u32,
    first_failure: Option<Instant>,
}

impl Patience {
    pub(crate) fn new(options: &Options) -> Self {
        Patience { limit: options.patience, failures: 0, first_failure: None }
    }

    /// Pauses before a retry. Returns the error if it is not retryable, or if the retries are used up.
    pub(crate) async fn after(&mut self, error: Error) -> Result<()> {
        match &error {
            Error::Cluster(cause) if is_retryable(cause) => self.pause(error).await,
            _ => Err(error),
        }
    }

    /// [`Patience::after`] for a step that may conflict with another shard change.
    pub(crate) async fn after_conflict(&mut self, error: Error) -> Result<()> {
        match &error {
            Error::Cluster(
                ClientError::Conflict { .. }
                | ClientError::NotFound { .. }
                | ClientError::RolledBack { .. },
            ) => self.pause(error).await,
            _ => self.after(error).await,
        }
    }

    async fn pause(&mut self, error: Error) -> Result<()> {
        self.failures += 1;
        let waited = self.first_failure.get_or_insert_with(Instant::now).elapsed();
        if self.failures >= LEAST_ATTEMPTS && waited >= self.limit {
            return Err(error);
        }
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }
}

/// Whether a later attempt may succeed. A stream that breaks may end with any status.
pub(crate) fn is_retryable(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Connect { .. }
            | ClientError::NotLeader { .. }
            | ClientError::Unavailable { .. }
            | ClientError::ResourceExhausted { .. }
            | ClientError::Timeout { .. }
            | ClientError::Internal { .. }
            | ClientError::Other(_)
    )
}

/// Retries a call until it succeeds or the retries are used up. The call must be idempotent.
pub(crate) async fn persist<T, F>(options: &Options, mut call: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let mut patience = Patience::new(options);
    loop {
        let error = match call().await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        patience.after(error.into()).await?;
    }
}
