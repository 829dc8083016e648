//! The audit log: one line for each admin call that may change the cluster, over HTTP or gRPC.
//! On a node with users, every admin call gets one.
//!
//! The line is written when the call ends, also if it was refused or its caller left.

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

use axum::response::Response;
use futures::future::{BoxFuture, Either};
use http::{Extensions, Method, Request};
use parking_lot::Mutex;
use tonic::Code;
use tower::Service;

use crate::service::Caller;
pub(super) use log::AuditLog;
use log::Record;

const GRPC_PREFIX: &str = "/raftkv.v1.Admin/";
/// The methods of `Admin` that change nothing. Any other is audited, so a new one is by default.
const GRPC_READS: [&str; 6] =
    ["Status", "LogLevel", "Checksum", "Cluster", "ListPlugins", "Operation"];
/// Callers and proxies name their requests in this header, or gRPC metadata.
const REQUEST_ID: &str = "x-request-id";
/// Text that a caller chose is cut after this many characters.
const LONGEST_TEXT: usize = 256;

tokio::task_local! {
    static DETAIL: Arc<Mutex<String>>;
}

/// Adds to the line of the call that this task serves what its path does not say.
pub(super) fn describe(detail: &str) {
    // Not every call has a line.
    let _ = DETAIL.try_with(|known| *known.lock() = cut(detail));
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
        let mut line = Line {
            log: Arc::clone(&self.log),
            decision: Arc::default(),
            caller: self.caller,
            call,
            request_id: request.headers().get(REQUEST_ID).and_then(|id| id.to_str().ok()).map(cut),
            is_grpc: request.uri().path().starts_with(GRPC_PREFIX),
            detail: Arc::default(),
            status: "cancelled".to_owned(),
            started: Instant::now(),
        };
        request.extensions_mut().insert(Arc::clone(&line.decision));
        let answer = DETAIL.scope(Arc::clone(&line.detail), self.inner.call(request));
        Either::Right(Box::pin(async move {
            let answer = answer.await;
            if let Ok(response) = &answer {
                line.note(response);
            }
            answer
        }))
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
    detail: Arc<Mutex<String>>,
    status: String,
    started: Instant,
}

impl Line {
    fn note(&mut self, response: &Response) {
        self.status = match response.headers().get("grpc-status") {
            Some(code) => format!("{:?}", Code::from_bytes(code.as_bytes())),
            // A call that fails has its status in the headers, and no body.
            None if self.is_grpc && response.status().is_success() => format!("{:?}", Code::Ok),
            None => response.status().as_u16().to_string(),
        };
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let detail = std::mem::take(&mut *self.detail.lock());
        let user = match self.log.has_users {
            true => self.decision.user.get().map(|user| user.name()),
            false => self.decision.certificate.get().map(String::as_str),
        };
        let record = Record {
            user,
            caller: self.caller,
            call: &self.call,
            request_id: self.request_id.as_deref(),
            detail: &detail,
            status: &self.status,
            duration_ms: self.started.elapsed().as_millis() as u64,
        };
        self.log.write(&record, self.decision.is_refused.load(Relaxed));
    }
}
