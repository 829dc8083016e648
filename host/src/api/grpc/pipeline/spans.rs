//! The spans of a pipeline: one for each sampled group, the requests of one chunk for one shard.
//!
//! A stream lives for hours, so it has no span itself. Its `traceparent` is the parent of all its groups.

use futures::{FutureExt, future::BoxFuture};
use raft_kv_common::trace::{Parent, Span};
use raft_kv_service::ShardRequests;
use tokio::task::unconstrained;

use super::{Answers, ProtoResult};

/// The span of a group, if it is sampled.
#[inline]
pub(super) fn of_group(parent: Parent, group: &ShardRequests) -> Option<Span> {
    let (shard, count) = group.shard_and_count();
    let mut span = of_requests(parent, count)?;
    span.text("raftkv.shard", shard);
    Some(span)
}

/// The same without a shard, which a transaction lacks.
#[inline]
pub(super) fn of_requests(parent: Parent, count: usize) -> Option<Span> {
    let mut span = Span::of_request("raftkv.v1.StateMachine/Pipeline", parent)?;
    span.text("rpc.system", "grpc");
    span.number("raftkv.requests", count as u64);
    Some(span)
}

/// Runs a group within its span. Like any group, it is exempt from Tokio's cooperative budget.
pub(super) fn around(
    mut span: Span,
    running: impl Future<Output = Answers> + Send + 'static,
) -> BoxFuture<'static, Answers> {
    let traced = async move {
        let answers = span.around(running).await;
        let failed = answers.iter().filter(|one| matches!(one.result, Some(ProtoResult::Error(_))));
        span.number("raftkv.failed_requests", failed.count() as u64);
        span.end(None);
        answers
    };
    unconstrained(traced).boxed()
}
