//! Admission: owns the limits of requests, and the memory, threads and processor time that all
//! requests share. It also counts requests, and knows whether the node is stopping.

mod answers;
mod counting;
mod helpers;
mod idle;
mod large_reads;
mod limits;
mod line;
mod overload;
mod pacing;

use std::{
    sync::Arc,
    thread::available_parallelism,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_common::{bounds::Bound, memory};
use raft_kv_sandbox::MAX_OUTPUT_BYTES;
use raft_lite::{Budget, Tenant};
use tokio::{
    sync::{Semaphore, watch},
    task,
};

use super::{CallOptions, LocalNode, Reply, ServiceError};
use crate::metrics::Metrics;
use answers::COUNTED_BYTES;
use counting::SlowLog;
use helpers::Helpers;
use large_reads::LargeReads;
use line::KeyspaceLines;

pub(super) use answers::LARGE_READ_BYTES;
pub use answers::{Answers, Share};
pub(super) use counting::{Counting, ScanCounting};
pub(super) use helpers::MethodCost;
pub(super) use large_reads::is_large;
pub use limits::RequestLimits;
pub(super) use line::{Claim, Line, Permit, Visit, Window};
pub(super) use pacing::timed;
pub use pacing::{Pacer, heavy_cpu_percent};

/// The prefetches that a node has under way at once, which keep a solid-state disk busy.
pub(super) const PREFETCHES: usize = 32;

/// A node's limits and budgets. See the module.
pub struct Admission {
    pub(super) limits: RequestLimits,
    pub(super) answers: Answers,
    /// The byte budget of in-flight requests.
    pub(super) request_room: Arc<Budget>,
    /// Bounds the reads that have threads of their own.
    pub(super) long_reads: Arc<Budget>,
    /// Each admits two for each executor that a keyspace can have.
    long_queries: KeyspaceLines,
    pub(super) prefetches: Arc<Semaphore>,
    pub(super) helpers: Helpers,
    pub(super) large_reads: LargeReads,
    pub(super) pacer: Arc<Pacer>,
    metrics: Arc<Metrics>,
    slow_log: SlowLog,
    stopping: watch::Sender<bool>,
}

impl Admission {
    #[doc(hidden)]
    pub const QUEUE_DELAY: Duration = overload::QUEUE_DELAY;

    pub fn new(node: &LocalNode, limits: RequestLimits) -> Self {
        let machine = Arc::clone(&node.machine);
        let pacer = Pacer::new(limits.heavy_cpu_percent, move || machine.light_batches());
        Admission {
            limits,
            answers: Answers::within(&limits),
            request_room: Budget::new(limits.node_request_bytes),
            long_reads: Budget::new(limits.long_reads),
            long_queries: KeyspaceLines::new(2 * available_parallelism().map_or(1, usize::from)),
            prefetches: Arc::new(Semaphore::new(PREFETCHES)),
            helpers: Helpers::new(node.machine.query_helpers()),
            large_reads: LargeReads::new(),
            pacer: Arc::new(pacer),
            metrics: Arc::clone(&node.metrics),
            slow_log: SlowLog::new(&limits),
            stopping: watch::Sender::new(false),
        }
    }

    /// Begins shutdown: long-lived streams accept no more requests.
    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Resolves when the node is to stop.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.stopping.subscribe();
        async move {
            // A dropped sender also means shutdown.
            let _ = stopping.wait_for(|stopping| *stopping).await;
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    pub fn limits(&self) -> &RequestLimits {
        &self.limits
    }

    /// The memory budget of unsent responses.
    pub fn answers(&self) -> &Answers {
        &self.answers
    }

    /// The allowance for heavy requests.
    pub fn pacer(&self) -> Arc<Pacer> {
        Arc::clone(&self.pacer)
    }

    /// Until when a request is worked on that comes now.
    pub fn deadline(&self, options: CallOptions) -> Instant {
        let latest = Instant::now() + self.limits.timeout;
        options.deadline.map_or(latest, |deadline| deadline.min(latest))
    }

    pub(super) fn check_key(&self, key: &[u8]) -> Result<(), ServiceError> {
        if key.is_empty() {
            return Err(ServiceError::invalid("key", "at least 1 byte", "the key is empty"));
        }
        check_length("key", key.len(), self.limits.key_bytes, Bound::KeyBytes)
    }

    pub(super) fn check_value(&self, value: &Bytes) -> Result<(), ServiceError> {
        check_length("value", value.len(), self.limits.value_bytes, Bound::ValueBytes)
    }

    /// Waits until a read that did not fit in one job may continue.
    pub async fn go_on(&self, deadline: Instant) -> Result<(), ServiceError> {
        if Instant::now() >= deadline {
            return Err(ServiceError::of_bound(Bound::RequestTimeout));
        }
        self.pacer.resume(deadline).await
    }

    /// Counts more replies of a read that has `held` bytes already, or drops them if there is no room.
    pub(super) fn hold_part(&self, mut part: Vec<Reply>, held: &mut usize) -> Option<Vec<Reply>> {
        let longest = part.iter().flatten().map(Bytes::len).max().unwrap_or(0);
        let bytes = *held + part.iter().flatten().map(Bytes::len).sum::<usize>();
        self.pacer.charge_bytes(bytes - *held, 1);
        let are_many = bytes >= LARGE_READ_BYTES;
        let counted = if are_many { bytes } else { longest };
        // A read that is already large leaves half of the budget to others, if one whole answer fits the rest.
        let is_greedy = *held >= MAX_OUTPUT_BYTES
            && self.answers.are_many()
            && self.answers.bytes() >= self.limits.request_bytes;
        if is_greedy || !self.answers.admit_read(counted) {
            return None;
        }
        *held = bytes;
        if counted < COUNTED_BYTES {
            return Some(part);
        }
        for response in part.iter_mut().flatten() {
            let made = std::mem::take(response);
            *response = match are_many {
                true => self.answers.hold_any(made),
                false => self.answers.hold(made),
            };
        }
        Some(part)
    }

    /// Runs a possibly long read on a blocking thread. Fails at the limit of long reads.
    pub(super) async fn run_long<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        self.run_long_for(Tenant::DEFAULT, work).await
    }

    /// Like `run_long`, within a keyspace's share of the permits.
    pub(super) async fn run_long_for<T: Send + 'static>(
        &self,
        tenant: Tenant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        run_in_place(&self.long_reads, tenant, work).await
    }

    /// Like `run_long_for`, in its turn among the keyspace's long queries.
    pub(super) async fn run_long_query<T: Send + 'static>(
        &self,
        tenant: Tenant,
        claim: Claim,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        // Waiting queries may hold all places. The line bounds the urgent ones.
        let place =
            (!claim.is_urgent).then(|| place_among(&self.long_reads, tenant)).transpose()?;
        let (_visit, permit) = self.long_queries.of(tenant).enter(claim).await?;
        permit.note_run();
        run_holding((place, permit), work).await
    }
}

pub(super) fn check_length(
    field: &'static str,
    length: usize,
    limit: usize,
    bound: Bound,
) -> Result<(), ServiceError> {
    if length <= limit {
        return Ok(());
    }
    let message = format!("the {field} has {length} bytes, the limit is {limit} bytes");
    Err(ServiceError::invalid(field, &format!("at most {limit} bytes"), &bound.refusal(&message)))
}

/// Runs `work` on a blocking thread, if a long-read permit is free.
async fn run_in_place<T: Send + 'static>(
    places: &Arc<Budget>,
    tenant: Tenant,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ServiceError> {
    run_holding(place_among(places, tenant)?, work).await
}

/// Reserves memory for requests, which may have to wait for a leader.
pub(super) fn room_for(
    bytes: usize,
    room: &Arc<Budget>,
    tenant: Tenant,
) -> Result<raft_lite::Permit, ServiceError> {
    if memory::lacks_room(bytes, room.fill().used) {
        return Err(ServiceError::of_bound(Bound::NodeMemoryBytes));
    }
    room.take_for(tenant, bytes).ok_or_else(|| ServiceError::of_bound(Bound::NodeRequestBytes))
}

fn place_among(places: &Arc<Budget>, tenant: Tenant) -> Result<raft_lite::Permit, ServiceError> {
    places.take_for(tenant, 1).ok_or_else(|| ServiceError::of_bound(Bound::LongReads))
}

/// Runs `work` on a blocking thread, and holds the permits until it ends, even if the caller has left.
async fn run_holding<T: Send + 'static>(
    permits: impl Send + 'static,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ServiceError> {
    let run = move || {
        let _permits = permits;
        work()
    };
    task::spawn_blocking(run).await.map_err(|error| ServiceError::Internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_abandoned_long_read_keeps_its_place_and_others_are_refused_by_name() {
        let (places, tenant) = (Budget::new(1), Tenant::DEFAULT);
        let (end, ended) = std::sync::mpsc::channel::<()>();
        assert!(run_in_place(&places, tenant, move || ended.recv()).now_or_never().is_none());
        let refused = run_in_place(&places, tenant, || 1).await.unwrap_err();
        assert!(refused.to_string().contains("(long-reads)"), "{refused}");
        drop(end);
        while places.fill().used > 0 {
            task::yield_now().await;
        }
        assert_eq!(run_in_place(&places, tenant, || 1).await, Ok(1));
    }
}
