//! The audit log: one line for each admin call that may change the cluster, over HTTP or gRPC.
//! On a node with users, every admin call gets one.
//!
//! The line is written when the call ends, also if it was refused or its caller left. A stream gets
//! another when it begins, because its caller decides how long it lasts. The [`blocks`] of a restore share lines.

mod blocks;
mod log;

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Instant,
};

use axum::{body::Body, response::Response};
use futures::future::{BoxFuture, Either};
use http::{Extensions, HeaderMap, Method, Request};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tonic::Code;
use tower::Service;

use crate::service::Caller;
use blocks::Series;
pub(super) use log::AuditLog;
use log::Record;

const GRPC_PREFIX: &str = "/raftkv.v1.Admin/";
/// The methods of `Admin` that change nothing. Any other is audited, so a new one is by default.
const GRPC_READS: [&str; 6] =
    ["Status", "LogLevel", "Checksum", "Cluster", "ListPlugins", "Operation"];
/// The call whose outcome is known only at the end of its answer.
const GRPC_STREAM: &str = "raftkv.v1.Admin/ReadShard";
/// Callers and proxies name their requests in this header, or gRPC metadata.
const REQUEST_ID: &str = "x-request-id";
/// Text that a caller chose is cut after this many characters.
const LONGEST_TEXT: usize = 256;

tokio::task_local! {
    static DETAIL: Arc<Mutex<Detail>>;
}

/// What a handler has said about its call.
#[derive(Default)]
struct Detail {
    text: String,
    /// The backup and the bytes, if the call writes a block of a restore.
    block: Option<(u64, u64)>,
}

/// Adds to the line of the call that this task serves what its path does not say.
pub(super) fn describe(detail: &str) {
    // Not every call has a line.
    let _ = DETAIL.try_with(|known| known.lock().text = cut(detail));
}

/// As [`describe`], for a call that writes a block of a restore.
pub(super) fn describe_block(backup: u64, slot: u32, bytes: usize) {
    let text = format!("backup {backup:016x}, slot {slot}, {bytes} bytes");
    let block = Some((backup, bytes as u64));
    let _ = DETAIL.try_with(|known| *known.lock() = Detail { text, block });
}

/// Travels with an audited request, for the layers that decide whether it is served.
#[derive(Default)]
struct Decision {
    user: OnceLock<Caller>,
    /// The common name of the client's certificate.
    certificate: OnceLock<String>,
    is_refused: AtomicBool,
}

/// Names the user of the request that has these extensions, if it is audited.
pub(super) fn identify(extensions: &Extensions, caller: Caller) {
    if let Some(decision) = extensions.get::<Arc<Decision>>() {
        decision.user.get_or_init(|| caller);
    }
}

/// Notes the name in a request's verified certificate. It stands for the user on a node without users.
pub(super) fn note_certificate(extensions: &Extensions, name: &str) {
    if let Some(decision) = extensions.get::<Arc<Decision>>() {
        decision.certificate.get_or_init(|| cut(name));
    }
}

/// Notes that the request with these extensions is not served. No limit per caller holds such
/// requests back, so their lines are bounded.
pub(super) fn note_refusal(extensions: &Extensions) {
    if let Some(decision) = extensions.get::<Arc<Decision>>() {
        decision.is_refused.store(true, Relaxed);
    }
}

fn cut(text: &str) -> String {
    text.chars().take(LONGEST_TEXT).collect()
}

/// Serves one connection, and logs its admin calls.
#[derive(Clone, Debug)]
pub(super) struct Audited<S> {
    inner: S,
    caller: SocketAddr,
    log: Arc<AuditLog>,
}

impl<S> Audited<S> {
    pub(super) fn new(inner: S, caller: SocketAddr, log: Arc<AuditLog>) -> Self {
        Audited { inner, caller, log }
    }
}

impl<S, B> Service<Request<B>> for Audited<S>
where
    S: Service<Request<B>, Response = Response>,
    S::Future: Send + 'static,
{
    type Response = Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let Some(call) = audited_call(&request, self.log.has_users) else {
            return Either::Left(self.inner.call(request));
        };
        let line = Line {
            log: Arc::clone(&self.log),
            decision: Arc::default(),
            caller: self.caller,
            call,
            request_id: request.headers().get(REQUEST_ID).and_then(|id| id.to_str().ok()).map(cut),
            is_grpc: request.uri().path().starts_with(GRPC_PREFIX),
            detail: Arc::default(),
            status: Some("cancelled".to_owned()),
            started: Instant::now(),
        };
        request.extensions_mut().insert(Arc::clone(&line.decision));
        let answer = DETAIL.scope(Arc::clone(&line.detail), self.inner.call(request));
        Either::Right(Box::pin(async move { answer.await.map(|response| line.follow(response)) }))
    }
}

/// The name of the call, if it is an admin call that gets a line.
fn audited_call<B>(request: &Request<B>, with_reads: bool) -> Option<String> {
    let (method, uri) = (request.method(), request.uri());
    let path = uri.path();
    if let Some(name) = path.strip_prefix(GRPC_PREFIX) {
        return (with_reads || !GRPC_READS.contains(&name)).then(|| cut(&path[1..]));
    }
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    if !path.starts_with("/admin/") || (is_read && !with_reads) {
        return None;
    }
    let target = uri.path_and_query().map_or(path, |target| target.as_str());
    Some(cut(&format!("{method} {target}")))
}

/// A line that is written when this is dropped.
struct Line {
    log: Arc<AuditLog>,
    decision: Arc<Decision>,
    caller: SocketAddr,
    call: String,
    request_id: Option<String>,
    is_grpc: bool,
    detail: Arc<Mutex<Detail>>,
    /// None if the call is part of a sum, and gets no line of its own.
    status: Option<String>,
    started: Instant,
}

impl Line {
    /// Notes the outcome of the call. The line of a stream stays with its body.
    fn follow(mut self, response: Response) -> Response {
        // A call that fails at once has its status in the headers, and no body.
        if self.note_code(response.headers()) {
            return response;
        }
        if !self.is_grpc || !response.status().is_success() {
            self.status = Some(response.status().as_u16().to_string());
            return response;
        }
        if self.call != GRPC_STREAM {
            self.status = (!self.joins_sum()).then(|| format!("{:?}", Code::Ok));
            return response;
        }
        self.write("started");
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                if let Some(trailers) = frame.trailers_ref() {
                    self.note_code(trailers);
                }
                frame
            }))
        })
    }

    /// Returns whether there is a gRPC status in these headers.
    fn note_code(&mut self, headers: &HeaderMap) -> bool {
        let Some(code) = headers.get("grpc-status") else { return false };
        self.status = Some(format!("{:?}", Code::from_bytes(code.as_bytes())));
        true
    }

    /// Adds a block that was written to a sum, if one is open for it.
    fn joins_sum(&self) -> bool {
        let Some((backup, bytes)) = self.detail.lock().block else { return false };
        let series = Series { user: self.user().map(str::to_owned), caller: self.caller, backup };
        self.log.add_block(series, bytes, self.started.elapsed().as_millis() as u64)
    }

    fn user(&self) -> Option<&str> {
        match self.log.has_users {
            true => self.decision.user.get().map(|user| user.name()),
            false => self.decision.certificate.get().map(String::as_str),
        }
    }

    fn write(&self, status: &str) {
        let detail = self.detail.lock();
        let record = Record {
            user: self.user(),
            caller: self.caller,
            call: &self.call,
            request_id: self.request_id.as_deref(),
            detail: &detail.text,
            status,
            duration_ms: self.started.elapsed().as_millis() as u64,
        };
        self.log.write(&record, self.decision.is_refused.load(Relaxed));
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if let Some(status) = &self.status {
            self.write(status);
        }
    }
}
