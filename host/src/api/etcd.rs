//! etcd's API over gRPC and JSON: frames the messages of the [`EtcdFront`], and delivers those of its streams.

mod answer;
mod delivery;
mod probes;

use std::{
    convert::Infallible,
    future::pending,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    body::Body,
    extract::Request,
    response::{IntoResponse, Response},
};
use bytes::{BufMut, Bytes};
use futures::{FutureExt, Stream, StreamExt, stream};
use http::{HeaderMap, StatusCode, header, request};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use raft_kv_etcd::{Door, MAX_REQUEST_BYTES, Method, Path, Terms, VERSION, error, json};
use raft_kv_peer::{Address, host_and_port};
use raft_kv_proto::keyspace::KEYSPACE_METADATA;
use raft_kv_service::{CallOptions, ServiceError};
use serde_json::json;
use tokio::{task::spawn_blocking, time::sleep};
use tonic::{Status, metadata::MetadataMap};

use super::{
    Parts,
    grpc::{
        framing::{self, Messages},
        options,
    },
    watch::Outlet,
};
use crate::ingress::{
    self, Account, EtcdArrival, KeyspaceInPath, PREFIX_BYTES, Pass, etcd_refusal,
};
use delivery::Delivery;

/// A longer message is converted to JSON on a blocking thread.
const INLINE_BYTES: usize = 256 << 10;
/// The longest message of a stream: a watch with the longest key and end, and room for the rest.
const STREAM_MESSAGE_BYTES: usize = 129 << 10;
/// The longest request of a caller who has not shown credentials.
const LOGIN_BYTES: usize = 4 << 10;
/// Base64 and the fields' names make a message about this many times as long.
const JSON_GROWTH: usize = 2;
const JSON_TYPE: [(header::HeaderName, &str); 1] = [(header::CONTENT_TYPE, "application/json")];

#[derive(Clone)]
pub(super) struct EtcdApi {
    pub(super) parts: Arc<Parts>,
    pub(super) silence: Duration,
}

/// A method and its wire format.
#[derive(Clone, Copy)]
struct Wire {
    method: Method,
    is_json: bool,
}

impl EtcdApi {
    pub(super) async fn serve(self, path: Path, request: Request) -> Response {
        let is_json = !matches!(path, Path::Grpc(_));
        let answered = match (path, path.method()) {
            (Path::Version, _) => {
                let cluster = VERSION.rsplit_once('.').map(|(minor, _)| format!("{minor}.0"));
                Ok(Json(json!({ "etcdserver": VERSION, "etcdcluster": cluster })).into_response())
            }
            (Path::Health | Path::Checks | Path::Metrics, _) => {
                Box::pin(probes::serve(&self.parts, path, request.into_parts().0)).await
            }
            (_, None) => Err(error::unimplemented()),
            (_, Some(_)) if request.method() != http::Method::POST => {
                let refusal =
                    etcd_refusal(Status::unimplemented("this path takes only POST"), true);
                Ok((StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST")], refusal)
                    .into_response())
            }
            (_, Some(method)) if method.is_stream() => {
                Box::pin(self.stream(Wire { method, is_json }, request)).await
            }
            (_, Some(method)) => self.call(Wire { method, is_json }, request).await,
        };
        answered.unwrap_or_else(|status| etcd_refusal(status, is_json))
    }

    async fn call(&self, wire: Wire, request: Request) -> Result<Response, Status> {
        let (mut head, body) = request.into_parts();
        let is_named = head.headers.contains_key(KEYSPACE_METADATA)
            || head.extensions.get::<KeyspaceInPath>().is_some();
        let terms = terms_of(&mut head);
        let limit =
            if wire.method == Method::Authenticate { LOGIN_BYTES } else { MAX_REQUEST_BYTES };
        let first = wire.requests(body, limit).await?.next().await;
        let request = first.ok_or_else(error::no_message)??;
        let arrival = head.extensions.get().copied().unwrap_or_default();
        let (options, has_path) = (terms.options, is_named && wire.is_json);
        let door = Way { parts: &self.parts, arrival, options, has_path };
        drop(head);
        let answer = self.parts.etcd.call(wire.method, request, &terms, &door).await?;
        self.respond(wire, answer).await
    }

    /// A stream is a task, because hyper does not poll the body of a client that does not read.
    async fn stream(&self, wire: Wire, request: Request) -> Result<Response, Status> {
        let (mut head, body) = request.into_parts();
        let terms = terms_of(&mut head);
        let requests = wire.requests(body, STREAM_MESSAGE_BYTES).await?;
        let requests = charged(requests, head.extensions.remove());
        let ((outlet, pieces), pass) = (Outlet::new(), head.extensions.remove::<Pass>());
        let revoked = revocation_of(pass.clone());
        let mut delivery = Delivery::new(self.clone(), wire, terms.options.keyspace, outlet, pass);
        let serving = async move {
            let front = Arc::clone(&delivery.api.parts.etcd);
            tokio::select! {
                biased;
                ended = front.stream(wire.method, requests, &terms, &mut delivery) => ended,
                status = revoked => Err(status),
            }
        };
        let (serving, end) = serving.remote_handle();
        tokio::spawn(serving);
        let end = end.into_stream().filter_map(|end| std::future::ready(end.err().map(Err)));
        let mut pieces = Box::pin(pieces.map(Ok).chain(end));
        if !wire.is_json {
            return Ok(framing::response(pieces));
        }
        // A failure before the first response gets its HTTP status.
        let first = pieces.next().await.transpose()?;
        let rest = pieces.map(|piece| piece.unwrap_or_else(|status| json::stream_error(&status)));
        let lines = stream::iter(first).chain(rest).map(Ok::<_, Infallible>);
        Ok((JSON_TYPE, Body::from_stream(lines)).into_response())
    }
}

/// Etcd's streams have no heartbeats, so an idle one would never notice that it is revoked.
async fn revocation_of(pass: Option<Pass>) -> Status {
    match pass {
        Some(mut pass) => error::status_of(pass.revoked().await),
        None => pending().await,
    }
}

fn terms_of(head: &mut request::Parts) -> Terms {
    let needs_leader = has_leader_metadata(&head.headers);
    let deadline = options(&MetadataMap::from_headers(std::mem::take(&mut head.headers))).deadline;
    let options = CallOptions { deadline, ..ingress::call_of(&head.extensions) };
    Terms { options, credentials: head.extensions.remove().unwrap_or_default(), needs_leader }
}

fn has_leader_metadata(headers: &HeaderMap) -> bool {
    let says_so = |name: &&str| headers.get(*name).is_some_and(|value| value == "true");
    ["hasleader", "grpc-metadata-hasleader"].iter().any(says_so)
}

/// Counts each message after the first as a request of its caller, and slows the stream at the limit.
fn charged(
    requests: impl Stream<Item = Result<Bytes, Status>> + Send,
    account: Option<Arc<Account>>,
) -> impl Stream<Item = Result<Bytes, Status>> + Send {
    requests.enumerate().then(move |(place, request)| {
        let account = account.clone().filter(|_| place > 0);
        async move {
            while let Some(Err(ServiceError::CallerLimit { retry_after_ms, .. })) =
                account.as_ref().map(|account| account.admit(0, Instant::now()))
            {
                sleep(Duration::from_millis(retry_after_ms)).await;
            }
            request
        }
    })
}

impl Wire {
    /// The encoded requests of a body. Those in JSON are read only once the body has ended.
    async fn requests(
        self,
        body: Body,
        limit: usize,
    ) -> Result<impl Stream<Item = Result<Bytes, Status>> + Send + Unpin + use<>, Status> {
        if !self.is_json {
            let mut messages =
                Messages::<()>::new(body, limit).refusing_with(|_| error::too_large());
            return Ok(stream::poll_fn(move |context| messages.poll_bytes(context)).left_stream());
        }
        let collected = Limited::new(body, JSON_GROWTH * limit).collect().await;
        let body = collected.map_err(|failure| match failure.is::<LengthLimitError>() {
            true => error::too_large(),
            false => Status::from_error(failure),
        })?;
        Ok(stream::iter(json::requests(self.method, &body.to_bytes())?).map(Ok).right_stream())
    }

    /// An encoded response as it is sent.
    async fn frame(self, response: Bytes) -> Result<Bytes, Status> {
        let is_long = response.len() > INLINE_BYTES;
        let frame = move || match self.is_json {
            true => json::response(self.method, response),
            false => {
                let mut frame = Vec::with_capacity(PREFIX_BYTES + response.len());
                frame.put_u8(0);
                frame.put_u32(u32::try_from(response.len()).unwrap_or(u32::MAX));
                frame.put_slice(&response);
                frame.into()
            }
        };
        let failed = |error: tokio::task::JoinError| Status::internal(error.to_string());
        if is_long { spawn_blocking(frame).await.map_err(failed) } else { Ok(frame()) }
    }
}

/// How a call has reached its keyspace.
struct Way<'a> {
    parts: &'a Parts,
    arrival: EtcdArrival,
    options: CallOptions,
    /// Whether a URL has to name the keyspace.
    has_path: bool,
}

impl Door for Way<'_> {
    /// Nodes do not know each other's etcd ports, so this assumes the same offset from the main
    /// port.
    fn client_url(&self, address: &str) -> String {
        let scheme = if self.arrival.is_tls { "https" } else { "http" };
        let shifted = self.arrival.port_distance.and_then(|distance| {
            let address: Address = address.parse().ok()?;
            Some(host_and_port(address.host(), address.port().wrapping_add(distance)))
        });
        let table = self.parts.routing.table();
        match (shifted, table.keyspace(self.options.keyspace)) {
            (Some(address), _) => format!("{scheme}://{address}"),
            (None, Ok(space)) if self.has_path => format!("{scheme}://{address}/ks/{}", space.name),
            (None, _) => format!("{scheme}://{address}"),
        }
    }

    fn is_token_of(&self, user: &str, token: &str) -> Option<bool> {
        self.parts.auth.is_token_of(user, token)
    }
}
