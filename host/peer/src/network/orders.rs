//! Orders: small requests from one node to another, sent as gRPC calls outside the Raft link.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::Stream;
use raft_kv_proto::v1::{
    BackupMessage, Hello, JoinRequest, JoinResponse, MetaCopy, Order, OrderRequest, OrderResponse,
    ReadBackupRequest, ScanShardPage, ScanShardRequest, WaitOrder, WatchMetaRequest, order::Kind,
    raft_client::RaftClient,
};
use raft_lite::{NodeId, RequestError};
use tokio::time::timeout;
use tonic::{Code, Status, Streaming, transport::Channel};

use super::{
    Call, Network, Peer, Route, dial,
    peer::{BAD_DISK, Path},
    wire,
};

/// The default timeout of an order.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Fuel ends the trial of a migration, which can take minutes on a busy node. A trial that times out
/// keeps running and is begun again. The connection's keep-alive detects a node that is gone.
const TRIAL_WITHIN: Duration = Duration::from_secs(3600);
/// Unread bytes of one call: about a page of a scan.
const CALL_WINDOW_BYTES: u32 = 1 << 20;
/// Enough for all calls at once, so that unread pages of a scan do not block the other calls.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// Copies of the cluster's own state.
pub type MetaCopies = Pin<Box<dyn Stream<Item = Result<MetaCopy, Status>> + Send>>;
/// Pages of a shard's pairs.
pub type ScannedPages = Pin<Box<dyn Stream<Item = Result<ScanShardPage, Status>> + Send>>;

impl Peer {
    /// A call's answer, unless it takes too long, the node goes down, or its path turns out to be broken.
    pub(super) async fn answer_to<T>(
        &self,
        within: Duration,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            answer = timeout(within, call) => answer.ok(),
            () = self.latest.lost.notified() => None,
        }
    }

    /// Classifies a failed order. A connection that breaks while the link is heard, and is not full, counts against it.
    fn call_failed(&self, status: &Status) -> RequestError {
        let error = failed(&self.config.node_id, status);
        // A status that the node itself has sent has no source.
        let has_broken = std::error::Error::source(status).is_some();
        if has_broken
            && self.is_connected()
            && self.latest.is_fresh()
            && !self.outbox.is_backed_up()
        {
            self.note_break(true);
        }
        error
    }
}

impl Path {
    pub(super) fn client(&self) -> Result<RaftClient<Channel>, RequestError> {
        self.client_on(&self.orders)
    }

    fn scan_client(&self) -> Result<RaftClient<Channel>, RequestError> {
        self.client_on(&self.scans)
    }

    pub(super) fn client_on(
        &self,
        kept: &OnceLock<Channel>,
    ) -> Result<RaftClient<Channel>, RequestError> {
        let channel = match kept.get() {
            Some(channel) => channel,
            None => {
                let endpoint = dial::endpoint(&self.route);
                let bad =
                    |error: tonic::transport::Error| RequestError::Unavailable(error.to_string());
                let endpoint = endpoint
                    .map_err(bad)?
                    .initial_stream_window_size(CALL_WINDOW_BYTES)
                    .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
                let channel = self.route.connector.lazy_channel(endpoint);
                kept.get_or_init(|| channel)
            }
        };
        Ok(dial::client(channel.clone()))
    }
}

impl Network {
    /// Sends an order to another node. An error says whether the outcome is unknown.
    pub async fn call<C: Call>(&self, to: NodeId, order: C) -> Result<C::Reply, RequestError> {
        reply_to::<C>(self.order(to, order.into_order()).await?)
    }

    /// Like [`Network::call`], for a caller that relays orders of any kind.
    pub async fn order(&self, to: NodeId, order: Order) -> Result<OrderResponse, RequestError> {
        let (peer, hello) = self.reach(to)?;
        let node = peer.config.node_id.clone();
        let is_inspection = matches!(
            order.kind,
            Some(Kind::Activity(_) | Kind::History(_) | Kind::PluginLog(_) | Kind::Records(_))
        );
        if peer.is_connected() && !peer.is_up() && !is_inspection {
            return Err(RequestError::Unavailable(format!("node {node}: {BAD_DISK}")));
        }
        let is_trial = matches!(order.kind, Some(Kind::TrySwitch(_)));
        let within = if is_trial { TRIAL_WITHIN } else { ANSWER_WITHIN };
        let waits = matches!(order.kind, Some(Kind::Wait(WaitOrder { after: Some(_), .. })));
        let path = peer.path();
        let place = waits.then(|| path.lanes.take()).transpose()?;
        let mut client = match &place {
            Some(place) => path.client_on(place.channel)?,
            None => path.client()?,
        };
        let request = OrderRequest { hello: Some(hello), order: Some(order) };
        let answer = peer.answer_to(within, client.order(request)).await;
        let late = || RequestError::OutcomeUnknown(format!("no answer from node {node} in time"));
        let answer = answer.ok_or_else(late)?;
        let response = answer.map_err(|status| peer.call_failed(&status))?.into_inner();
        match response.error {
            Some(error) => Err(wire::error_from_wire(error)),
            None => Ok(response),
        }
    }

    /// Subscribes to another node's copy of the meta state.
    pub async fn watch_meta(
        &self,
        from: NodeId,
        version: u64,
        wants_whole: bool,
    ) -> Result<Streaming<MetaCopy>, RequestError> {
        let (peer, hello) = self.reach(from)?;
        let request = WatchMetaRequest { hello: Some(hello), version, wants_whole };
        let answer = timeout(ANSWER_WITHIN, peer.path().client()?.watch_meta(request)).await;
        let late = |_| RequestError::Unavailable("no answer in time".to_owned());
        let copies = answer.map_err(late)?;
        copies.map(tonic::Response::into_inner).map_err(|s| failed(&peer.config.node_id, &s))
    }

    /// Scans slots of a shard that another node has a replica of.
    pub async fn scan_shard(
        &self,
        from: NodeId,
        request: ScanShardRequest,
    ) -> Result<Streaming<ScanShardPage>, RequestError> {
        let (peer, hello) = self.reach(from)?;
        let request = ScanShardRequest { hello: Some(hello), ..request };
        let answer = timeout(ANSWER_WITHIN, peer.path().scan_client()?.scan_shard(request)).await;
        let late = |_| RequestError::Unavailable("no answer in time".to_owned());
        let pages = answer.map_err(late)?;
        pages.map(tonic::Response::into_inner).map_err(|s| failed(&peer.config.node_id, &s))
    }

    /// Reads a shard for a backup at another node.
    pub async fn read_backup(
        &self,
        from: NodeId,
        request: ReadBackupRequest,
    ) -> Result<Streaming<BackupMessage>, RequestError> {
        let (peer, hello) = self.reach(from)?;
        let request = ReadBackupRequest { hello: Some(hello), ..request };
        let answer = timeout(ANSWER_WITHIN, peer.path().scan_client()?.read_backup(request)).await;
        let late = |_| RequestError::Unavailable("no answer in time".to_owned());
        let messages = answer.map_err(late)?;
        messages.map(tonic::Response::into_inner).map_err(|s| failed(&peer.config.node_id, &s))
    }

    /// Checks who sends an order.
    pub fn check_order(&self, hello: Option<Hello>) -> Result<NodeId, Status> {
        let refused = |error: super::hello::Refused| Status::failed_precondition(error.to_string());
        self.check_hello(&hello.unwrap_or_default()).map_err(refused)
    }

    pub(super) fn reach(&self, to: NodeId) -> Result<(Arc<Peer>, Hello), RequestError> {
        let peer = self.peers.read().get(&to).cloned();
        let unknown = || RequestError::Unavailable("it is not a node of the cluster".to_owned());
        let peer = peer.ok_or_else(unknown)?;
        let hello = self.hello(&peer.config.node_id);
        Ok((peer, hello))
    }
}

/// The reply to an order of type `C`. The node may have carried it out even if that is missing.
pub fn reply_to<C: Call>(response: OrderResponse) -> Result<C::Reply, RequestError> {
    C::reply_in(response)
        .ok_or_else(|| RequestError::OutcomeUnknown("its answer is missing".into()))
}

/// Asks a member to add this node to its cluster. A name may resolve to several nodes, including
/// this one, so its addresses are tried in turn until one decides.
pub async fn join_cluster(route: &Route, request: JoinRequest) -> Result<JoinResponse, Status> {
    let routes = route.each_address().await;
    let routes = routes.map_err(|error| Status::unavailable(error.to_string()))?;
    if let [(_, only)] = &routes[..] {
        return join_at(only, request).await;
    }
    let mut undecided = BTreeMap::new();
    for (address, route) in routes {
        match join_at(&route, request.clone()).await {
            Err(status) if !is_refusal(&status) => {
                undecided.insert(address, format!("{address}: {}", dial::describe(&status)));
            }
            decided => return decided,
        }
    }
    Err(Status::unavailable(undecided.into_values().collect::<Vec<_>>().join("; ")))
}

async fn join_at(route: &Route, request: JoinRequest) -> Result<JoinResponse, Status> {
    let unreachable = |error: tonic::transport::Error| Status::from_error(error.into());
    let channel = dial::channel(route).await;
    let mut client = dial::client(channel.map_err(unreachable)?);
    let answer = timeout(ANSWER_WITHIN, client.join(request)).await;
    let late = |_| Status::deadline_exceeded("no answer in time");
    Ok(answer.map_err(late)??.into_inner())
}

fn is_refusal(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::FailedPrecondition | Code::Unimplemented | Code::InvalidArgument | Code::NotFound
    )
}

/// Classifies a failed call. The order certainly had no effect only if the node was never reached
/// or refused it.
pub(super) fn failed(node: &str, status: &Status) -> RequestError {
    // The detail shows that the node refused it: a broken connection can have the same code.
    if status.code() == Code::ResourceExhausted && raft_kv_proto::detail_of(status).is_some() {
        return RequestError::Overloaded;
    }
    let reason = format!("node {node}: {}", dial::describe(status));
    match is_refusal(status) || raft_kv_proto::never_connected(status) {
        true => RequestError::Unavailable(reason),
        false => RequestError::OutcomeUnknown(reason),
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::v1::ChangeOrder;
    use tokio::net::TcpListener;

    use super::{
        super::{Dialer, PeerConfig},
        *,
    };

    #[test]
    fn an_order_whose_reply_is_missing_may_have_had_an_effect() {
        let reply = reply_to::<ChangeOrder>(OrderResponse::default());
        assert!(matches!(reply, Err(RequestError::OutcomeUnknown(_))), "{reply:?}");
    }

    #[test]
    fn words_in_an_error_do_not_prove_that_an_order_had_no_effect() {
        let error = failed("refused", &Status::unavailable("tcp connect error: refused"));
        assert!(matches!(error, RequestError::OutcomeUnknown(_)), "{error:?}");
    }

    #[tokio::test]
    async fn an_order_to_a_closed_port_had_no_effect() {
        // Bound, so that no other test gets the port, but not listening.
        let closed = tokio::net::TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = closed.local_addr().unwrap().to_string();
        let (node_id, dial) = ("node2".to_owned(), Dialer::default().route(None, &address));
        let peer = Peer::new(PeerConfig { node_id, number: NodeId(2), address, dial }, 1 << 20);
        let status =
            peer.path().client().unwrap().order(OrderRequest::default()).await.unwrap_err();
        assert!(matches!(failed("node2", &status), RequestError::Unavailable(_)), "{status:?}");
    }

    #[tokio::test]
    async fn scans_do_not_share_the_connection_of_orders() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (node_id, dial) = ("node2".to_owned(), Dialer::default().route(None, &address));
        let peer = Peer::new(PeerConfig { node_id, number: NodeId(2), address, dial }, 1 << 20);
        let (mut scans, mut orders) =
            (peer.path().scan_client().unwrap(), peer.path().client().unwrap());
        tokio::spawn(async move { scans.scan_shard(ScanShardRequest::default()).await.is_ok() });
        tokio::spawn(async move { orders.order(OrderRequest::default()).await.is_ok() });
        let both = async { (listener.accept().await.unwrap(), listener.accept().await.unwrap()) };
        assert!(timeout(Duration::from_secs(60), both).await.is_ok());
    }
}
