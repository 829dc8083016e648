//! Limits per caller: requests and bytes a second, connections, and streams.
//!
//! A caller is an authenticated user, or else a source address. Each node counts for itself.
//!
//! Invariants:
//! - A refused request has had no effect, and is not charged.
//! - An admitted request is served whatever it costs. The excess is a debt, and later requests are refused
//!   until it is paid. So no request is too large for a limit.
//! - Callers share no lock once their connections have made a request.
//! - Other nodes and health probes are neither charged nor refused.

mod account;
mod bucket;
mod connection;
mod metered;
mod table;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::Request;
use tokio::time::sleep;
use tower::Service;

use super::{
    audit,
    grpc::{HEALTH_CHECK, PIPELINE, status_of},
    http::{ApiError, is_grpc},
    limits::discard_body,
    places::{is_of_node, is_of_operator},
};
use crate::service::{Caller, ServiceError};

pub(super) use account::Account;
use account::Place;
use connection::{Connection, Watched};
use metered::Metered;
use table::Accounts;
pub use table::TRACKED_CALLERS;

/// A refusal is delayed by this time, and so is the next read of a pipeline. A client that ignores
/// `Retry-After` would otherwise cost the node as much as if it were served.
pub(super) const REFUSAL_DELAY: Duration = Duration::from_millis(20);
const ROUTING: &str = "/raftkv.v1.StateMachine/Routing";

/// The limits of one caller on one node. 0 means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// Each operation of a batch or pipeline counts as a request.
    pub requests_per_second: u64,
    /// Bytes of requests and of their answers together.
    pub bytes_per_second: u64,
    /// Open connections.
    pub connections: u64,
    /// Requests in flight, open pipelines and scans among them.
    pub streams: u64,
}

/// The limits of all callers. By default there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallerLimits {
    /// For each address, and each user that has no limits of its own.
    pub default: Quota,
    /// By the user's name.
    pub users: BTreeMap<String, Quota>,
}

/// The accounts of a node's callers; none if no limit is set.
#[derive(Clone, Default)]
pub struct Throttle(Option<Arc<Accounts>>);

impl Throttle {
    /// Every caller starts with a full allowance.
    pub fn new(limits: &CallerLimits) -> Self {
        account::register_counters();
        let is_on = limits.users.values().chain([&limits.default]).any(|q| *q != Quota::default());
        Throttle(is_on.then(|| Arc::new(Accounts::new(limits, TRACKED_CALLERS))))
    }

    /// Begins to watch a connection from an address.
    pub(super) fn watch(&self, address: IpAddr) -> Watched {
        Watched::new(self.0.as_ref().map(|accounts| Connection::new(Arc::clone(accounts), address)))
    }
}

/// Applies the limits to the requests of [`Watched`] connections. An admitted request has its
/// `Arc<Account>` in its extensions.
#[derive(Clone, Debug)]
pub(super) struct Throttled<S>(pub(super) S);

type Answering = BoxFuture<'static, Result<Response, Infallible>>;

impl<S, B> Service<Request<B>> for Throttled<S>
where
    S: Service<Request<Body>, Response = Response, Error = Infallible, Future = Answering>,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response;
    type Error = Infallible;
    type Future = Answering;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Answering {
        let mut request = request.map(Body::new);
        let Some(connection) = request.extensions_mut().remove::<Arc<Connection>>() else {
            return self.0.call(request);
        };
        let path = request.uri().path();
        if is_of_operator(path) || path == HEALTH_CHECK {
            return self.0.call(request);
        }
        if is_of_node(path) {
            return Box::pin(connection.serve_node(self.0.call(request)));
        }
        // A pipeline charges its operations itself, so that the refused ones cost nothing.
        let is_pipeline = path == PIPELINE;
        let (account, stream) = match admit(&connection, &request) {
            Ok(admitted) => admitted,
            Err(error) => {
                audit::note_refusal(request.extensions());
                return Box::pin(refuse(request, error));
            }
        };
        request.extensions_mut().insert(Arc::clone(&account));
        let charged = (account.limits_bytes() && !is_pipeline).then_some(account);
        if let Some(account) = &charged {
            request = request.map(|body| Metered::request(body, Arc::clone(account)));
        }
        let answer = self.0.call(request);
        Box::pin(
            async move { Ok(answer.await?.map(|body| Metered::answer(body, charged, stream))) },
        )
    }
}

/// The account that a request is charged to, and the request's place among the caller's streams.
fn admit(
    connection: &Connection,
    request: &Request<Body>,
) -> Result<(Arc<Account>, Place), ServiceError> {
    let user = request.extensions().get::<Caller>().map(|caller| caller.name());
    let account = connection.account_of(user)?;
    let stream = account.open_stream()?;
    let target_bytes = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    match request.uri().path() {
        PIPELINE => {}
        ROUTING => account.admit_lookup(Instant::now())?,
        _ => account.admit(target_bytes, Instant::now())?,
    }
    Ok((account, stream))
}

async fn refuse(request: Request<Body>, error: ServiceError) -> Result<Response, Infallible> {
    let is_grpc = is_grpc(request.headers());
    discard_body(request).await;
    sleep(REFUSAL_DELAY).await;
    Ok(match is_grpc {
        true => status_of(error).into_http(),
        false => ApiError::from(error).into_response(),
    })
}
