//! Counts clients' operations by their result, and logs the slow ones.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_engine::UNREADABLE;

use super::{Admission, RequestLimits};
use crate::{
    FailureKind, Reply, ServiceError,
    metrics::{Cause, OperationKind, ShardMetrics},
    routing::ShardRoute,
};

/// By default a request is slow once it has used this fraction of `request-timeout-ms`.
const SLOW_DIVISOR: u32 = 10;
/// The least time between two log lines about slow requests.
const SLOW_LINE_EVERY: Duration = Duration::from_secs(1);

fn cause_of(error: &ServiceError) -> Cause {
    match error {
        ServiceError::InvalidArgument { .. }
        | ServiceError::NotOpen { .. }
        | ServiceError::NoKeyspace { .. }
        | ServiceError::OtherPlugin { .. } => Cause::InvalidArgument,
        ServiceError::PermissionDenied { .. } => Cause::PermissionDenied,
        ServiceError::NotLeader { .. } => Cause::NotLeader,
        ServiceError::StaleRouting { .. } => Cause::StaleRouting,
        ServiceError::ShardUnavailable { .. } | ServiceError::Frozen { .. } => {
            Cause::ShardUnavailable
        }
        ServiceError::Plugin { kind: FailureKind::Failed, code, .. } if *code != UNREADABLE => {
            Cause::PluginRefused
        }
        ServiceError::Plugin { .. } => Cause::PluginFault,
        ServiceError::ResourceExhausted { .. }
        | ServiceError::CallerLimit { .. }
        | ServiceError::KeyspaceFull { .. } => Cause::ResourceExhausted,
        ServiceError::DiskFull { .. } => Cause::DiskFull,
        ServiceError::OutcomeUnknown { .. } => Cause::OutcomeUnknown,
        ServiceError::Internal(_) => Cause::Internal,
        _ => Cause::Other,
    }
}

impl Admission {
    /// Counts the failure, if any, of a check that comes before an operation reaches its shard.
    pub(crate) fn admitted<T>(&self, checked: Result<T, ServiceError>) -> Result<T, ServiceError> {
        checked.inspect_err(|error| self.metrics.count_refusal(cause_of(error)))
    }
}

/// Consecutive operations of one kind, and their number.
pub(crate) type Run = (OperationKind, usize);

/// Operations under way on one shard. They count as cancelled if this is dropped unfinished.
pub(crate) struct Counting<'a> {
    slow_log: &'a SlowLog,
    route: &'a ShardRoute,
    /// Empty once they are counted.
    runs: &'a [Run],
    started: Instant,
}

impl<'a> Counting<'a> {
    pub(crate) fn start(admission: &'a Admission, route: &'a ShardRoute, runs: &'a [Run]) -> Self {
        Counting { slow_log: &admission.slow_log, route, runs, started: Instant::now() }
    }

    /// Counts each operation by its own reply.
    pub(crate) fn finish(mut self, replies: &[Reply]) {
        let took = self.started.elapsed();
        let mut replies = replies.iter();
        let mut last_cause = None;
        for &(kind, count) in self.runs {
            let mut succeeded = 0;
            for reply in replies.by_ref().take(count) {
                if let Err(error) = reply {
                    last_cause = Some(cause_of(error));
                    self.route.metrics.observe(kind, 1, took, last_cause);
                } else {
                    succeeded += 1;
                }
            }
            if succeeded > 0 {
                self.route.metrics.observe(kind, succeeded, took, None);
            }
        }
        self.end(took, last_cause);
    }

    fn end(&mut self, took: Duration, cause: Option<Cause>) {
        let runs = std::mem::take(&mut self.runs);
        if took >= self.slow_log.threshold
            && let Some(&(kind, _)) = runs.first()
        {
            let operations = runs.iter().map(|run| run.1).sum();
            self.slow_log.write(Slow { kind, shard: &self.route.name, operations, took, cause });
        }
    }
}

impl Drop for Counting<'_> {
    fn drop(&mut self) {
        if self.runs.is_empty() {
            return;
        }
        let (took, cause) = (self.started.elapsed(), Some(Cause::Cancelled));
        for &(kind, count) in self.runs {
            self.route.metrics.observe(kind, count as u64, took, cause);
        }
        self.end(took, cause);
    }
}

/// A scan, which counts once for each of its shards when it ends. Its duration is the sum of its
/// steps: the time in which the client reads a page is left out.
#[derive(Default)]
pub(crate) struct ScanCounting {
    /// Empty once the scan is counted.
    shards: Vec<Arc<ShardMetrics>>,
    busy: Duration,
    /// When the step under way began: the opening, or a page.
    step: Option<Instant>,
}

impl ScanCounting {
    pub(crate) fn set_shards<'a>(&mut self, routes: impl Iterator<Item = &'a Arc<ShardRoute>>) {
        self.shards = routes.map(|route| Arc::clone(&route.metrics)).collect();
    }

    pub(crate) fn start_step(&mut self) {
        self.step = Some(Instant::now());
    }

    /// Ends a step. An error ends the scan.
    pub(crate) fn end_step(&mut self, admission: &Admission, error: Option<&ServiceError>) {
        let took = self.step.take().map(|began| began.elapsed()).unwrap_or_default();
        self.busy += took;
        let cause = error.map(cause_of);
        if took >= admission.slow_log.threshold {
            let kind = OperationKind::Scan;
            admission.slow_log.write(Slow { kind, shard: "*", operations: 1, took, cause });
        }
        match cause {
            Some(cause) if self.shards.is_empty() => admission.metrics.count_refusal(cause),
            Some(_) => self.finish(cause),
            None => {}
        }
    }

    pub(crate) fn finish(&mut self, cause: Option<Cause>) {
        for shard in self.shards.drain(..) {
            shard.observe(OperationKind::Scan, 1, self.busy, cause);
        }
    }
}

impl Drop for ScanCounting {
    /// A client may stop between two pages; that is no failure.
    fn drop(&mut self) {
        self.busy += self.step.map(|began| began.elapsed()).unwrap_or_default();
        self.finish(self.step.map(|_| Cause::Cancelled));
    }
}

/// A slow request. Keys and values are never logged.
struct Slow<'a> {
    /// The kind of its first operation.
    kind: OperationKind,
    shard: &'a str,
    operations: usize,
    took: Duration,
    cause: Option<Cause>,
}

/// Logs slow requests, at most one a second.
pub(crate) struct SlowLog {
    threshold: Duration,
    /// When the last line was written, and how many were suppressed since.
    last: Mutex<(Option<Instant>, u64)>,
}

impl SlowLog {
    pub(crate) fn new(limits: &RequestLimits) -> Self {
        let threshold = limits.slow_request.unwrap_or(limits.timeout / SLOW_DIVISOR);
        SlowLog { threshold, last: Mutex::default() }
    }

    #[cold]
    fn write(&self, slow: Slow<'_>) {
        let Some(suppressed) = self.admit(Instant::now()) else { return };
        tracing::info!(
            target: "slow",
            op = slow.kind.name(),
            shard = slow.shard,
            operations = slow.operations,
            duration_ms = slow.took.as_millis() as u64,
            result = slow.cause.map_or("ok", Cause::name),
            suppressed,
            "slow request"
        );
    }

    /// The number of lines suppressed since the last one, if a line may be written now.
    fn admit(&self, now: Instant) -> Option<u64> {
        let mut last = self.last.lock();
        let (written, suppressed) = &mut *last;
        if written.is_some_and(|written| now < written + SLOW_LINE_EVERY) {
            *suppressed += 1;
            return None;
        }
        *written = Some(now);
        Some(std::mem::take(suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_request_a_second_is_logged_with_the_number_left_out() {
        let (log, start) = (SlowLog::new(&RequestLimits::default()), Instant::now());
        let lines = [0, 1, 999, 1000, 1001, 5000]
            .map(|milliseconds| log.admit(start + Duration::from_millis(milliseconds)));
        assert_eq!(lines, [Some(0), None, None, Some(2), None, Some(1)]);
    }
}
