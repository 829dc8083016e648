//! Moves a watch or a live query to another node when its stream fails or falls silent.

use std::{sync::Arc, time::Duration};

use raft_kv_pacing::Backoff;
use tokio::time::timeout;
use tonic::Status;

use crate::{
    attempts::patient_backoff,
    call::Cluster,
    channel::Node,
    error::{Error, Result},
    failure::is_keyspace_missing,
};

/// A node is given up after this many progress intervals without a response.
const SILENT_INTERVALS: u32 = 3;
/// That time doubles with each silent call in a row: a large response may be on a slow link.
const MOST_DOUBLINGS: u32 = 6;

/// The node that serves a stream.
pub(crate) struct Source {
    cluster: Arc<Cluster>,
    node: Arc<Node>,
    /// The longest time between two responses of a healthy node.
    progress: Duration,
    /// These two count from when a call last got beyond its first response.
    pauses: Backoff,
    silences: u32,
}

impl Source {
    pub fn new(cluster: Arc<Cluster>, node: Arc<Node>, progress: Duration) -> Self {
        Self { cluster, node, progress, pauses: patient_backoff(), silences: 0 }
    }

    /// Waits for the stream's next response.
    pub async fn read<T>(&mut self, next: impl Future<Output = Result<T, Status>>) -> Result<T> {
        let after = self.progress * (SILENT_INTERVALS << self.silences);
        match timeout(after, next).await {
            Ok(Ok(response)) => {
                self.pauses.reset();
                self.silences = 0;
                Ok(response)
            }
            Ok(Err(status)) => {
                if is_keyspace_missing(&status) {
                    self.cluster.keyspace.note_missing();
                }
                Err(Error::from_call(status, &self.node.endpoint))
            }
            Err(_) => {
                self.silences = MOST_DOUBLINGS.min(self.silences + 1);
                Err(Error::Timeout { endpoint: self.node.endpoint.to_string(), after })
            }
        }
    }

    /// Makes a new call, unless `error` or a later one is final.
    pub async fn resume<C, F>(
        &mut self,
        mut error: Error,
        connect: impl Fn(Arc<Cluster>) -> F,
    ) -> Result<C>
    where
        F: Future<Output = Result<(Arc<Node>, C)>>,
    {
        // Within a stream this is an event of an unknown kind, which any node would send again.
        if matches!(error, Error::Unsupported { .. }) {
            return Err(error);
        }
        loop {
            self.cluster.outlast(error, &mut self.pauses).await?;
            self.cluster.leave(&self.node);
            match connect(self.cluster.clone()).await {
                Ok((node, call)) => {
                    self.node = node;
                    return Ok(call);
                }
                Err(failed) => error = failed,
            }
        }
    }

    /// Makes a new call once there is a keyspace with the name of the deleted one.
    pub async fn await_keyspace<C, F>(&mut self, connect: impl Fn(Arc<Cluster>) -> F) -> Result<C>
    where
        F: Future<Output = Result<(Arc<Node>, C)>>,
    {
        let name = self.cluster.find_keyspace(self.cluster.request_timeout).await?.name.clone();
        let mut pauses = Backoff::new(Duration::from_millis(50), Duration::from_secs(3));
        loop {
            pauses.wait().await;
            let cluster = self.cluster.for_keyspace(&name);
            match connect(cluster.clone()).await {
                Ok((node, call)) => {
                    *self = Self::new(cluster, node, self.progress);
                    return Ok(call);
                }
                Err(Error::NotFound { .. }) => {}
                Err(error) => self.cluster.outlast(error, &mut self.pauses).await?,
            }
        }
    }
}
