//! `raftkv.v1.Kv`.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{
    FutureExt, StreamExt, future,
    stream::{BoxStream, Empty},
};
use raft_kv_proto::{
    message,
    v1::{
        self, kv_server::Kv, operation::Operation as ProtoOperation,
        operation_result::Result as Proto,
    },
};
use raft_kv_service::{
    CallOptions, Consistency, Expected, IncrementTerms, KvFront, Number, Once, Operation,
    OperationReply, Pair, PutTerms, ScanRequest, Scanner, ServiceError, Share, Versioned,
    WriteOptions,
};
use tokio::sync::mpsc::{self, error::SendTimeoutError};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{
    atomic, call_of,
    status::{operation_error, scan_interrupted, status_of},
    until,
};
use crate::ingress::Account;

pub(super) struct KvApi {
    pub(super) kv: Arc<KvFront>,
    /// How long a scan waits for its client to take a page.
    pub(super) silence: Duration,
}

#[raft_kv_macros::grpc_service]
impl Kv for KvApi {
    async fn put(
        &self,
        request: Request<v1::PutRequest>,
    ) -> Result<Response<v1::PutResponse>, Status> {
        let call = call_of(&request);
        let terms = put_terms(request.get_ref());
        let v1::PutRequest { key, value, once: sent, .. } = request.into_inner();
        let write = WriteOptions { call, once: once(sent) };
        let put = self.kv.put(&key, &value, terms, write);
        let version = put.await.map_err(status_of)?;
        Ok(Response::new(message!(v1::PutResponse { version })))
    }

    async fn get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<Response<v1::GetResponse>, Status> {
        let call = call_of(&request);
        let request = request.into_inner();
        let consistency = consistency(request.consistency).map_err(status_of)?;
        let found = self.kv.get(&request.key, consistency, call).await.map_err(status_of)?;
        Ok(Response::new(get_response(found)))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::DeleteResponse>, Status> {
        let call = call_of(&request);
        let v1::DeleteRequest { key, once: sent, expected_version, .. } = request.into_inner();
        let write = WriteOptions { call, once: once(sent) };
        let delete = self.kv.delete(&key, expected(expected_version), write);
        let existed = delete.await.map_err(status_of)?;
        Ok(Response::new(message!(v1::DeleteResponse { existed })))
    }

    async fn increment(
        &self,
        request: Request<v1::IncrementRequest>,
    ) -> Result<Response<v1::IncrementResponse>, Status> {
        let call = call_of(&request);
        let v1::IncrementRequest { key, delta, once: sent, ttl_ms, .. } = request.into_inner();
        let write = WriteOptions { call, once: once(sent) };
        let terms = IncrementTerms { delta, ttl_ms };
        let number = self.kv.increment(&key, terms, write).await.map_err(status_of)?;
        Ok(Response::new(increment_response(number)))
    }

    async fn atomic(
        &self,
        request: Request<v1::AtomicRequest>,
    ) -> Result<Response<v1::AtomicResponse>, Status> {
        let call = call_of(&request);
        let (request, once) = atomic::request(request.into_inner()).map_err(status_of)?;
        let reply = self.kv.atomic(request, WriteOptions { call, once }).await;
        Ok(Response::new(atomic::response(reply.map_err(status_of)?)))
    }

    type ScanStream = BoxStream<'static, Result<v1::ScanResponse, Status>>;

    async fn scan(
        &self,
        request: Request<v1::ScanRequest>,
    ) -> Result<Response<BoxStream<'static, Result<v1::ScanResponse, Status>>>, Status> {
        let CallOptions { deadline, caller, keyspace, .. } = call_of(&request);
        let request = request.into_inner();
        let consistency = consistency(request.consistency).map_err(status_of)?;
        let limit = (request.limit != 0).then_some(request.limit);
        let v1::ScanRequest { prefix, cursor: after, state, one_moment, .. } = request;
        let request = ScanRequest {
            keyspace,
            prefix,
            after,
            limit,
            consistency,
            deadline,
            caller,
            state,
            one_moment,
        };
        let kv = Arc::clone(&self.kv);
        let scanner = until(deadline, self.kv.scan(request)).await?.map_err(status_of)?;
        let (pages, receiver) = mpsc::channel(1);
        let scanning = run_scan(kv, scanner, pages, self.silence);
        let scanning = tokio::spawn(async move { until(deadline, scanning).await? });
        // The stream ends as the task did, so only a complete scan ends with OK.
        let failure = scanning.into_stream().filter_map(|ended| {
            let ended = ended.unwrap_or_else(|error| Err(Status::internal(error.to_string())));
            future::ready(ended.err().map(Err))
        });
        let responses = ReceiverStream::new(receiver).map(|(response, _share)| Ok(response));
        Ok(Response::new(responses.chain(failure).boxed()))
    }

    type WatchStream = Empty<Result<v1::WatchResponse, Status>>;

    async fn watch(
        &self,
        _request: Request<v1::WatchRequest>,
    ) -> Result<Response<Empty<Result<v1::WatchResponse, Status>>>, Status> {
        unreachable!("the router gives this method to `watch::serve`")
    }

    async fn batch(
        &self,
        request: Request<v1::BatchRequest>,
    ) -> Result<Response<v1::BatchResponse>, Status> {
        let call = call_of(&request);
        if let Some(account) = request.extensions().get::<Arc<Account>>() {
            let operations = request.get_ref().operations.len();
            account.admit_batch(operations, Instant::now()).map_err(status_of)?;
        }
        let sent = request.into_inner().operations;
        let mut operations = Vec::with_capacity(sent.len());
        for (place, sent) in sent.into_iter().enumerate() {
            operations.push(operation(place, sent).map_err(status_of)?);
        }
        let replies = self.kv.batch(operations, call).await.map_err(status_of)?;
        let results = replies.into_iter().map(operation_result).collect();
        Ok(Response::new(message!(v1::BatchResponse { results })))
    }
}

/// Sends a scan's pages as the client takes them. A scan holds snapshots, which
/// keep the database from dropping old data: a client that stops reading must
/// come back with its cursor.
async fn run_scan(
    kv: Arc<KvFront>,
    mut scanner: Scanner,
    pages: mpsc::Sender<(v1::ScanResponse, Share)>,
    silence: Duration,
) -> Result<(), Status> {
    let left = || Status::cancelled("the client has left");
    let mut is_first = true;
    loop {
        let scanned = tokio::select! {
            scanned = kv.scan_page(scanner) => scanned,
            () = pages.closed() => return Err(left()),
        };
        let (rest, page) = scanned.map_err(status_of)?;
        scanner = rest;
        let share = kv.admission().answers().share(page.iter().map(Pair::held_bytes).sum());
        let mut response = scan_response(page, &scanner);
        if std::mem::take(&mut is_first) {
            response.state = scanner.state();
            scanner.resume_token().clone_into(&mut response.resume_token);
        }
        match pages.send_timeout((response, share), silence).await {
            Ok(()) if scanner.is_done() => return Ok(()),
            Ok(()) => {}
            Err(SendTimeoutError::Timeout(_)) => return Err(scan_interrupted()),
            Err(SendTimeoutError::Closed(_)) => return Err(left()),
        }
    }
}

fn scan_response(page: Vec<Pair>, scanner: &Scanner) -> v1::ScanResponse {
    let cursor = scanner.cursor();
    let pair = |Pair { key, value, version, expires_at_ms }| {
        message!(v1::KeyValue { key, value, version, expires_at_ms })
    };
    message!(v1::ScanResponse { pairs: page.into_iter().map(pair).collect(), cursor })
}

/// Converts a write's deduplication id.
pub(super) fn once(once: Option<v1::Once>) -> Option<Once> {
    once.map(|once| Once {
        is_of_key: false,
        session: once.session,
        sequence: once.sequence,
        not_after_ms: once.not_after_ms,
        acked_below: once.acked_below,
    })
}

pub(super) fn put_terms(request: &v1::PutRequest) -> PutTerms {
    let &v1::PutRequest { expected_version, ttl_ms, keep_ttl, .. } = request;
    PutTerms { expected: expected(expected_version), ttl_ms, keep_ttl }
}

fn expected(version: Option<u64>) -> Expected {
    version.map_or(Expected::Any, Expected::Version)
}

/// The consistency a request asks for.
pub(super) fn consistency(number: i32) -> Result<Consistency, ServiceError> {
    match v1::Consistency::try_from(number) {
        Ok(v1::Consistency::Linearizable) => Ok(Consistency::Linearizable),
        Ok(v1::Consistency::Stale) => Ok(Consistency::Stale),
        Err(_) => Err(ServiceError::invalid(
            "consistency",
            "linearizable (0) or stale (1)",
            &format!("the consistency {number} is not known"),
        )),
    }
}

pub(super) fn operation(place: usize, operation: v1::Operation) -> Result<Operation, ServiceError> {
    match operation.operation {
        Some(ProtoOperation::Put(request)) => Ok(put(request)),
        Some(ProtoOperation::Get(request)) => get(request),
        Some(ProtoOperation::Delete(request)) => Ok(delete(request)),
        Some(ProtoOperation::Increment(request)) => Ok(increment(request)),
        None => Err(ServiceError::invalid(
            "operations",
            "each is a put, a get, a delete or an increment",
            &format!("operation {place} is empty, or of a kind that this node does not know"),
        )),
    }
}

fn put(request: v1::PutRequest) -> Operation {
    let terms = put_terms(&request);
    let v1::PutRequest { key, value, once: sent, .. } = request;
    Operation::Put { key, value, terms, once: once(sent) }
}

pub(super) fn get(request: v1::GetRequest) -> Result<Operation, ServiceError> {
    let consistency = consistency(request.consistency)?;
    Ok(Operation::Get { key: request.key, consistency })
}

pub(super) fn delete(request: v1::DeleteRequest) -> Operation {
    let v1::DeleteRequest { key, once: sent, expected_version, .. } = request;
    Operation::Delete { key, expected: expected(expected_version), once: once(sent) }
}

pub(super) fn increment(request: v1::IncrementRequest) -> Operation {
    let v1::IncrementRequest { key, delta, once: sent, ttl_ms, .. } = request;
    Operation::Increment { key, terms: IncrementTerms { delta, ttl_ms }, once: once(sent) }
}

fn operation_result(reply: Result<OperationReply, ServiceError>) -> v1::OperationResult {
    let result = match reply {
        Ok(reply) => success(reply),
        Err(error) => Proto::Error(operation_error(error)),
    };
    message!(v1::OperationResult { result: Some(result) })
}

pub(super) fn success(reply: OperationReply) -> Proto {
    match reply {
        OperationReply::Put(version) => Proto::Put(message!(v1::PutResponse { version })),
        OperationReply::Get(found) => Proto::Get(get_response(found)),
        OperationReply::Delete(existed) => Proto::Delete(message!(v1::DeleteResponse { existed })),
        OperationReply::Increment(number) => Proto::Increment(increment_response(number)),
    }
}

pub(super) fn increment_response(number: Number) -> v1::IncrementResponse {
    let Number { value, version } = number;
    message!(v1::IncrementResponse { value, version })
}

pub(super) fn get_response(found: Option<Versioned>) -> v1::GetResponse {
    match found {
        Some(Versioned { value, version, ttl_ms }) => {
            message!(v1::GetResponse { found: true, value, version, ttl_ms })
        }
        None => v1::GetResponse::default(),
    }
}
