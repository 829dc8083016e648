//! The gRPC stubs over a connection, and the metadata that each call carries.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_proto::{
    ClusterId, DIRECT_METADATA, Token,
    keyspace::{DEFAULT_KEYSPACE, KEYSPACE_METADATA, MAKES_ROOM_METADATA},
    v1::{
        RoutingRequest, admin_client::AdminClient, cuts_client::CutsClient,
        history_client::HistoryClient, kv_client::KvClient, objects_client::ObjectsClient,
        recorded_calls_client::RecordedCallsClient, state_machine_client::StateMachineClient,
        transactions_client::TransactionsClient, users_client::UsersClient,
        workflows_client::WorkflowsClient,
    },
};
use tonic::{
    Code, Request, Status,
    body::Body,
    metadata::{AsciiMetadataKey, AsciiMetadataValue, MetadataMap},
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};
use tower::util::MapResponse;

use crate::{channel::Link, keyspace::Selection, proxy};

/// Above the largest message that a server sends or takes: several of the
/// largest values, or a page of a scan, and their overhead.
const MAX_MESSAGE_BYTES: usize = 72 << 20;

/// Added to the deadline that is sent to the node, so that the caller times out first.
const LEEWAY: Duration = Duration::from_millis(100);

/// A connection that adds its [`Heading`] to each request, and turns a proxy's pages into errors.
pub(crate) type Connection = InterceptedService<MapResponse<Channel, Explain>, Heading>;
type Explain = fn(http::Response<Body>) -> http::Response<Body>;

/// The metadata of each request: its cluster, keyspace, user and deadline.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heading {
    pub cluster: ClusterId,
    pub keyspace: Arc<Selection>,
    pub token: Token,
    pub until: Option<Instant>,
    pub makes_room: bool,
    /// The connection to take instead of the node's usual one.
    pub upload: Option<Arc<Link>>,
}

impl Heading {
    /// A connection whose requests carry this.
    pub fn over(self, transport: &Channel) -> Connection {
        let transport = MapResponse::new(transport.clone(), proxy::explain as Explain);
        InterceptedService::new(transport, Self { upload: None, ..self })
    }
}

/// Marks a request whose stream of answers may outlast the request timeout. It carries no deadline.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenEnded;

/// A request that is marked as [`OpenEnded`].
pub(crate) fn open_ended<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(OpenEnded);
    request
}

impl Interceptor for Heading {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(until) = self.until
            && request.extensions().get::<OpenEnded>().is_none()
        {
            request.set_timeout(until.saturating_duration_since(Instant::now()) + LEEWAY);
        }
        if self.makes_room {
            request
                .metadata_mut()
                .insert(MAKES_ROOM_METADATA, AsciiMetadataValue::from_static("1"));
        }
        if !request.metadata().contains_key(KEYSPACE_METADATA) {
            self.keyspace.add_to(request.metadata_mut());
        }
        self.cluster.call(self.token.call(request)?)
    }
}

/// The liveness probe. Any answer passes, even an error, except a stalled node's `Unavailable`.
pub(crate) async fn is_working(connection: Connection) -> bool {
    // For a keyspace that it does not know, a healthy node would wait for meta.
    let mut request = Request::new(RoutingRequest::default());
    request
        .metadata_mut()
        .insert(KEYSPACE_METADATA, AsciiMetadataValue::from_static(DEFAULT_KEYSPACE));
    let answer = machine(connection).routing(request).await;
    !answer.is_err_and(|status| status.code() == Code::Unavailable)
}

/// The key-value service over a connection.
pub(crate) fn kv(channel: Connection) -> KvClient<Connection> {
    KvClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// The state machine service over a connection.
pub(crate) fn machine(channel: Connection) -> StateMachineClient<Connection> {
    StateMachineClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// The objects' service over a connection.
pub(crate) fn objects(channel: Connection) -> ObjectsClient<Connection> {
    ObjectsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// The service for workflow runs over a connection.
pub(crate) fn workflows(channel: Connection) -> WorkflowsClient<Connection> {
    WorkflowsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// The service for transactions over a connection.
pub(crate) fn transactions(channel: Connection) -> TransactionsClient<Connection> {
    TransactionsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// The service for replicated users over a connection.
pub(crate) fn users(channel: Connection) -> UsersClient<Connection> {
    UsersClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// Marks a call as not to be forwarded.
pub(crate) fn set_direct(metadata: &mut MetadataMap) {
    let key = AsciiMetadataKey::from_static(DIRECT_METADATA);
    metadata.insert(key, AsciiMetadataValue::from_static("1"));
}

/// The service for consistent cuts over a connection.
pub(crate) fn cuts(channel: Connection) -> CutsClient<Connection> {
    CutsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// The service for history over a connection.
pub(crate) fn history(channel: Connection) -> HistoryClient<Connection> {
    HistoryClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// The service for recorded calls over a connection.
pub(crate) fn recorded_calls(channel: Connection) -> RecordedCallsClient<Connection> {
    RecordedCallsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// The administrator's service over a connection.
pub(crate) fn admin(channel: Connection) -> AdminClient<Connection> {
    AdminClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_ended_request_carries_no_deadline() {
        let mut heading = Heading { until: Some(Instant::now()), ..Heading::default() };
        assert!(heading.call(Request::new(())).unwrap().metadata().contains_key("grpc-timeout"));
        let mut request = Request::new(());
        request.extensions_mut().insert(OpenEnded);
        assert!(!heading.call(request).unwrap().metadata().contains_key("grpc-timeout"));
    }
}
