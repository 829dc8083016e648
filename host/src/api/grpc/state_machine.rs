//! `raftkv.v1.StateMachine`.

use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream, FuturesUnordered},
};
use raft_kv_proto::v1::{
    self, pipeline_request::Request as ProtoRequest, pipeline_response::Result as ProtoResult,
    state_machine_server::StateMachine,
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

use super::{
    atomic,
    kv::{consistency, delete, get, get_response, increment, increment_response, once, put},
    options,
    status::{operation_error, oversized_message, status_of},
};
use crate::{
    bounds::Bound,
    service::{
        self, AtomicReply, CallOptions, KvKind, LeaderRoute, Operation, OperationKind,
        OperationReply, RequestKind, Service, ServiceError, ShardRequests, SlotRange, WriteOptions,
    },
};

/// Requests of a pipeline that are taken together, at most.
const CHUNK_REQUESTS: usize = 512;
/// Room is made for this many at first.
const USUAL_REQUESTS: usize = 32;
/// Groups of requests of one shard that may be under way at once in one pipeline.
const GROUPS_UNDER_WAY: usize = 64;
/// If none of them ends for this long their shard may be stuck, and twice as many are allowed,
const STUCK_AFTER: Duration = Duration::from_millis(50);
/// up to this many.
const MOST_GROUPS_UNDER_WAY: usize = 2048;
/// Batches of answers that wait for the client to read them,
const BATCHES_WAITING: usize = 32;
/// each of at most this many.
const BATCH_ANSWERS: usize = 64;

pub(super) struct StateMachineApi {
    pub(super) service: Arc<Service>,
    /// A pipeline is ended when its client takes no answer for this long.
    pub(super) silence: Duration,
}

type Answers = Vec<v1::PipelineResponse>;
type AnswerSender = mpsc::Sender<Result<Answers, Status>>;
type UnderWay = FuturesUnordered<BoxFuture<'static, Answers>>;

#[tonic::async_trait]
impl StateMachine for StateMachineApi {
    async fn apply(
        &self,
        request: Request<v1::ApplyRequest>,
    ) -> Result<Response<v1::ApplyResponse>, Status> {
        let call = options(request.metadata());
        let v1::ApplyRequest { key, command, once: sent } = request.into_inner();
        let write = WriteOptions { call, once: once(sent) };
        let response = self.service.apply(&key, command, write).await.map_err(status_of)?;
        Ok(Response::new(v1::ApplyResponse { response }))
    }

    async fn query(
        &self,
        request: Request<v1::QueryRequest>,
    ) -> Result<Response<v1::QueryResponse>, Status> {
        let call = options(request.metadata());
        let v1::QueryRequest { key, request, consistency: freshness } = request.into_inner();
        let freshness = consistency(freshness).map_err(status_of)?;
        let response = self.service.query(&key, request, freshness, call).await;
        Ok(Response::new(v1::QueryResponse { response: response.map_err(status_of)? }))
    }

    type PipelineStream = BoxStream<'static, Result<v1::PipelineResponse, Status>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<v1::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let (answers, receiver) = mpsc::channel(BATCHES_WAITING);
        let pipeline = Pipeline {
            service: Arc::clone(&self.service),
            options: options(request.metadata()),
            silence: self.silence,
        };
        tokio::spawn(run_pipeline(pipeline, request.into_inner(), answers));
        let each = |batch: Answers| stream::iter(batch).map(Ok);
        Ok(Response::new(ReceiverStream::new(receiver).map_ok(each).try_flatten().boxed()))
    }

    async fn routing(
        &self,
        _request: Request<v1::RoutingRequest>,
    ) -> Result<Response<v1::RoutingResponse>, Status> {
        if self.service.stands_still() {
            // Clients ask for this to see whether a node that is slow is worth waiting for.
            return Err(Status::unavailable("the node stands still"));
        }
        let (cluster_id, slots) = self.service.cluster();
        let (version, leaders) = self.service.leaders();
        Ok(Response::new(v1::RoutingResponse {
            cluster_id: cluster_id.to_owned(),
            version,
            slots,
            shards: leaders.into_iter().map(shard_route).collect(),
            unix_ms: self.service.agreed_unix_ms().unwrap_or_default(),
            nodes: self.service.node_addresses(),
        }))
    }
}

fn shard_route(route: LeaderRoute) -> v1::ShardRoute {
    let range = |range: SlotRange| v1::SlotRange { start: range.start.0, end: range.end.0 };
    let (leader, address) = route.leader.unwrap_or_default();
    let slots = route.slots.into_iter().map(range).collect();
    let session_ahead_ms = route.session_ahead_ms;
    v1::ShardRoute { name: route.shard, slots, leader, address, session_ahead_ms }
}

/// What all requests of a pipeline have in common.
struct Pipeline {
    service: Arc<Service>,
    options: CallOptions,
    silence: Duration,
}

/// Requests of a pipeline that arrived together, as the service takes them.
struct Chunk {
    tags: Vec<(u64, Kind)>,
    requests: Vec<Result<service::Request, ServiceError>>,
    /// The longest time that one of them is waited for; none if that is unlimited.
    timeout_ms: Option<u32>,
    /// How the stream ended behind them, if it did.
    end: Option<Result<(), Status>>,
}

impl Chunk {
    /// Takes the requests that have arrived. Pending if there are none, so nothing is lost by giving up.
    fn poll_from(
        stream: &mut Streaming<v1::PipelineRequest>,
        service: &Service,
        context: &mut Context<'_>,
    ) -> Poll<Chunk> {
        let mut chunk = Chunk { tags: vec![], requests: vec![], timeout_ms: Some(0), end: None };
        while chunk.tags.len() < CHUNK_REQUESTS && chunk.end.is_none() {
            match stream.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(message))) => chunk.push(service, message),
                Poll::Ready(Some(Err(status))) => chunk.end = Some(Err(status)),
                Poll::Ready(None) => chunk.end = Some(Ok(())),
                Poll::Pending if chunk.tags.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        Poll::Ready(chunk)
    }

    /// Parses a message at once: decoded, it can take far more memory than its command.
    fn push(&mut self, service: &Service, message: v1::PipelineRequest) {
        if self.tags.is_empty() {
            self.tags.reserve(USUAL_REQUESTS);
            self.requests.reserve(USUAL_REQUESTS);
        }
        let v1::PipelineRequest { tag, timeout_ms, request } = message;
        let limited = self.timeout_ms.filter(|_| timeout_ms != 0);
        self.timeout_ms = limited.map(|longest| longest.max(timeout_ms));
        let (kind, request) = parse(service, request);
        self.tags.push((tag, kind));
        self.requests.push(request);
    }
}

/// Serves a pipeline until it ends or its client leaves.
async fn run_pipeline(
    pipeline: Pipeline,
    requests: Streaming<v1::PipelineRequest>,
    answers: AnswerSender,
) {
    // A failure needs a place in the queue even if the client does not read.
    let Ok(last) = answers.reserve().await else { return };
    let ended = tokio::select! {
        biased;
        ended = answer_requests(&pipeline, requests, &answers) => ended,
        () = answers.closed() => return,
    };
    if let Err(mut status) = ended {
        super::count_message_items(&status);
        if status.code() == Code::OutOfRange {
            status = oversized_message(pipeline.service.limits().message_bytes());
        }
        last.send(Err(status));
    }
}

/// Takes what has arrived, starts it in the order it came, and answers as it
/// ends. A client that does not read its answers is not read from either.
async fn answer_requests(
    pipeline: &Pipeline,
    mut requests: Streaming<v1::PipelineRequest>,
    answers: &AnswerSender,
) -> Result<(), Status> {
    let mut under_way = UnderWay::new();
    let mut end = None;
    let stopped = pipeline.service.stopped();
    tokio::pin!(stopped);
    let mut allowed = GROUPS_UNDER_WAY;
    while end.is_none() {
        if under_way.len() < GROUPS_UNDER_WAY / 2 {
            allowed = GROUPS_UNDER_WAY;
        }
        let is_full = under_way.len() >= allowed;
        let stuck = async { sleep(STUCK_AFTER).await };
        let arrived =
            poll_fn(|context| Chunk::poll_from(&mut requests, &pipeline.service, context));
        let done = tokio::select! {
            // What is under way is answered still.
            () = &mut stopped => break,
            mut chunk = arrived, if !is_full => {
                end = chunk.end.take();
                start_chunk(pipeline, chunk, &mut under_way)
            }
            Some(done) = under_way.next() => done,
            () = stuck, if is_full && allowed < MOST_GROUPS_UNDER_WAY => {
                allowed *= 2;
                continue;
            }
        };
        send_all(answers, done, &mut under_way, pipeline.silence).await?;
    }
    while let Some(done) = under_way.next().await {
        send_all(answers, done, &mut under_way, pipeline.silence).await?;
    }
    end.unwrap_or(Ok(()))
}

/// Sends answers. Requests under way go on while the client does not read, since they hold room that
/// other clients need; their answers are sent as well.
async fn send_all(
    answers: &AnswerSender,
    done: Answers,
    under_way: &mut UnderWay,
    silence: Duration,
) -> Result<(), Status> {
    let mut waiting = VecDeque::from(done);
    while !waiting.is_empty() {
        if answers.capacity() == 0 {
            let room = async {
                loop {
                    tokio::select! {
                        // The place stays free: there is no other sender.
                        _ = answers.reserve() => break,
                        Some(done) = under_way.next() => waiting.extend(done),
                    }
                }
            };
            if timeout(silence, room).await.is_err() {
                let reason = Bound::Silence.refusal("the client takes no answers");
                return Err(Status::deadline_exceeded(reason));
            }
        }
        let batch = match waiting.capacity() <= BATCH_ANSWERS {
            true => mem::take(&mut waiting).into(),
            false => waiting.drain(..waiting.len().min(BATCH_ANSWERS)).collect(),
        };
        if answers.send(Ok(batch)).await.is_err() {
            return Err(Status::cancelled("the client has left"));
        }
    }
    Ok(())
}

/// Starts the requests of a chunk, those of each shard together. Returns the
/// answers that are there at once; the rest is under way.
fn start_chunk(pipeline: &Pipeline, chunk: Chunk, under_way: &mut UnderWay) -> Answers {
    let service = &pipeline.service;
    let Chunk { tags, requests, timeout_ms, .. } = chunk;
    let deadline = timeout_ms.map(|longest| Instant::now() + Duration::from_millis(longest.into()));
    let options = CallOptions { deadline, ..pipeline.options };
    let tags = Arc::new(tags);
    let (refused, groups) = service.group_by_shard(requests);
    let mut answers: Answers =
        refused.into_iter().map(|(place, error)| answer(&tags[place], Err(error))).collect();
    answers.reserve(groups.iter().map(ShardRequests::queries).sum());
    for group in groups {
        let (service, tags) = (Arc::clone(service), Arc::clone(&tags));
        let running = async move {
            let replies = service.run_group(group, options).await;
            replies.map(|(place, reply)| answer(&tags[place], reply)).collect()
        };
        // The first poll proposes, of all that is in the group: so cheap commands keep
        // their order. It must not be cut short to be fair to others.
        let mut running = tokio::task::unconstrained(running).boxed();
        match running.as_mut().now_or_never() {
            Some(done) => answers.extend::<Answers>(done),
            None => under_way.push(running),
        }
    }
    answers
}

/// What a request of a pipeline asks for, and so how its answer looks.
enum Kind {
    Apply,
    Query,
    Kv(KvKind),
    /// With the kinds of its operations.
    Atomic(Vec<KvKind>),
}

fn parse(
    service: &Service,
    request: Option<ProtoRequest>,
) -> (Kind, Result<service::Request, ServiceError>) {
    let kv = |operation: Operation| (Kind::Kv(operation.kind()), service.request_of(&operation));
    match request {
        Some(ProtoRequest::Put(request)) => kv(put(request)),
        Some(ProtoRequest::Delete(request)) => kv(delete(request)),
        Some(ProtoRequest::Increment(request)) => kv(increment(request)),
        Some(ProtoRequest::Get(request)) => match get(request) {
            Ok(operation) => kv(operation),
            Err(error) => (Kind::Kv(KvKind::Get), Err(error)),
        },
        Some(ProtoRequest::Atomic(request)) => match atomic::request(request) {
            Ok((request, once)) => {
                let (kinds, request) = (request.kinds(), service.atomic_request(&request));
                (Kind::Atomic(kinds), request.map(|request| service::Request { once, ..request }))
            }
            Err(error) => (Kind::Atomic(Vec::new()), Err(error)),
        },
        Some(ProtoRequest::Apply(v1::ApplyRequest { key, command, once: sent })) => {
            let once = once(sent);
            let (kind, operation) = (RequestKind::Apply, OperationKind::Apply);
            let request = service::Request { key, payload: command, kind, once, operation };
            (Kind::Apply, checked(service, request))
        }
        Some(ProtoRequest::Query(v1::QueryRequest { key, request, consistency: number })) => {
            let request = consistency(number).map(|consistency| service::Request {
                key,
                payload: request,
                kind: RequestKind::Query(consistency),
                once: None,
                operation: OperationKind::Query,
            });
            (Kind::Query, request.and_then(|request| checked(service, request)))
        }
        None => {
            let error = ServiceError::invalid("request", "one of the kinds", "it is empty");
            (Kind::Query, Err(error))
        }
    }
}

fn checked(service: &Service, request: service::Request) -> Result<service::Request, ServiceError> {
    service.check_request(&request)?;
    Ok(request)
}

fn answer(
    (tag, kind): &(u64, Kind),
    reply: Result<bytes::Bytes, ServiceError>,
) -> v1::PipelineResponse {
    let result = reply.and_then(|response| {
        Ok(match kind {
            Kind::Apply => ProtoResult::Apply(v1::ApplyResponse { response }),
            Kind::Query => ProtoResult::Query(v1::QueryResponse { response }),
            Kind::Kv(kind) => match kind.reply(response)? {
                OperationReply::Put(version) => ProtoResult::Put(v1::PutResponse { version }),
                OperationReply::Get(found) => ProtoResult::Get(get_response(found)),
                OperationReply::Delete(existed) => {
                    ProtoResult::Delete(v1::DeleteResponse { existed })
                }
                OperationReply::Increment(number) => {
                    ProtoResult::Increment(increment_response(number))
                }
            },
            Kind::Atomic(kinds) => {
                ProtoResult::Atomic(atomic::response(AtomicReply::read(&response, kinds)?))
            }
        })
    });
    match result {
        Ok(result) => v1::PipelineResponse { tag: *tag, result: Some(result) },
        Err(error) => failed(*tag, error),
    }
}

fn failed(tag: u64, error: ServiceError) -> v1::PipelineResponse {
    v1::PipelineResponse { tag, result: Some(ProtoResult::Error(operation_error(error))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_end_while_their_client_does_not_read_and_then_the_stream_does() {
        let (answers, _unread) = mpsc::channel(1);
        let done = vec![v1::PipelineResponse::default(); BATCH_ANSWERS + 1];
        let mut under_way = UnderWay::new();
        under_way.push(std::future::ready(done.clone()).boxed());
        let sent = send_all(&answers, done, &mut under_way, Duration::from_millis(50)).await;
        assert_eq!(sent.unwrap_err().code(), Code::DeadlineExceeded);
        assert!(under_way.is_empty());
    }
}
