//! The audit log: one line for each admin call that may change the cluster, over HTTP or gRPC.
//! The start of a recording or a trial gets one too. On a node with users, every admin call gets one.
//!
//! The line is written when the call ends, also if it was refused or its caller left. A stream gets
//! another when it begins, because its caller decides how long it lasts. The [`blocks`] of a restore share lines.

mod blocks;
mod log;
mod target;

use std::{net::SocketAddr, sync::Arc, time::Instant};

use axum::{body::Body, response::Response};
use http::{Extensions, HeaderMap, Request};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use raft_kv_service::Caller;
use raft_kv_tls::Identity;
use raft_kv_users::without_tokens;
use tonic::Code;

use super::{
    class::{Audit, Class, Framing},
    keyspace::Selection,
    stack::Answering,
};
use blocks::Series;
use log::Record;
use target::Target;

pub(super) use log::AuditLog;

/// Callers and proxies name their requests in this header, or gRPC metadata.
const REQUEST_ID: &str = "x-request-id";
/// Text that a caller chose is cut after this many characters.
const LONGEST_TEXT: usize = 256;

tokio::task_local! {
    static DETAIL: Arc<Mutex<Detail>>;
}

/// Details that a handler adds to its call's line.
#[derive(Default)]
struct Detail {
    text: String,
    /// The backup and the bytes, if the call writes a block of a restore.
    block: Option<(u64, u64)>,
}

/// Adds details that the path lacks to the audit line of this task's call.
pub(crate) fn describe(detail: &str) {
    // Not every call has a line.
    let _ = DETAIL.try_with(|known| known.lock().text = cut(detail));
}

/// As [`describe`], for a call that writes a block of a restore.
pub(crate) fn describe_block(backup: u64, slot: u32, bytes: usize) {
    let text = format!("backup {backup:016x}, slot {slot}, {bytes} bytes");
    let block = Some((backup, bytes as u64));
    let _ = DETAIL.try_with(|known| *known.lock() = Detail { text, block });
}

/// Also hides a token that a caller has sent in place of a name.
fn cut(text: &str) -> String {
    without_tokens(text).chars().take(LONGEST_TEXT).collect()
}

/// A line that is written when this is dropped.
pub(super) struct Line {
    log: Arc<AuditLog>,
    /// Whether the node checked users when the call arrived.
    has_users: bool,
    user: Option<String>,
    keyspace: Selection,
    is_refused: bool,
    caller: SocketAddr,
    call: String,
    request_id: Option<String>,
    is_grpc: bool,
    audit: Audit,
    detail: Arc<Mutex<Detail>>,
    /// Stands in for the detail of a refused call.
    target: Option<Target>,
    /// None if the call is part of a sum, and gets no line of its own.
    status: Option<String>,
    started: Instant,
}

impl Line {
    /// None unless the request is an admin call that gets a line.
    pub(super) fn begin(
        log: &Arc<AuditLog>,
        has_users: bool,
        class: Class,
        head: &Request<()>,
        caller: SocketAddr,
    ) -> Option<Self> {
        let audit = class.audit.filter(|audit| has_users || *audit != Audit::Read)?;
        let (is_grpc, path) = (class.framing != Framing::Bytes, head.uri().path());
        let target = head.uri().path_and_query().map_or(path, |target| target.as_str());
        Some(Line {
            log: Arc::clone(log),
            has_users,
            user: None,
            keyspace: Selection::default(),
            is_refused: false,
            caller,
            call: if is_grpc {
                cut(&path[1..])
            } else {
                cut(&format!("{} {target}", head.method()))
            },
            request_id: head.headers().get(REQUEST_ID).and_then(|id| id.to_str().ok()).map(cut),
            is_grpc,
            audit,
            detail: Arc::default(),
            target: None,
            status: Some("cancelled".to_owned()),
            started: Instant::now(),
        })
    }

    /// Names the user that the checks have found. On a node without users, a certificate's name stands in.
    pub(super) fn identify(&mut self, extensions: &Extensions, keyspace: &Selection) {
        self.keyspace = keyspace.clone();
        self.user = match extensions.get() {
            Some(Identity::Client(name)) if !self.has_users => Some(cut(name)),
            _ => extensions.get::<Caller>().map(|user| user.name().to_owned()),
        };
    }

    /// Reads the target of a refused call from its body, as that is drained. Nothing is kept for an
    /// unknown caller.
    pub(super) fn watch(&mut self, body: Body) -> Body {
        self.target = self.user.as_ref().and_then(|_| Target::of(&self.call));
        match &self.target {
            Some(target) => target.watch(body),
            None => body,
        }
    }

    /// Writes the line of a call that is not served, or returns it if it waits for the drain. No limit per
    /// caller holds such calls back, so their lines are bounded.
    pub(super) fn refused(mut self, response: &Response) -> Option<Self> {
        self.is_refused = true;
        if !self.note_code(response.headers()) {
            self.status = Some(response.status().as_u16().to_string());
        }
        self.target.is_some().then_some(self)
    }

    /// Lets the handler describe the call, and notes its outcome.
    pub(super) fn around(self, answer: Answering) -> Answering {
        let answer = DETAIL.scope(Arc::clone(&self.detail), answer);
        Box::pin(async move { answer.await.map(|response| self.follow(response)) })
    }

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
        if self.audit != Audit::Stream {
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
        let series = Series { user: self.user.clone(), caller: self.caller, backup };
        self.log.add_block(series, bytes, self.started.elapsed().as_millis() as u64)
    }

    fn write(&self, status: &str) {
        let detail = self.detail.lock();
        if self.audit == Audit::Poll && !self.has_users && detail.text.is_empty() {
            return;
        }
        let target = self.target.as_ref().and_then(Target::describe).map(|text| cut(&text));
        let mut text = target.unwrap_or_else(|| detail.text.clone());
        if !self.keyspace.is_default() {
            text = format!("keyspace {}: {text}", self.keyspace.name());
        }
        let record = Record {
            user: self.user.as_deref(),
            caller: self.caller,
            call: &self.call,
            request_id: self.request_id.as_deref(),
            detail: &text,
            status,
            duration_ms: self.started.elapsed().as_millis() as u64,
        };
        self.log.write(&record, self.is_refused || (self.has_users && self.user.is_none()));
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if let Some(status) = &self.status {
            self.write(status);
        }
    }
}
