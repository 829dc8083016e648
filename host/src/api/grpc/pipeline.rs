//! `raftkv.v1.StateMachine/Pipeline`: many tagged requests on one stream.

mod charges;
mod counters;
mod spans;

use std::{
    collections::VecDeque,
    convert::identity,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use axum::{
    extract::{Request, State},
    response::Response,
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use raft_kv_common::{bounds::Bound, trace::Parent};
use raft_kv_proto::{
    decode_message, message,
    v1::{
        self, pipeline_request::Request as ProtoRequest, pipeline_response::Result as ProtoResult,
    },
};
use raft_kv_service::{
    AtomicReply, AtomicTransaction, CallOptions, KvFront, KvKind, Operation, OperationReply,
    RequestKind, ServiceError, ShardRequests,
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, metadata::MetadataMap};

use super::{
    atomic, call_of,
    framing::{self, Messages},
    kv::{consistency, delete, get, get_response, increment, increment_response, once, put_terms},
    status::{node_unavailable, operation_error},
    until,
};
use crate::ingress::{Paused, caller_trace, parent_of};
use charges::Charges;

pub(super) use counters::register_counters;

/// Maximum requests per chunk.
const CHUNK_REQUESTS: usize = 512;
/// Initial capacity of a chunk.
const USUAL_REQUESTS: usize = 32;
/// Limit of in-flight groups per pipeline. A group holds requests for one shard, or one transaction.
const GROUPS_UNDER_WAY: usize = 64;
/// If no group finishes for this long, a shard may be stuck, and the limit doubles.
const STUCK_AFTER: Duration = Duration::from_millis(50);
/// Ceiling of the doubled limit.
const MOST_GROUPS_UNDER_WAY: usize = 2048;
/// Byte limit of the groups beyond the initial limit.
const MAX_EXCESS_BYTES: usize = 16 << 20;
/// Frames of answers that wait for the client to read them.
const FRAMES_WAITING: usize = 32;

type Requests = Messages<v1::PipelineRequest>;
type Answers = Vec<v1::PipelineResponse>;
type FrameSender = mpsc::Sender<Result<Bytes, Status>>;
type UnderWay = FuturesUnordered<BoxFuture<'static, Answers>>;

/// State shared by all pipelines.
#[derive(Clone)]
pub(super) struct Pipelines {
    pub(super) front: Arc<KvFront>,
    pub(super) paused: Arc<Paused>,
    /// A pipeline is ended when its client takes no answer for this long.
    pub(super) silence: Duration,
}

/// Opens a pipeline.
pub(super) async fn serve(State(pipelines): State<Pipelines>, request: Request) -> Response {
    let Pipelines { front, paused, silence } = pipelines;
    let (head, body) = request.into_parts();
    let (parent, trace) = (parent_of(&head.headers), caller_trace(&head.headers));
    let requests = Requests::new(body, front.admission().limits().message_bytes());
    let (frames, receiver) = mpsc::channel(FRAMES_WAITING);
    let outlet = Outlet { frames, held: front.admission().answers().clone(), paused, silence };
    let charges = Charges::of(&head.extensions);
    let metadata = MetadataMap::from_headers(head.headers);
    let options = call_of(&tonic::Request::from_parts(metadata, head.extensions, ()));
    let running = run_pipeline(
        Pipeline { front, options, parent, outlet, charges, excess_bytes: Arc::default() },
        requests,
    );
    match trace {
        Some(trace) => tokio::spawn(trace.around(running)),
        None => tokio::spawn(running),
    };
    framing::response(ReceiverStream::new(receiver))
}

/// State shared by the requests of one pipeline.
struct Pipeline {
    front: Arc<KvFront>,
    options: CallOptions,
    parent: Parent,
    outlet: Outlet,
    charges: Charges,
    /// Bytes of the groups that are under way beyond [`GROUPS_UNDER_WAY`].
    excess_bytes: Arc<AtomicUsize>,
}

/// Counts a group's bytes as excess until it is dropped.
struct Excess {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Excess {
    fn new(total: &Arc<AtomicUsize>, bytes: usize) -> Self {
        total.fetch_add(bytes, Relaxed);
        Excess { total: Arc::clone(total), bytes }
    }
}

impl Drop for Excess {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

/// Sends a pipeline's responses to its client.
struct Outlet {
    frames: FrameSender,
    held: raft_kv_service::Answers,
    paused: Arc<Paused>,
    silence: Duration,
}

/// Requests of a pipeline that arrived together, as the service takes them.
#[derive(Default)]
struct Chunk {
    tags: Vec<(u64, Kind)>,
    requests: Vec<Result<raft_kv_service::Request, ServiceError>>,
    /// Atomic requests over several slots, with their tags.
    transactions: Vec<(u64, AtomicTransaction)>,
    /// The longest of their timeouts; `None` if any has no timeout.
    timeout_ms: Option<u32>,
    /// How the stream ended after them, if it did.
    end: Option<Result<(), Status>>,
}

impl Chunk {
    fn count(&self) -> usize {
        self.tags.len() + self.transactions.len()
    }

    /// Takes the requests that have arrived. Pending only if there are none, so it is cancel safe.
    fn poll_from(
        stream: &mut Requests,
        pipeline: &Pipeline,
        context: &mut Context<'_>,
    ) -> Poll<Chunk> {
        let mut chunk = Chunk { timeout_ms: Some(0), ..Chunk::default() };
        while chunk.count() < CHUNK_REQUESTS && chunk.end.is_none() {
            match stream.poll_bytes(context) {
                Poll::Ready(Some(Ok(encoded))) => {
                    let bytes = encoded.len();
                    match decode_message(encoded) {
                        Ok(message) => chunk.push(pipeline, message, bytes),
                        Err(status) => chunk.end = Some(Err(status)),
                    }
                }
                Poll::Ready(Some(Err(status))) => chunk.end = Some(Err(status)),
                Poll::Ready(None) => chunk.end = Some(Ok(())),
                Poll::Pending if chunk.count() == 0 => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        Poll::Ready(chunk)
    }

    /// Parses a message at once: decoded, it can take far more memory than its command.
    fn push(&mut self, pipeline: &Pipeline, message: v1::PipelineRequest, bytes: usize) {
        if self.tags.is_empty() {
            self.tags.reserve(USUAL_REQUESTS);
            self.requests.reserve(USUAL_REQUESTS);
        }
        let admitted = pipeline.charges.admit(bytes);
        let v1::PipelineRequest { tag, timeout_ms, request, .. } = message;
        let limited = self.timeout_ms.filter(|_| timeout_ms != 0);
        self.timeout_ms = limited.map(|longest| longest.max(timeout_ms));
        let parsed = match admitted {
            Ok(()) => parse(pipeline, request, |spread| self.transactions.push((tag, spread))),
            Err(refusal) => Some((Kind::Query, Err(refusal))),
        };
        if let Some((kind, request)) = parsed {
            self.tags.push((tag, kind));
            self.requests.push(request);
        }
    }
}

/// Serves a pipeline until it ends or its client leaves.
async fn run_pipeline(pipeline: Pipeline, requests: Requests) {
    let frames = &pipeline.outlet.frames;
    // A failure needs a place in the queue even if the client does not read.
    let Ok(last) = frames.reserve().await else { return };
    let answering = pin!(answer_requests(&pipeline, requests));
    let ended = tokio::select! {
        biased;
        ended = until(pipeline.options.deadline, answering) => ended.and_then(identity),
        () = frames.closed() => return,
    };
    if let Err(status) = ended {
        super::count_message_items(&status);
        last.send(Err(status));
    }
}

/// Starts requests in arrival order, and answers them as they finish. Reading pauses while the
/// client does not read its responses.
async fn answer_requests(pipeline: &Pipeline, mut requests: Requests) -> Result<(), Status> {
    let Pipeline { front, outlet, .. } = pipeline;
    let mut under_way = UnderWay::new();
    let mut end = None;
    let stopped = front.admission().stopped();
    tokio::pin!(stopped);
    let mut allowed = GROUPS_UNDER_WAY;
    let mut next_read = None;
    while end.is_none() {
        if under_way.len() < GROUPS_UNDER_WAY / 2 {
            allowed = GROUPS_UNDER_WAY;
        }
        let is_heavy = pipeline.excess_bytes.load(Relaxed) >= MAX_EXCESS_BYTES;
        let is_full = under_way.len() >= if is_heavy { GROUPS_UNDER_WAY } else { allowed };
        let stuck = async { sleep(STUCK_AFTER).await };
        let unread = &mut requests;
        let arrived = async move {
            charges::wait_until(next_read).await;
            poll_fn(|context| Chunk::poll_from(unread, pipeline, context)).await
        };
        let done = tokio::select! {
            // In-flight requests are still answered.
            () = &mut stopped => break,
            mut chunk = arrived, if !is_full => {
                end = chunk.end.take();
                next_read = pipeline.charges.next_read(&chunk.requests);
                start_chunk(pipeline, chunk, &mut under_way)
            }
            Some(done) = under_way.next() => done,
            () = stuck, if is_full && allowed < MOST_GROUPS_UNDER_WAY => {
                allowed *= 2;
                continue;
            }
            evicted = outlet.paused.eviction(), if is_full => return Err(evicted),
        };
        outlet.send_all(done, &mut under_way).await?;
    }
    // Frees the unread requests.
    drop(requests);
    while let Some(done) = under_way.next().await {
        outlet.send_all(done, &mut under_way).await?;
    }
    let stopping = "the node is stopping: requests without an answer had no effect";
    end.unwrap_or_else(|| Err(node_unavailable(stopping.to_owned())))
}

impl Outlet {
    /// Sends answers, and those of the requests that have ended meanwhile.
    async fn send_all(&self, done: Answers, under_way: &mut UnderWay) -> Result<(), Status> {
        let mut waiting = VecDeque::from(done);
        while let Some(Some(done)) = under_way.next().now_or_never() {
            waiting.extend(done);
        }
        while !waiting.is_empty() {
            if self.frames.capacity() == 0 {
                Box::pin(self.room(&mut waiting, under_way)).await?;
            }
            let (frame, count) = framing::frame(&waiting);
            counters::count_frame(frame.len());
            // The copy is counted before the answers give their room back.
            let frame = self.held.hold(frame);
            waiting.drain(..count);
            if self.frames.send(Ok(frame)).await.is_err() {
                return Err(Status::cancelled("the client has left"));
            }
        }
        Ok(())
    }

    /// Waits until the client has taken a frame. Requests under way go on meanwhile, since they hold room
    /// that other clients need; their answers are added to `waiting`.
    async fn room(
        &self,
        waiting: &mut VecDeque<v1::PipelineResponse>,
        under_way: &mut UnderWay,
    ) -> Result<(), Status> {
        let room = async {
            loop {
                tokio::select! {
                    // The place stays free: there is no other sender.
                    _ = self.frames.reserve() => break,
                    Some(done) = under_way.next() => waiting.extend(done),
                }
            }
        };
        let silent =
            |_| Status::deadline_exceeded(Bound::Silence.refusal("the client takes no answers"));
        tokio::select! {
            room = timeout(self.silence, room) => room.map_err(silent),
            evicted = self.paused.eviction() => Err(evicted),
        }
    }
}

/// Starts the requests of a chunk, grouped by shard. Returns the responses that are ready
/// immediately, and adds the rest to `under_way`.
fn start_chunk(pipeline: &Pipeline, chunk: Chunk, under_way: &mut UnderWay) -> Answers {
    let front = &pipeline.front;
    counters::count_chunk(chunk.count());
    let Chunk { tags, requests, transactions, timeout_ms, .. } = chunk;
    let deadline = timeout_ms.map(|longest| Instant::now() + Duration::from_millis(longest.into()));
    // The stream's own deadline holds for each of its requests.
    let deadline = deadline.into_iter().chain(pipeline.options.deadline).min();
    let options = CallOptions { deadline, ..pipeline.options };
    let tags = Arc::new(tags);
    let (refused, groups) = front.router().group_by_shard(requests, options);
    let mut answers: Answers =
        refused.into_iter().map(|(place, error)| answer(&tags[place], Err(error))).collect();
    answers.reserve(groups.iter().map(ShardRequests::queries).sum());
    let mut start = |group: ShardRequests| {
        let (front, tags) = (Arc::clone(front), Arc::clone(&tags));
        let charges = pipeline.charges.clone();
        let is_excess = under_way.len() >= GROUPS_UNDER_WAY;
        let excess = is_excess.then(|| Excess::new(&pipeline.excess_bytes, group.bytes()));
        let span = spans::of_group(pipeline.parent, &group);
        let running = async move {
            let _excess = excess;
            let replies = front.router().run_group(group, options).await;
            charges.answered(replies.map(|(place, reply)| answer(&tags[place], reply)).collect())
        };
        // The first poll proposes the whole group, which keeps cheap commands in order. Tokio's
        // cooperative budget must not interrupt it.
        let mut running = match span {
            None => tokio::task::unconstrained(running).boxed(),
            Some(span) => spans::around(span, running),
        };
        match running.as_mut().now_or_never() {
            Some(done) => answers.extend::<Answers>(done),
            None => under_way.push(running),
        }
    };
    // The groups of commands come first, and their proposals do not wait for the queries.
    let mut groups = groups.into_iter().peekable();
    front.router().proposals.together(|| {
        while let Some(commands) = groups.next_if(|group| group.queries() == 0) {
            start(commands);
        }
    });
    groups.for_each(start);
    for transaction in transactions {
        start_transaction(pipeline, transaction, options, under_way);
    }
    answers
}

fn start_transaction(
    pipeline: &Pipeline,
    (tag, transaction): (u64, AtomicTransaction),
    options: CallOptions,
    under_way: &UnderWay,
) {
    let (front, charges) = (Arc::clone(&pipeline.front), pipeline.charges.clone());
    let is_excess = under_way.len() >= GROUPS_UNDER_WAY;
    let excess = is_excess.then(|| Excess::new(&pipeline.excess_bytes, transaction.bytes()));
    let running = async move {
        let _excess = excess;
        let result = match front.transact(transaction, options).await {
            Ok(reply) => ProtoResult::Atomic(atomic::response(reply)),
            Err(error) => ProtoResult::Error(operation_error(error)),
        };
        charges.answered(vec![message!(v1::PipelineResponse { tag, result: Some(result) })])
    };
    under_way.push(match spans::of_requests(pipeline.parent, 1) {
        None => running.boxed(),
        Some(span) => spans::around(span, running),
    });
}

/// The kind of a pipelined request, which determines its response type.
enum Kind {
    Apply,
    Query,
    Kv(KvKind),
    /// With the kinds of its operations.
    Atomic(Vec<KvKind>),
}

/// None for a transaction, which goes to `set_aside`.
fn parse(
    Pipeline { front, options, .. }: &Pipeline,
    request: Option<ProtoRequest>,
    set_aside: impl FnOnce(AtomicTransaction),
) -> Option<(Kind, Result<raft_kv_service::Request, ServiceError>)> {
    let kv = |operation: Operation| (Kind::Kv(operation.kind()), front.request_of(&operation));
    let any_plugin = |key: Bytes, payload: Bytes, kind, once| {
        let terms = front.router().plugin_terms(&key, &payload, kind, once);
        terms.map(|terms| raft_kv_service::Request { key, payload, terms })
    };
    Some(match request {
        Some(ProtoRequest::Put(request)) => {
            let terms = put_terms(&request);
            let v1::PutRequest { key, value, once: sent, .. } = request;
            (Kind::Kv(KvKind::Put), front.put_request(key, &value, terms, once(sent)))
        }
        Some(ProtoRequest::Delete(request)) => kv(delete(request)),
        Some(ProtoRequest::Increment(request)) => kv(increment(request)),
        Some(ProtoRequest::Get(request)) => match get(request) {
            Ok(operation) => kv(operation),
            Err(error) => (Kind::Kv(KvKind::Get), Err(error)),
        },
        Some(ProtoRequest::Atomic(request)) => match atomic::request(request) {
            Ok((request, once)) => {
                let command = match front.atomic_transaction(options.keyspace, &request, once) {
                    Ok(Some(transaction)) => {
                        set_aside(transaction);
                        return None;
                    }
                    Ok(None) => front.atomic_request(options.keyspace, &request, once),
                    Err(error) => Err(error),
                };
                (Kind::Atomic(request.kinds()), command)
            }
            Err(error) => (Kind::Atomic(Vec::new()), Err(error)),
        },
        Some(ProtoRequest::Apply(v1::ApplyRequest { key, command, once: sent, .. })) => {
            (Kind::Apply, any_plugin(key, command, RequestKind::Apply, once(sent)))
        }
        Some(ProtoRequest::Query(v1::QueryRequest {
            key, request, consistency: number, ..
        })) => {
            let kind = consistency(number).map(RequestKind::Query);
            (Kind::Query, kind.and_then(|kind| any_plugin(key, request, kind, None)))
        }
        None => {
            let error = ServiceError::invalid("request", "one of the kinds", "it is empty");
            (Kind::Query, Err(error))
        }
    })
}

fn answer((tag, kind): &(u64, Kind), reply: Result<Bytes, ServiceError>) -> v1::PipelineResponse {
    let result = reply.and_then(|response| {
        Ok(match kind {
            Kind::Apply => ProtoResult::Apply(message!(v1::ApplyResponse { response })),
            Kind::Query => ProtoResult::Query(message!(v1::QueryResponse { response })),
            Kind::Kv(kind) => match kind.reply(response)? {
                OperationReply::Put(version) => {
                    ProtoResult::Put(message!(v1::PutResponse { version }))
                }
                OperationReply::Get(found) => ProtoResult::Get(get_response(found)),
                OperationReply::Delete(existed) => {
                    ProtoResult::Delete(message!(v1::DeleteResponse { existed }))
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
        Ok(result) => message!(v1::PipelineResponse { tag: *tag, result: Some(result) }),
        Err(error) => failed(*tag, error),
    }
}

fn failed(tag: u64, error: ServiceError) -> v1::PipelineResponse {
    message!(v1::PipelineResponse { tag, result: Some(ProtoResult::Error(operation_error(error))) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_end_while_their_client_does_not_read_and_then_the_stream_does() {
        let (frames, _unread) = mpsc::channel(1);
        let (held, paused) = (raft_kv_service::Answers::new(1 << 20), Arc::new(Paused::new(1)));
        let outlet = Outlet { frames, held, paused, silence: Duration::from_millis(50) };
        let mut under_way = UnderWay::new();
        let done = vec![v1::PipelineResponse::default()];
        outlet.send_all(done.clone(), &mut under_way).await.unwrap();
        under_way.push(sleep(Duration::from_millis(1)).map(|()| Vec::new()).boxed());
        let sent = outlet.send_all(done, &mut under_way).await;
        assert_eq!(sent.unwrap_err().code(), tonic::Code::DeadlineExceeded);
        assert!(under_way.is_empty());
    }
}
