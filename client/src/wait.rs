//! Waiting queries: long polls on any plugin.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use raft_kv_proto::{message, v1::WaitRequest};
use tonic::{Request, metadata::MetadataValue};

use crate::{
    attempts::patient_backoff,
    call::Probe,
    channel::Node,
    client::RaftKVClient,
    error::{Error, Result, check_duration, check_size},
    rpc::{Heading, machine},
    value::IntoBytes,
};

/// The limit of `WaitRequest.wait_ms`.
const LONGEST_WAIT: Duration = Duration::from_secs(300);

impl RaftKVClient {
    /// Runs a [`query`](Self::query) once the slot of `key` has changed after `after_index`, or
    /// `wait` is over. Gives the response, and the index to pass next time. With the index 0 it
    /// answers at once. The request timeout is added to `wait`.
    ///
    /// The response may equal the previous one: keys share slots, and the wait can run out.
    ///
    /// # Errors
    /// Those of a query, and [`InvalidArgument`](crate::Error::InvalidArgument) if `wait` exceeds
    /// five minutes.
    pub async fn wait(
        &self,
        key: impl IntoBytes,
        request: impl IntoBytes,
        after_index: u64,
        wait: Duration,
    ) -> Result<(Bytes, u64)> {
        let (key, request) = (key.into_bytes(), request.into_bytes());
        let (start, mut left, mut pauses) = (Instant::now(), wait, patient_backoff());
        loop {
            match self.wait_for(key.clone(), request.clone(), None, after_index, left).await {
                // A proxy's page. The call itself has retried the failures of nodes.
                Err(page @ Error::Other(_)) if after_index != 0 && start.elapsed() < wait => {
                    self.cluster.report_and_pause(&page, &mut pauses).await;
                }
                result => return result,
            }
            left = wait.saturating_sub(start.elapsed());
        }
    }

    /// As [`wait`](Self::wait), but waits in turn for the response `awaited`.
    pub(crate) async fn wait_for(
        &self,
        key: Bytes,
        request: Bytes,
        awaited: Option<&'static str>,
        after_index: u64,
        wait: Duration,
    ) -> Result<(Bytes, u64)> {
        check_duration("wait", wait, Duration::ZERO..=LONGEST_WAIT)?;
        check_size(key.len() + request.len())?;
        let time = self.cluster.bind(self.cluster.request_timeout).await?;
        let (probe, wait) = match after_index {
            0 => (Probe::Prompt, Duration::ZERO),
            _ => (Probe::Never, wait),
        };
        let start = Instant::now();
        let send = |node: &Node, heading: Heading| {
            // A retry waits for the rest of the time. To a node, 0 means its default.
            let wait_ms = wait.saturating_sub(start.elapsed()).as_millis().max(1) as u32;
            let (key, request, seat) = (key.clone(), request.clone(), node.long_calls.seat());
            let mut request =
                Request::new(message!(WaitRequest { key, request, after_index, wait_ms }));
            if let Some(awaited) = awaited {
                request.metadata_mut().insert("raftkv-await", MetadataValue::from_static(awaited));
            }
            let mut machine = machine(heading.clone().over(&seat.channel));
            let answer = async move { machine.wait(request).await }.boxed();
            async move {
                match after_index {
                    0 => seat.unless_silent(&heading, answer).await,
                    _ => answer.await,
                }
            }
        };
        let answer = self.cluster.call_nodes(probe, wait + time, send).await?.answer;
        Ok((answer.response, answer.index))
    }
}
