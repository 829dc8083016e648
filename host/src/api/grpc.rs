//! The gRPC services.

mod admin;
mod atomic;
mod call_log;
pub(super) mod framing;
mod kv;
mod live;
mod locks;
mod objects;
mod outbox;
mod pipeline;
mod raft;
mod reflection;
mod shortcut;
mod standard;
mod state_machine;
mod timers;
mod transactions;
mod typed;
mod watch;
mod workflows;

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::{Body, HttpBody},
    middleware,
    response::Response,
    routing::post,
};
use bytes::Bytes;
use futures::FutureExt;
use http_body::Frame;
use raft_kv_common::bounds::Bound;
use raft_kv_peer::{Introduction, MAX_FRAME_BYTES};
use raft_kv_proto::{
    DIRECT_METADATA, has_too_many_items,
    v1::{
        call_log_server::CallLogServer, kv_server::KvServer, objects_server::ObjectsServer,
        outbox_server::OutboxServer, raft_server::RaftServer, slot_locks_server::SlotLocksServer,
        state_machine_server::StateMachineServer, timers_server::TimersServer,
        transactions_server::TransactionsServer, workflows_server::WorkflowsServer,
    },
};
use raft_kv_service::{Answers, CallOptions};
use tokio::time::timeout_at;
use tonic::{Status, metadata::MetadataMap, service::Routes};
use tonic_health::{ServingStatus, server::HealthReporter};

use super::Doors;
use crate::ingress::{self, Paused, status};

pub(super) use shortcut::Shortcut;
pub(super) use standard::Closing;

/// The long-lived stream on which clients pipeline requests.
const PIPELINE: &str = "/raftkv.v1.StateMachine/Pipeline";
/// The stream of changes of the node's health.
const HEALTH_WATCH: &str = "/grpc.health.v1.Health/Watch";

/// All services, with reflection and health.
pub(super) fn router(doors: Doors, health: HealthReporter, paused: Arc<Paused>) -> Router {
    pipeline::register_counters();
    let Doors { parts, network, introduction, limits } = doors;
    // The service enforces its own limits, with an error detail. The decoder's limit only bounds
    // memory, and must be higher.
    let limit = parts.admission.limits().message_bytes();
    let answers = parts.admission.answers().clone();
    let closing = parts.admission.stopped().boxed().shared();
    let kv = KvServer::new(kv::KvApi { kv: Arc::clone(&parts.kv), silence: limits.silence });
    let state_machine = StateMachineServer::new(state_machine::StateMachineApi {
        router: Arc::clone(&parts.router),
        routing: Arc::clone(&parts.routing),
        waits: Arc::clone(&parts.waits),
    });
    let objects = objects::ObjectsApi(Arc::clone(&parts.objects), Arc::clone(&parts.admin.history));
    let objects = ObjectsServer::new(objects);
    let transactions = transactions::TransactionsApi(Arc::clone(&parts.objects));
    let transactions = TransactionsServer::new(transactions).max_decoding_message_size(limit);
    let timers = TimersServer::new(timers::TimersApi(Arc::clone(&parts.router)));
    let pipelines =
        pipeline::Pipelines { front: Arc::clone(&parts.kv), paused, silence: limits.silence };
    let admin = admin::routes(&parts);
    let raft =
        raft::RaftApi { network: Some(network), parts: Some(Arc::clone(&parts)), introduction };
    let raft = raft_server(raft);
    let routes = standard::add_to(admin, health, closing)
        .add_service(kv.max_decoding_message_size(limit).max_encoding_message_size(usize::MAX))
        .add_service(
            state_machine.max_decoding_message_size(limit).max_encoding_message_size(usize::MAX),
        )
        .add_service(objects.max_decoding_message_size(limit).max_encoding_message_size(usize::MAX))
        .add_service(transactions)
        .add_service(timers)
        .add_service(CallLogServer::new(call_log::CallLogApi(Arc::clone(&parts.admin))))
        .add_service(SlotLocksServer::new(locks::LocksApi(Arc::clone(&parts.admin.inspection))))
        .add_service(WorkflowsServer::new(workflows::WorkflowsApi(Arc::clone(&parts))))
        .add_service(OutboxServer::new(outbox::OutboxApi(Arc::clone(&parts.agent.outbox))))
        .add_service(raft);
    let finish = move |mut response: Response| {
        if let Some(status) = response.extensions().get::<Status>() {
            count_message_items(status);
        }
        status::name_oversized(response.headers_mut(), || status::oversized_message(limit));
        status::complete(response.headers_mut());
        let answers = answers.clone();
        let counted = |body| Body::new(Counted { body, answers });
        let response = response.map(counted);
        async move { response }
    };
    let router = routes.into_axum_router().layer(middleware::map_response(finish));
    let router = live::add_to(watch::add_to(router, &parts), &parts);
    let router = reflection::add_to(router, Some(&parts));
    router.route(PIPELINE, post(pipeline::serve).with_state(pipelines))
}

/// Counts the codec's refusal of long lists.
fn count_message_items(status: &Status) {
    if has_too_many_items(status) {
        Bound::MessageItems.reached();
    }
}

/// A response whose frames are counted on their way to the client: messages are copied to be sent.
/// An error in its trailers gets a detail.
struct Counted {
    body: Body,
    answers: Answers,
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Counted { body, answers } = self.get_mut();
        let count = |mut frame: Frame<Bytes>| {
            if let Some(trailers) = frame.trailers_mut() {
                status::complete(trailers);
            }
            frame.map_data(|data| answers.hold(data))
        };
        // Tonic drops a message once it is encoded, before the frame can be counted.
        Answers::keep_room_during(|| Pin::new(body).poll_frame(context).map_ok(count))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// The services available during bootstrap.
pub(super) async fn birth_router(introduction: Introduction, closing: Closing) -> Router {
    let health = HealthReporter::new();
    set_health(&health, false).await;
    let raft = raft_server(raft::RaftApi { network: None, parts: None, introduction });
    let finish = |mut response: Response| async move {
        status::complete(response.headers_mut());
        response
    };
    let routes = standard::add_to(Routes::default(), health, closing).add_service(raft);
    reflection::add_to(routes.into_axum_router().layer(middleware::map_response(finish)), None)
}

fn raft_server(api: raft::RaftApi) -> RaftServer<raft::RaftApi> {
    RaftServer::new(api)
        .max_decoding_message_size(MAX_FRAME_BYTES)
        .max_encoding_message_size(MAX_FRAME_BYTES)
}

/// The options in a call's metadata, combined with those that ingress attached.
fn call_of<T>(request: &tonic::Request<T>) -> CallOptions {
    let CallOptions { direct, deadline, .. } = options(request.metadata());
    CallOptions { direct, deadline, ..ingress::call_of(request.extensions()) }
}

/// Parses the options in a call's metadata.
pub(super) fn options(metadata: &MetadataMap) -> CallOptions {
    let timeout =
        metadata.get("grpc-timeout").and_then(|timeout| timeout_of(timeout.to_str().ok()?));
    let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let direct = metadata.get(DIRECT_METADATA).is_some_and(|value| value == "1" || value == "true");
    CallOptions { direct, deadline, ..CallOptions::default() }
}

/// Runs `work` until the caller's deadline, and drops it then.
async fn until<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Result<T, Status> {
    match deadline {
        None => Ok(work.await),
        Some(deadline) if Instant::now() >= deadline => Err(past_deadline()),
        Some(deadline) => timeout_at(deadline.into(), work).await.map_err(|_| past_deadline()),
    }
}

fn past_deadline() -> Status {
    Status::deadline_exceeded(Bound::RequestTimeout.refusal("the caller's deadline has passed"))
}

/// Parses a `grpc-timeout` value: at most eight digits and a unit.
fn timeout_of(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u32 = digits.parse().ok()?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number)
}

pub(crate) async fn set_health(health: &HealthReporter, ready: bool) {
    let status = if ready { ServingStatus::Serving } else { ServingStatus::NotServing };
    health.set_service_status("", status).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_says_in_any_unit_how_long_it_waits() {
        for (text, milliseconds) in [
            ("2H", 7_200_000),
            ("3M", 180_000),
            ("1S", 1_000),
            ("300m", 300),
            ("99999999u", 99_999),
        ] {
            let timeout = timeout_of(text).map(|timeout| timeout.as_millis());
            assert_eq!(timeout, Some(milliseconds), "{text}");
        }
        for nonsense in ["", "m", "1", "1s", "-1S", "1.5S", "9999999999S", "1é"] {
            assert_eq!(timeout_of(nonsense), None, "{nonsense}");
        }
    }
}
