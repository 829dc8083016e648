//! Takes the usual call for one key straight to its handler.
//!
//! axum's routing and tonic's streaming machinery cost more than a get does. A call whose message is short
//! and arrives in one piece needs neither. Every other request goes to the router as it came,
//! so malformed calls are refused in one place.
//!
//! Invariants:
//! - this layer is behind the gate and the intake. The intake hands over the piece that completes a call's
//!   message only if the body ends with it;
//! - the handlers are the ones that tonic calls.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::{Router, body::Body, response::Response, routing::future::RouteFuture};
use bytes::Bytes;
use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::{BoxFuture, Either},
    stream,
};
use http::{Method, Request};
use prost::Message;
use raft_kv_proto::{decode_message, v1::kv_server::Kv};
use raft_kv_service::{Answers, KvFront};
use tonic::Status;
use tower::Service;

use super::{framing, kv::KvApi, typed};
use crate::{
    api::{Parts, etcd::EtcdApi, http::UsualCalls},
    ingress::{Handlers, PREFIX_BYTES, etcd_path, is_plugin_service, message_length},
};

/// The longest message that takes the shortcut: HTTP/2's default size of a frame.
const LONGEST_MESSAGE: usize = 16 << 10;

type Answering = BoxFuture<'static, Result<Response, Infallible>>;
/// A method of the service that takes `U` and answers `T`.
type Handler<U, T> =
    for<'a> fn(&'a KvApi, tonic::Request<U>) -> BoxFuture<'a, Result<tonic::Response<T>, Status>>;

/// See the module.
#[derive(Clone)]
pub(crate) struct Shortcut {
    router: Router,
    /// None if all requests go to the router.
    api: Option<Arc<KvApi>>,
    /// Takes all calls of etcd's API, which the router does not know.
    etcd: Option<EtcdApi>,
    http: Option<Arc<UsualCalls>>,
    /// For the services of plugins, which the router does not know either.
    parts: Option<Arc<Parts>>,
}

impl Shortcut {
    /// `kv` is the store that `router` serves; none until the node serves.
    pub(in crate::api) fn new(router: Router, kv: Option<Arc<KvFront>>, silence: Duration) -> Self {
        let api = kv.map(|kv| Arc::new(KvApi { kv, silence }));
        Shortcut { router, api, etcd: None, http: None, parts: None }
    }

    pub(in crate::api) fn with_etcd(self, etcd: EtcdApi) -> Self {
        Shortcut { etcd: Some(etcd), ..self }
    }

    pub(in crate::api) fn with_plugins(self, parts: Arc<Parts>) -> Self {
        Shortcut { parts: Some(parts), ..self }
    }

    pub(in crate::api) fn with_http(self, http: UsualCalls) -> Self {
        Shortcut { http: Some(Arc::new(http)), ..self }
    }
}

impl Handlers for Shortcut {}

impl Service<Request<Body>> for Shortcut {
    type Response = Response;
    type Error = Infallible;
    type Future = Either<RouteFuture<Infallible>, Answering>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if let Some((etcd, path)) = self.etcd.as_ref().zip(etcd_path(&request)) {
            return Either::Right(etcd.clone().serve(path, request).map(Ok).boxed());
        }
        if let Some(http) = &self.http
            && let Some(endpoint) = http.endpoint_of(&request)
        {
            return Either::Right(http.serve(endpoint, request).map(Ok).boxed());
        }
        if let Some(parts) = self.parts.as_ref().filter(|_| is_plugin_service(request.uri().path()))
        {
            return Either::Right(typed::serve(Arc::clone(parts), request).map(Ok).boxed());
        }
        let router = &mut self.router;
        let Some(api) = self.api.as_ref().filter(|_| request.method() == Method::POST) else {
            return Either::Left(router.call(request));
        };
        Either::Right(match request.uri().path() {
            "/raftkv.v1.Kv/Get" => serve(api, router, request, |api, call| api.get(call)),
            "/raftkv.v1.Kv/Put" => serve(api, router, request, |api, call| api.put(call)),
            "/raftkv.v1.Kv/Delete" => serve(api, router, request, |api, call| api.delete(call)),
            "/raftkv.v1.Kv/Increment" => {
                serve(api, router, request, |api, call| api.increment(call))
            }
            _ => return Either::Left(router.call(request)),
        })
    }
}

/// Answers a call with `handler`, or leaves it to `router` if its first piece is not its message.
fn serve<U, T>(
    api: &Arc<KvApi>,
    router: &Router,
    request: Request<Body>,
    handler: Handler<U, T>,
) -> Answering
where
    U: Message + Default + Send + 'static,
    T: Message + Send + 'static,
{
    let (api, mut router) = (Arc::clone(api), router.clone());
    let (head, body) = request.into_parts();
    let mut body = body.into_data_stream();
    Box::pin(async move {
        let first = body.next().await;
        let limit = api.kv.admission().limits().message_bytes().min(LONGEST_MESSAGE);
        let message: Option<U> = match &first {
            Some(Ok(piece)) => message_in(piece, limit),
            _ => None,
        };
        let Some(message) = message else {
            let pieces = stream::iter(first).chain(body).map_err(axum::Error::into_inner);
            return router.call(Request::from_parts(head, Body::from_stream(pieces))).await;
        };
        drop((first, body));
        tracing::trace!(path = head.uri.path(), "a call takes the shortcut");
        let call = tonic::Request::from_http(Request::from_parts(head, message));
        let answered = handler(&api, call).await;
        Ok(match answered {
            Ok(answer) => response_with(answer.into_inner(), api.kv.admission().answers()),
            Err(status) => status.into_http(),
        })
    })
}

/// The message of a piece that is exactly one valid, uncompressed message of at most `limit` bytes.
fn message_in<U: Message + Default + 'static>(piece: &[u8], limit: usize) -> Option<U> {
    let (&prefix, message) = piece.split_first_chunk::<PREFIX_BYTES>()?;
    if prefix[0] != 0 || message_length(prefix) != message.len() || message.len() > limit {
        return None;
    }
    // Copied, because the piece would keep the connection's whole buffer for as long as the call takes.
    decode_message(Bytes::copy_from_slice(message)).ok()
}

/// The response with one message. Its frame takes over the message's room among `answers`.
fn response_with(message: impl Message, answers: &Answers) -> Response {
    let frame = Answers::keep_room_during(|| {
        let (frame, _) = framing::frame([&message]);
        drop(message);
        answers.hold(frame)
    });
    framing::unary_response(frame)
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::{message, v1::GetRequest};

    use super::*;

    #[test]
    fn only_one_whole_uncompressed_message_within_the_limit_takes_the_shortcut() {
        let get = message!(GetRequest { key: "key".into(), consistency: 0 });
        let (piece, _) = framing::frame([&get]);
        let read = message_in::<GetRequest>;
        assert_eq!(read(&piece, get.encoded_len()), Some(get.clone()));
        assert_eq!(read(&piece, get.encoded_len() - 1), None);
        for length in 0..piece.len() {
            assert_eq!(read(&piece[..length], 100), None, "{length}");
        }
        let mut compressed = piece.to_vec();
        compressed[0] = 1;
        for other in [compressed, piece.repeat(2), vec![0, 0, 0, 0, 1, 255]] {
            assert_eq!(read(&other, 100), None, "{other:?}");
        }
    }
}
