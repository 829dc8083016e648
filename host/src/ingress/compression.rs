//! Compression, which no handler sees: gRPC's messages arrive inflated, and long HTTP answers leave in gzip.
//!
//! This file decides on a call's `grpc-encoding` (gRPC's `compression.md`), and bounds the threads.
//! The intake inflates the messages, since they count towards its budget. Responses of gRPC are never
//! compressed, which every client has to accept.

mod answers;
mod bill;
mod inflation;

use std::{
    sync::{Arc, LazyLock},
    thread::available_parallelism,
};

use futures::{FutureExt, TryFutureExt};
use http::{HeaderName, HeaderValue, Request};
use raft_kv_common::bounds::Bound;
use raft_kv_service::MAX_MODULE_BYTES;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::{JoinError, spawn_blocking},
};
use tonic::Status;

use super::{
    Account,
    class::{Class, Framing, Kind, Need},
    refusal::{Reason, Refusal},
    stack::{Answering, Member},
};

pub(super) use answers::Gzip;
pub(super) use bill::Bill;
pub(super) use inflation::{Encoding, Inflation, SHORT_BYTES};

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const ACCEPT_ENCODING: &str = "grpc-accept-encoding";
const ENCODINGS: &str = "identity,deflate,gzip";
/// No handler takes a longer message from a client without credentials.
const STRANGER_BYTES: usize = 16 << 10;

/// One permit for each thread that may compress or inflate. The other half of the cores stays free.
static THREADS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, usize::from).div_ceil(2)));

/// Marks a call whose messages may be compressed.
#[derive(Clone)]
pub(super) struct Compressed {
    pub(super) encoding: Encoding,
    /// The longest message, as it is sent.
    pub(super) most_sent: usize,
    /// The longest message that is inflated. Its handler may have a lower limit.
    pub(super) most_inflated: usize,
    /// The refusal of a longer message names it.
    pub(super) bound: Bound,
    /// It is charged for the bytes that inflating adds.
    pub(super) account: Option<Arc<Account>>,
    /// A pipeline opens whatever its caller's debt, and charges its decoded operations itself.
    pub(super) is_pipeline: bool,
}

/// Replaces a call's `grpc-encoding` with the extension [`Compressed`], or refuses the encoding.
pub(super) fn check(
    class: Class,
    head: &mut Request<()>,
    member: Option<&Member>,
) -> Result<(), Refusal> {
    if class.framing == Framing::Bytes {
        return Ok(());
    }
    let Some(name) = head.headers_mut().remove(&ENCODING) else { return Ok(()) };
    let encoding = match name.as_bytes() {
        b"" | b"identity" => return Ok(()),
        b"gzip" => Encoding::Gzip,
        b"deflate" => Encoding::Deflate,
        _ => {
            let message = format!("the call's grpc-encoding is unknown: use one of {ENCODINGS}");
            let refusal = Refusal::new(Reason::Grpc(Status::unimplemented(message)));
            return Err(refusal.with_header(ACCEPT_ENCODING, ENCODINGS));
        }
    };
    let (most_sent, most_inflated) = match member.filter(|_| class.need != Need::Nothing) {
        Some(member) => {
            // A low `request-bytes` does not limit uploads.
            let most = member.admission.limits().message_bytes().max(2 * MAX_MODULE_BYTES);
            (most, most)
        }
        // Such a message needs neither a thread nor a part of the budget.
        None => (SHORT_BYTES, STRANGER_BYTES),
    };
    let bound = match class.kind {
        Kind::HealthCheck | Kind::HealthWatch => Bound::HealthCalls,
        _ => Bound::RequestBytes,
    };
    let account = head.extensions().get::<Arc<Account>>().cloned();
    let is_pipeline = class.kind == Kind::Pipeline;
    let call = Compressed { encoding, most_sent, most_inflated, bound, account, is_pipeline };
    head.extensions_mut().insert(call);
    Ok(())
}

/// Names the known encodings, as gRPC requires of a server that has received one of them.
pub(super) fn advertise(answer: Answering) -> Answering {
    Box::pin(answer.map_ok(|mut response| {
        response.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static(ENCODINGS));
        response
    }))
}

/// Waits for a thread, and runs `work` on it. The work must be a few milliseconds, since others wait behind it.
async fn run_in_turn<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let working = async move {
        let thread = THREADS.acquire().await.expect("the semaphore is never closed");
        run_aside(thread, work).await
    };
    // A task, because a paused pipeline does not poll its body, and would sit on its turn.
    let (working, result) = working.remote_handle();
    tokio::spawn(working);
    result.await
}

/// Runs `work` beside the threads that serve connections. It keeps the permit even if its caller leaves.
async fn run_aside<T: Send + 'static>(
    thread: SemaphorePermit<'static>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let working = spawn_blocking(move || {
        let _thread = thread;
        work()
    });
    working.await
}
