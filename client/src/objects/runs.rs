//! The workflow runs of objects.

use std::time::{Duration, Instant};

use futures::FutureExt;
use raft_kv_proto::v1::{
    CancelRunRequest, ListRunsRequest, ListRunsResponse, RetryHeldRunsRequest, RunId,
    ShowRunFromRequest, WaitForRunRequest, WorkflowRun,
};

use super::Objects;
use crate::{
    Error, Result,
    attempts::patient_backoff,
    call::Probe,
    channel::Node,
    rpc::{Heading, workflows},
};

/// A longer wait takes several calls, since proxies end silent ones.
const LONGEST_POLL: Duration = Duration::from_secs(30);

impl Objects {
    /// A page of workflow runs: of the request's type, else that of [`of_type`](Self::of_type), else of all types.
    pub async fn runs(&self, mut request: ListRunsRequest) -> Result<ListRunsResponse> {
        if request.object_type.is_empty() {
            request.object_type = self.object_type.0.clone().unwrap_or_default();
        }
        let ask = |channel, request| async move { workflows(channel).list(request).await };
        Ok(self.client.cluster.call_within(self.bind().await?, request, ask).await?.answer)
    }

    /// A run with its last 200 steps. Without [`of_type`](Self::of_type), the object has the only type with workflows,
    /// or else the main type.
    ///
    /// # Errors
    /// The [object error](crate::Error::object_error) `unknown_run` if the object has no such run.
    pub async fn run(&self, key: &str, name: &str) -> Result<WorkflowRun> {
        let ask = |channel, request| async move { workflows(channel).show(request).await };
        let (time, id) = (self.bind().await?, self.run_id(key, name));
        Ok(self.client.cluster.call_within(time, id, ask).await?.answer)
    }

    /// A run with up to 200 steps that follow its first `from`.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    pub async fn run_from(&self, key: &str, name: &str, from: u32) -> Result<WorkflowRun> {
        let mut request = ShowRunFromRequest::default();
        (request.run, request.first_step) = (Some(self.run_id(key, name)), from);
        let ask = |channel, request| async move { workflows(channel).show_from(request).await };
        Ok(self.client.cluster.call_within(self.bind().await?, request, ask).await?.answer)
    }

    /// A run once it has ended. If `wait` is over first, its status is `running`, and if it is held, its JSON
    /// has the cause as `error`. Once the client has reached the cluster, the wait outlasts outages.
    ///
    /// # Errors
    /// As [`run`](Self::run). A failed run is no error.
    pub async fn await_run(&self, key: &str, name: &str, wait: Duration) -> Result<WorkflowRun> {
        let (start, mut pauses, mut is_first) = (Instant::now(), patient_backoff(), true);
        loop {
            let time = self.bind().await?;
            let (poll, polled) =
                (wait.saturating_sub(start.elapsed()).min(LONGEST_POLL), Instant::now());
            let send = |node: &Node, heading: Heading| {
                let (mut request, seat) = (WaitForRunRequest::default(), node.long_calls.seat());
                request.run = Some(self.run_id(key, name));
                // A retry waits for the rest of the time. To a node, 0 means its default.
                request.wait_ms = poll.saturating_sub(polled.elapsed()).as_millis() as u32 + 1;
                let call = async move {
                    let answer = workflows(heading.over(&seat.channel)).wait(request).await;
                    drop(seat);
                    answer
                };
                call.boxed()
            };
            let called = self.client.cluster.call_nodes(Probe::Never, poll + time, send).await;
            let is_over = start.elapsed() >= wait;
            match called.map(|called| called.answer) {
                Ok(run) if run.status != "running" || is_over => return Ok(run),
                Ok(_) => pauses.reset(),
                Err(error @ Error::Unsupported { .. }) if is_first => return Err(error),
                Err(error) if is_over => return Err(error),
                Err(error) => self.client.cluster.outlast(error, &mut pauses).await?,
            }
            is_first = false;
        }
    }

    /// Cancels a run, which may go on to compensate. With `force` it ends at once, and none of its code runs.
    /// A retry takes effect once.
    pub async fn cancel_run(&self, key: &str, name: &str, force: bool) -> Result<()> {
        let (cluster, time) = (&self.client.cluster, self.bind().await?);
        let request = |once| {
            let mut request = CancelRunRequest::default();
            request.run = Some(self.run_id(key, name));
            (request.force, request.once) = (force, Some(once));
            request
        };
        let ask = |channel, request| async move { workflows(channel).cancel(request).await };
        cluster.write_within(key.as_bytes(), time, request, ask).await.map(drop)
    }

    /// Lets a held run try again now, or resumes a failed one. False if it is done or cancelled.
    ///
    /// # Errors
    /// As [`run`](Self::run). That the run is held again is no error.
    pub async fn retry_run(&self, key: &str, name: &str) -> Result<bool> {
        let (time, id) = (self.bind().await?, self.run_id(key, name));
        let ask = |channel, request| async move { workflows(channel).retry(request).await };
        Ok(self.client.cluster.call_within(time, id, ask).await?.answer.retried)
    }

    /// Retries the held runs of the objects whose keys begin with `prefix`, and counts them: those of
    /// [`of_type`](Self::of_type), else of all types. The timeout applies to each page of them.
    pub async fn retry_held_runs(&self, prefix: &str) -> Result<u64> {
        let (mut request, mut retried) = (RetryHeldRunsRequest::default(), 0);
        request.object_type = self.object_type.0.clone().unwrap_or_default();
        prefix.clone_into(&mut request.prefix);
        loop {
            let ask =
                |channel, request| async move { workflows(channel).retry_held(request).await };
            let called = self.client.cluster.call_within(self.bind().await?, request.clone(), ask);
            let page = called.await?.answer;
            retried += u64::from(page.retried);
            if page.cursor.is_empty() {
                return Ok(retried);
            }
            request.cursor = page.cursor;
        }
    }

    fn run_id(&self, key: &str, name: &str) -> RunId {
        let mut id = RunId::default();
        id.object_type = self.object_type.0.clone().unwrap_or_default();
        (id.key, id.name) = (key.to_owned(), name.to_owned());
        id
    }
}
