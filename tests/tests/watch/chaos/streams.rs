//! One connection of a watch, over any transport. An error that a fault does not explain is a panic.

use std::{error::Error as _, net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use http_body_util::{BodyExt, Empty};
use hyper::{Request, client::conn::http1};
use hyper_util::rt::TokioIo;
use raft_kv_client::{Error, EventKind, RaftKVClient, WatchOptions};
use raft_kv_proto::{
    message,
    v1::{WatchRequest, WatchTopicRequest},
};
use raft_kv_tests::{grpc, http::encoded};
use serde_json::Value;
use tokio::net::TcpStream;
use tonic::{Code, Status, transport::Endpoint};

use super::Event;

/// Short, so that many watches resume from a progress mark.
const PROGRESS_MS: u32 = 300;

#[derive(Clone, Copy, Debug)]
pub enum Transport {
    Library,
    Grpc,
    Sse,
}

/// A watcher's keys or topics, transport and options.
#[derive(Clone, Debug)]
pub struct Subject {
    pub transport: Transport,
    pub name: String,
    pub is_prefix: bool,
    /// Whether it gets the plugin's raw events, whose topics are the keys.
    pub is_topic: bool,
    pub omits_values: bool,
}

pub enum End {
    Compacted,
    Interrupted,
}

/// Events and the token after them.
type Response = Result<(Vec<Event>, String), End>;
type Opened = Result<BoxStream<'static, Response>, End>;

impl Subject {
    pub fn covers(&self, key: &str) -> bool {
        if self.is_prefix { key.starts_with(&self.name) } else { key == self.name }
    }

    /// Watches at the first node. Only the client library goes on to the others.
    pub async fn open(&self, nodes: &[SocketAddr], token: &str) -> Opened {
        match self.transport {
            Transport::Library => self.library(nodes, token).await,
            Transport::Grpc => self.grpc(nodes[0], token.to_owned()).await,
            Transport::Sse => self.sse(nodes[0], token).await,
        }
    }

    async fn library(&self, nodes: &[SocketAddr], token: &str) -> Opened {
        let endpoints: Vec<_> = nodes.iter().map(ToString::to_string).collect();
        let builder = RaftKVClient::builder().endpoints(endpoints);
        let client = builder.request_timeout(Duration::MAX).connect().await?;
        let options = match (self.is_topic, self.is_prefix) {
            (false, false) => WatchOptions::key(&self.name),
            (false, true) => WatchOptions::prefix(&self.name),
            (true, false) => WatchOptions::topic(&self.name).routing_key(&self.name),
            (true, true) => WatchOptions::topic_prefix(&self.name),
        };
        let options = if self.omits_values { options.keys_only() } else { options };
        let options = options.resume(token).progress(Duration::from_millis(PROGRESS_MS.into()));
        let watch = client.watch_with(options).await?;
        let first = Ok((Vec::new(), watch.token().to_owned()));
        let later = stream::try_unfold(watch, |mut watch| async {
            let events = watch.next_or_progress().await?.into_iter();
            let events = events.map(|one| event(one.kind, &one.key, &one.value, one.version.0));
            Ok(Some(((events.collect(), watch.token().to_owned()), watch)))
        });
        Ok(stream::iter([first]).chain(later).boxed())
    }

    async fn grpc(&self, node: SocketAddr, token: String) -> Opened {
        let endpoint = Endpoint::from_shared(format!("http://{node}")).unwrap();
        let channel = endpoint.connect().await.map_err(interrupted)?;
        let (name, prefix, progress_ms) =
            (Bytes::from(self.name.clone()), self.is_prefix, PROGRESS_MS);
        if self.is_topic {
            let key = if prefix { Bytes::new() } else { name.clone() };
            let request = message!(WatchTopicRequest {
                topic: name,
                prefix,
                token,
                key,
                progress_ms,
                topics_only: false,
            });
            let responses = grpc::state_machine(channel).watch(request).await?.into_inner();
            let responses = responses.map_ok(|response| {
                let events = response.events.iter();
                let events =
                    events.map(|one| event(EventKind::Topic, &one.topic, &one.data, one.version));
                (events.collect(), response.token)
            });
            return Ok(responses.err_into().boxed());
        }
        let keys_only = self.omits_values;
        let request = message!(WatchRequest {
            key: name,
            prefix,
            token,
            keys_only,
            progress_ms,
            kinds: Vec::new()
        });
        let responses = grpc::kv(channel).watch(request).await?.into_inner().map_ok(|response| {
            let events = response.events.iter();
            let events = events.map(|one| event(kind(one.kind), &one.key, &one.value, one.version));
            (events.collect(), response.token)
        });
        Ok(responses.err_into().boxed())
    }

    async fn sse(&self, node: SocketAddr, token: &str) -> Opened {
        let name = encoded(self.name.as_bytes());
        let query = match (self.is_topic, self.is_prefix) {
            (false, false) => format!("key={name}&keys_only={}", self.omits_values),
            (false, true) => format!("prefix={name}&keys_only={}", self.omits_values),
            (true, false) => format!("topic={name}&routing_key={name}"),
            (true, true) => format!("topic_prefix={name}"),
        };
        let mut request = Request::get(format!("/watch?{query}&progress={PROGRESS_MS}ms"));
        if !token.is_empty() {
            request = request.header("last-event-id", token);
        }
        let request = request.header("host", "localhost").body(Empty::<Bytes>::new()).unwrap();
        let socket = TokioIo::new(TcpStream::connect(node).await.map_err(interrupted)?);
        let (mut sender, connection) = http1::handshake(socket).await.map_err(interrupted)?;
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await.map_err(interrupted)?.into_parts();
        if !head.status.is_success() {
            let body = body.collect().await.map_err(interrupted)?.to_bytes();
            return Err(end_of_json(&serde_json::from_slice(&body).unwrap()));
        }
        let mut unread = String::new();
        let responses = body.into_data_stream().map_err(interrupted).map_ok(move |chunk| {
            unread.push_str(&text(&chunk));
            let complete = unread.drain(..unread.rfind("\n\n").map_or(0, |at| at + 2));
            stream::iter(complete.as_str().split("\n\n").filter_map(message).collect::<Vec<_>>())
        });
        Ok(responses.try_flatten().boxed())
    }
}

/// Reads a server-sent message, if it has data.
fn message(lines: &str) -> Option<Response> {
    let field = |name: &str| lines.lines().find_map(|line| line.strip_prefix(name));
    let data: Value = serde_json::from_str(field("data: ")?).unwrap();
    if field("event: ") == Some("error") {
        return Some(Err(end_of_json(&data)));
    }
    let events = data["events"].as_array().into_iter().flatten().map(|one| {
        let (kind, key, value) = match one["kind"].as_str() {
            Some("put") => (EventKind::Put, "key", "value"),
            Some("delete") => (EventKind::Delete, "key", "value"),
            Some("expire") => (EventKind::Expire, "key", "value"),
            _ => (EventKind::Topic, "topic", "data"),
        };
        let bytes = |name: &str| one[name].as_str().unwrap_or_default().as_bytes();
        event(kind, bytes(key), bytes(value), one["version"].as_str().unwrap().parse().unwrap())
    });
    Some(Ok((events.collect(), field("id: ").unwrap().to_owned())))
}

fn event(of_kind: EventKind, key: &[u8], data: &[u8], version: u64) -> Event {
    let (kind, value) = match of_kind {
        EventKind::Topic => (kind(data[0].into()), &data[1..]),
        _ => (of_kind, data),
    };
    Event { kind, key: text(key), value: text(value), version }
}

/// gRPC and the plugin number the kinds alike.
fn kind(number: i32) -> EventKind {
    [EventKind::Put, EventKind::Delete, EventKind::Expire][number as usize - 1]
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn interrupted<E>(_: E) -> End {
    End::Interrupted
}

fn end_of_json(body: &Value) -> End {
    match body["error"]["code"].as_str() {
        Some("compacted") => End::Compacted,
        Some("shard_unavailable" | "not_leader" | "stale_routing" | "not_ready") => {
            End::Interrupted
        }
        _ => panic!("a watch ended with {body}"),
    }
}

impl From<Status> for End {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::OutOfRange => Self::Compacted,
            Code::Unavailable => Self::Interrupted,
            // Only the status of a broken connection has a source.
            _ if status.source().is_some() => Self::Interrupted,
            _ => panic!("a watch ended with {status:?}"),
        }
    }
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        assert!(matches!(error, Error::Compacted { .. }), "the client gave a watch up: {error:?}");
        Self::Compacted
    }
}
