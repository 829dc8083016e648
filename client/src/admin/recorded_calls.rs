//! Recorded calls of the keyspace's plugin: recent faults, the calls of one key, and shadow trials.

mod folder;

use std::{fmt, mem};

use raft_kv_proto::{message, v1};

use super::{Activation, Admin};
use crate::{
    error::{Error, Result},
    identity::unique,
    rpc::recorded_calls,
    value::IntoBytes,
};

pub use folder::RecordFolder;

/// One [`Recording::poll`] fetches at most this many answers, so that it ends while a busy key gets new calls.
const MAX_PAGES: usize = 32;

/// A recording of one key's calls, or a shadow trial. The first [`poll`](Self::poll) begins it.
///
/// Poll it about once a second: it ends 30 s after the last poll, and a shard's new leader joins it at the next.
///
/// ```no_run
/// use raft_kv_client::{RaftKVClient, RecordFolder};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = RaftKVClient::new("http://127.0.0.1:5001").await?;
/// let (mut recording, mut folder) = (client.admin().record_key("c1")?, RecordFolder::open("calls")?);
/// for _ in 0..60 {
///     for call in recording.poll().await?.calls {
///         folder.save(&call)?;
///     }
///     tokio::time::sleep(std::time::Duration::from_secs(1)).await;
/// }
/// for call in recording.stop().await?.calls {
///     folder.save(&call)?;
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "it does nothing until it is polled"]
pub struct Recording {
    admin: Admin,
    request: v1::PollCallsRequest,
    /// The latest answer, with all calls that no poll has given yet.
    fetched: v1::PollCallsResponse,
}

/// It leaves out the records, which hold data.
impl fmt::Debug for Recording {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Recording").finish_non_exhaustive()
    }
}

impl Recording {
    /// Renews the recording. Gives the calls that no earlier poll gave, and the counts since the beginning.
    ///
    /// A poll that fails or is cancelled loses nothing: the next poll goes on from the same place.
    pub async fn poll(&mut self) -> Result<v1::PollCallsResponse> {
        self.fetch_pages().await?;
        Ok(mem::take(&mut self.fetched))
    }

    /// Ends the recording, and gives its last calls and its final counts. It waits some seconds for the samples
    /// in the nodes' queues; `more` is true if some were left.
    pub async fn stop(mut self) -> Result<v1::PollCallsResponse> {
        self.request.stop = true;
        self.fetch_page().await?;
        if self.fetched.more {
            // The lease also ends by itself, so a failure here must not cost the calls that were just fetched.
            drop(self.fetch_pages().await);
        }
        Ok(self.fetched)
    }

    async fn fetch_pages(&mut self) -> Result<()> {
        for _ in 0..MAX_PAGES {
            self.fetch_page().await?;
            if !self.fetched.more {
                break;
            }
        }
        Ok(())
    }

    async fn fetch_page(&mut self) -> Result<()> {
        let cluster = &self.admin.cluster;
        let time = cluster.bind(cluster.request_timeout).await?;
        let ask = |channel, request| async move { recorded_calls(channel).poll(request).await };
        let mut page = cluster.call_within(time, self.request.clone(), ask).await?.answer;
        self.request.resume = page.resume.clone();
        page.calls.splice(..0, mem::take(&mut self.fetched.calls));
        page.calls.sort_by_key(|call| call.unix_ms);
        // A node's restart is reported only once.
        page.missing.extend(mem::take(&mut self.fetched.missing));
        self.fetched = page;
        Ok(())
    }
}

impl Admin {
    /// The calls of the keyspace's plugin that have failed recently, from all nodes, the oldest first.
    /// It needs the keyspace's role `admin`.
    pub async fn plugin_faults(&self, with_records: bool) -> Result<v1::PollCallsResponse> {
        let request = message!(v1::PollCallsRequest { without_records: !with_records });
        self.recording(request).poll().await
    }

    /// Records the calls of one routing key, whether they fail or not. It needs the keyspace's role `admin`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the key is empty.
    pub fn record_key(&self, key: impl IntoBytes) -> Result<Recording> {
        let key = key.into_bytes();
        if key.is_empty() {
            return Err(Error::invalid("key", "the key to record is empty"));
        }
        Ok(self.recording(message!(v1::PollCallsRequest { lease: unique(), key })))
    }

    /// Runs an uploaded version beside the running version on live calls, without any effect, and counts the
    /// differences. The candidate gets the limits and the configuration that this activation would give it.
    /// It needs the keyspace's role `admin`.
    pub fn shadow(&self, activation: Activation) -> Recording {
        let candidate = Some(activation.request(true));
        self.recording(message!(v1::PollCallsRequest { lease: unique(), candidate }))
    }

    fn recording(&self, request: v1::PollCallsRequest) -> Recording {
        Recording { admin: self.clone(), request, fetched: v1::PollCallsResponse::default() }
    }
}
