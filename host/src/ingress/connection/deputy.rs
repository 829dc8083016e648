//! Connections within the process, on which the node calls itself in a caller's name.
//!
//! *Invariant:* their requests pass the whole entrance, with the token, certificate and address of the caller's own
//! request. So each is authenticated, checked and audited as if the caller had sent it. Only the limits per caller do
//! not apply.

use std::{fmt, sync::Arc};

use http::{HeaderValue, Request, header::AUTHORIZATION};
use hyper::body::Incoming;
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use parking_lot::Mutex;
use raft_kv_client::RaftKVClient;
use raft_kv_tls::Pipe;
use tokio::{
    io::{DuplexStream, duplex},
    sync::Semaphore,
};
use tower::service_fn;

use super::{Guest, connection_builder};
use crate::ingress::{
    MAX_BATCH_CALLS,
    limits::{pressure::Share, throttle::Watched},
    stack::{Handlers, Visitor},
};

/// In each direction of a connection.
const BUFFER_BYTES: usize = 256 << 10;

/// Comes with a request whose handler acts for its caller. It outlasts the caller's connection.
#[derive(Clone)]
pub(crate) struct Deputy(Arc<dyn Pipe>);

/// Comes with each request of a [`Deputy`].
#[derive(Clone, Copy)]
pub(crate) struct InProcess;

struct Door<H> {
    visitor: Arc<Visitor>,
    authorization: Option<HeaderValue>,
    handlers: Mutex<H>,
}

impl Deputy {
    pub(in crate::ingress) fn new(
        caller: &Visitor,
        head: &Request<()>,
        handlers: impl Handlers,
    ) -> Self {
        let lasting = Arc::default();
        let share = Share::new(&caller.entrance.pressure, &lasting);
        let visitor = Arc::new(Visitor {
            entrance: Arc::clone(&caller.entrance),
            address: caller.address,
            arrival: caller.arrival.clone(),
            guest: Guest::in_process(),
            throttle: Watched::default(),
            watches: Arc::default(),
            lasting,
            share,
            batched: Arc::new(Semaphore::new(MAX_BATCH_CALLS)),
        });
        let authorization = head.headers().get(AUTHORIZATION).cloned();
        Deputy(Arc::new(Door { visitor, authorization, handlers: Mutex::new(handlers) }))
    }

    /// A client of this node, with the caller's identity.
    pub(crate) async fn connect(self) -> raft_kv_client::Result<RaftKVClient> {
        RaftKVClient::in_process(self.0).await
    }
}

impl<H: Handlers> Pipe for Door<H> {
    fn open(&self) -> DuplexStream {
        let (near, far) = duplex(BUFFER_BYTES);
        let (visitor, authorization) = (Arc::clone(&self.visitor), self.authorization.clone());
        let mut handlers = H::clone(&self.handlers.lock());
        let builder = connection_builder(&visitor.entrance.limits);
        let service = service_fn(move |mut request: Request<Incoming>| {
            if let Some(authorization) = &authorization {
                request.headers_mut().insert(AUTHORIZATION, authorization.clone());
            }
            request.extensions_mut().insert(InProcess);
            visitor.serve(request, &mut handlers)
        });
        let service = TowerToHyperService::new(service);
        // It ends when the client drops its end.
        tokio::spawn(async move {
            if let Err(error) = builder.serve_connection(TokioIo::new(far), service).await {
                tracing::debug!("a connection within the process ended: {error}");
            }
        });
        near
    }
}

/// It does not show the token.
impl<H> fmt::Debug for Door<H> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Door").finish_non_exhaustive()
    }
}
