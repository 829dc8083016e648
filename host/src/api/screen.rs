//! Refuses requests and links that came on the wrong port, in plain text or without the right certificate.
//!
//! Invariants, where TLS is required:
//! - the protocol between nodes is served only to a caller whose [`Identity`] is a node's;
//! - a caller whose certificate is invalid is served nothing but the health probes.
//!
//! A request that passes has the caller's [`Identity`] in its extensions, if there is one. The next request
//! would be refused alike, so an HTTP/1 connection is closed after a refusal.

use std::{
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::future::{BoxFuture, Either};
use http::{HeaderValue, Request, StatusCode, Version, header};
use raft_kv_tls::{Identity, Presented};
use tonic::Status;
use tower::Service;

use super::{
    NodeTls, TlsMode, audit,
    grpc::HEALTH_WATCH,
    http::{ApiError, is_grpc},
    limits::refuse_with,
    listener::Port,
    places::is_of_node,
    watches::Source,
};

/// Orchestrators ask for these without a certificate.
const PROBES: [&str; 2] = ["/healthz", "/readyz"];

/// How a connection arrived.
pub(super) struct Arrival {
    pub(super) tls: Arc<NodeTls>,
    pub(super) port: Port,
    pub(super) from: IpAddr,
    /// None in plain text.
    pub(super) presented: Option<Presented>,
}

/// Why a client's request is refused.
#[derive(Clone, Copy)]
enum Refusal<'a> {
    PeerPort,
    PlainText,
    Certificate(&'a str),
}

impl Arrival {
    /// The node that the caller's certificate names.
    pub(super) fn node(&self) -> Option<Arc<str>> {
        match &self.presented {
            Some(Presented::Valid(Identity::Node(node))) => Some(Arc::clone(node)),
            _ => None,
        }
    }

    /// Checks a link, or a call of the protocol between nodes.
    pub(super) fn admit_node(&self) -> Result<(), Status> {
        let is_strict = self.tls.mode == TlsMode::Require;
        let reason = match &self.presented {
            _ if self.port == Port::Clients && is_strict => {
                "this port serves only clients: give all nodes the same peers.port-offset"
            }
            Some(Presented::Valid(Identity::Node(_))) => return Ok(()),
            Some(Presented::Invalid(reason)) => reason,
            Some(_) => "the protocol between nodes requires a node's certificate",
            None if self.tls.peers.is_some() && is_strict => {
                "the protocol between nodes requires TLS here: set ca, cert and key under [peers]"
            }
            None => return Ok(()),
        };
        self.tls.note_refusal(self.from, reason);
        Err(Status::failed_precondition(reason))
    }

    fn admit_client(&self, path: &str) -> Result<(), Refusal<'_>> {
        match &self.presented {
            _ if self.port == Port::Peers => Err(Refusal::PeerPort),
            None if self.tls.clients.is_some() && self.tls.mode == TlsMode::Require => {
                Err(Refusal::PlainText)
            }
            None | Some(Presented::Valid(Identity::Client(_))) => Ok(()),
            Some(_) if PROBES.contains(&path) => Ok(()),
            Some(Presented::Invalid(reason)) => Err(Refusal::Certificate(reason)),
            Some(_) if self.tls.requires_certificate => Err(Refusal::Certificate(
                "this node requires a client's certificate: give one with --cert and --key",
            )),
            Some(_) => Ok(()),
        }
    }

    fn refuse(&self, refusal: Refusal<'_>, is_grpc: bool) -> Response {
        let (status, code, message) = match refusal {
            Refusal::PeerPort => (
                StatusCode::NOT_FOUND,
                "unknown_path",
                "this port serves only other nodes: use the port that the node advertises",
            ),
            Refusal::PlainText => (
                StatusCode::BAD_REQUEST,
                "tls_required",
                "this port requires TLS: connect with https://, and give the cluster's CA (--cacert)",
            ),
            Refusal::Certificate(reason) => (StatusCode::UNAUTHORIZED, "unauthenticated", reason),
        };
        self.tls.note_refusal(self.from, message);
        match refusal {
            _ if !is_grpc => ApiError::new(status, code, message).into_response(),
            Refusal::PeerPort => Status::unimplemented(message).into_http(),
            _ => Status::unauthenticated(message).into_http(),
        }
    }
}

/// Serves one connection. See the module.
#[derive(Clone)]
pub(super) struct Screened<S> {
    inner: S,
    source: Source,
    /// None if the node has neither TLS nor a peer port.
    arrival: Option<Arc<Arrival>>,
}

impl<S> Screened<S> {
    pub(super) fn new(inner: S, arrival: Arrival) -> Self {
        let is_needed = arrival.tls.is_on() || arrival.port != Port::Shared;
        let source = Source::of(arrival.from);
        Screened { inner, source, arrival: is_needed.then(|| Arc::new(arrival)) }
    }
}

impl<S, B> Service<Request<B>> for Screened<S>
where
    S: Service<Request<B>, Response = Response>,
    S::Error: Send + 'static,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response;
    type Error = S::Error;
    type Future = Either<BoxFuture<'static, Result<Response, S::Error>>, S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        if request.uri().path() == HEALTH_WATCH {
            request.extensions_mut().insert(self.source);
        }
        let Some(arrival) = &self.arrival else { return Either::Right(self.inner.call(request)) };
        let path = request.uri().path();
        let refusal = match is_of_node(path) {
            true => arrival.admit_node().err().map(Status::into_http),
            false => {
                let refusal = arrival.admit_client(path).err();
                refusal.map(|refusal| arrival.refuse(refusal, is_grpc(request.headers())))
            }
        };
        if let Some(mut refusal) = refusal {
            audit::note_refusal(request.extensions());
            if request.version() < Version::HTTP_2 {
                refusal.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            return Either::Left(Box::pin(refuse_with(request.map(Body::new), refusal)));
        }
        if let Some(Presented::Valid(identity)) = &arrival.presented {
            if let Identity::Client(name) = identity {
                audit::note_certificate(request.extensions(), name);
            }
            request.extensions_mut().insert(identity.clone());
        }
        Either::Right(self.inner.call(request))
    }
}
