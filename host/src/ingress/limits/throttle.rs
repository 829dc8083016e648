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
mod connection;
mod metered;
mod table;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::body::{Body, HttpBody};
use http::Request;
use raft_kv_service::{Caller, ServiceError};

use crate::ingress::{
    class::{Class, Kind},
    refusal::Refusal,
    stack::Answering,
};
use account::Place;
use connection::Connection;
use metered::Metered;
use table::Accounts;

pub(crate) use account::Account;
pub(crate) use connection::Watched;
pub(in crate::ingress) use table::EndUsers;
pub use table::TRACKED_CALLERS;

/// A refusal is delayed by this time, and so is the next read of a pipeline. A client that ignores
/// `Retry-After` would otherwise cost the node as much as if it were served.
pub(crate) const REFUSAL_DELAY: Duration = Duration::from_millis(20);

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
    pub(crate) fn watch(&self, address: IpAddr) -> Watched {
        Watched(self.0.clone().map(|accounts| Arc::new(Connection::new(accounts, address))))
    }
}

/// How an admitted request is accounted for.
pub(crate) enum Charge {
    Free,
    Node(Arc<Connection>),
    /// Its place among the caller's streams, and the account if bytes are counted.
    Caller(Place, Option<Arc<Account>>),
}

impl Watched {
    /// Applies the limits. A caller's admitted request has its `Arc<Account>` in its extensions.
    pub(in crate::ingress) fn check(
        &self,
        class: Class,
        head: &mut Request<()>,
    ) -> Result<Charge, Refusal> {
        let Some(connection) = &self.0 else { return Ok(Charge::Free) };
        match class.kind {
            Kind::Probe | Kind::Metrics | Kind::HealthCheck => Ok(Charge::Free),
            Kind::Node => Ok(Charge::Node(Arc::clone(connection))),
            kind => {
                let (account, stream) = admit(connection, kind, head)
                    .map_err(|error| Refusal::from(error).delayed(REFUSAL_DELAY))?;
                head.extensions_mut().insert(Arc::clone(&account));
                // A pipeline charges its operations itself, so that the refused ones cost nothing.
                let counts_bytes = account.limits_bytes() && kind != Kind::Pipeline;
                Ok(Charge::Caller(stream, counts_bytes.then_some(account)))
            }
        }
    }
}

impl Charge {
    /// Meters a request and the answer that `next` gives.
    pub(crate) fn serve(
        self,
        mut request: Request<Body>,
        next: impl FnOnce(Request<Body>) -> Answering,
    ) -> Answering {
        let (stream, charged) = match self {
            Charge::Free => return next(request),
            Charge::Node(connection) => return Box::pin(connection.serve_node(next(request))),
            Charge::Caller(stream, charged) => (Arc::new(stream), charged),
        };
        if !request.body().is_end_stream() {
            request = request.map(|body| {
                Body::new(Metered::request(body, charged.clone(), Arc::clone(&stream)))
            });
        }
        let answer = next(request);
        Box::pin(async move {
            Ok(answer.await?.map(|body| Body::new(Metered::answer(body, charged, stream))))
        })
    }
}

/// The account that a request is charged to, and the request's place among the caller's streams.
fn admit(
    connection: &Connection,
    kind: Kind,
    request: &Request<()>,
) -> Result<(Arc<Account>, Place), ServiceError> {
    let user = request.extensions().get::<Caller>().map(|caller| caller.name());
    let account = connection.account_of(user)?;
    let stream = account.open_stream()?;
    let target_bytes = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    match kind {
        Kind::Pipeline => {}
        Kind::Routing => account.admit_lookup(Instant::now())?,
        _ => account.admit(target_bytes, Instant::now())?,
    }
    Ok((account, stream))
}
