//! The nodes of a cluster and the connections to them, which are opened on first use.
//!
//! The cluster's id is learned from the endpoints that were given, and no other address is used
//! before. Each request names it, so that a node of another cluster refuses the request.

mod link;
mod long_calls;
mod traffic;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_proto::{ClusterId, Token};
use raft_kv_tls::{Connector, TlsError};
use tokio::time::timeout_at;
use tonic::transport::Endpoint as Transport;

use link::Dialer;
pub(crate) use link::{ASKED_AFTER, CurrentLink, Link};
use long_calls::LongCalls;
pub(crate) use long_calls::Seat;

use crate::{
    call::OnRetry,
    endpoint::Endpoint,
    error::{Error, Result},
    health::Health,
    keyspace::Selection,
    pipeline::Pipeline,
    rpc::{Connection, Heading},
};

/// Flow-control windows that fit the largest values and many requests in flight.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
/// The length of a connection's request queue. Callers wait when it is full.
const QUEUED_REQUESTS: usize = 4096;
/// A dead peer is detected within the sum of these two.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// On the connection for uploads, a ping waits behind all the bytes in the buffers.
const UPLOAD_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(130);
/// How long an endpoint is still waited for once a later one in the list has connected.
const HEAD_START: Duration = Duration::from_millis(25);
/// The maximum number of discovered nodes, in addition to the given endpoints.
const LEARNED_NODES: usize = 256;

/// A node and the connections to it.
#[derive(Debug)]
pub(crate) struct Node {
    pub endpoint: Endpoint,
    /// For requests that are not to be forwarded.
    pub direct: Pipeline,
    /// For requests that the node forwards to the shard's leader.
    pub forwarding: Pipeline,
    pub long_calls: LongCalls,
    pub health: Arc<Health>,
    pub link: Arc<CurrentLink>,
    /// For requests that take long to send. On `link` they would hold up other calls, and the
    /// probes that tell whether the node is alive.
    uploads: CurrentLink,
}

impl Node {
    fn new(
        endpoint: Endpoint,
        connector: &Connector,
        link: Option<Arc<Link>>,
        health: Health,
    ) -> Result<Arc<Self>> {
        let (transport, health) = (transport(&endpoint)?, Arc::new(health));
        let dialer = Dialer::new(connector, transport.clone());
        let link = Arc::new(CurrentLink::new(dialer, link));
        let for_uploads = transport.clone().keep_alive_timeout(UPLOAD_KEEP_ALIVE_TIMEOUT);
        Ok(Arc::new(Self {
            endpoint,
            direct: Pipeline::new(true, &link, &health),
            forwarding: Pipeline::new(false, &link, &health),
            long_calls: LongCalls::new(connector, transport),
            health,
            link,
            uploads: CurrentLink::new(Dialer::new(connector, for_uploads), None),
        }))
    }

    /// A connection whose calls carry this metadata.
    pub fn channel(&self, mut heading: Heading) -> Connection {
        let link = heading.upload.take().unwrap_or_else(|| self.link.get());
        heading.over(&link.channel)
    }

    /// The connection for an upload, to be held until its end. An upload looks like silence, so an
    /// idle connection is probed before.
    pub async fn begin_upload(&self, heading: &Heading, by: Instant) -> Arc<Link> {
        let link = self.uploads.get();
        let is_idle = Arc::strong_count(&link) == 2;
        if is_idle && link.traffic.is_established() {
            // A silent connection is retired.
            let _ = timeout_at(by.into(), link.is_there(heading)).await;
        }
        self.uploads.get()
    }
}

/// The given and the discovered nodes of a cluster. All keyspaces share them.
#[derive(Debug)]
pub(crate) struct Pool {
    /// The cluster that the nodes have to belong to.
    pub cluster: ClusterId,
    /// Whether discovered addresses are used, in addition to the given endpoints.
    pub is_direct: bool,
    pub on_retry: OnRetry,
    token: Token,
    /// Shared by all nodes, so that a discovered address cannot downgrade TLS to plain text.
    connector: Connector,
    born: Instant,
    given: usize,
    /// The nodes given, at least one, and then those learned.
    nodes: RwLock<Vec<Arc<Node>>>,
    /// Index in `nodes` of the node to ask first.
    preferred: AtomicUsize,
}

impl Pool {
    /// Connects to all `endpoints` at once and prefers the first in order that
    /// answers soon. Fails with [`Error::Connect`] if none does.
    pub async fn connect(
        endpoints: Vec<Endpoint>,
        connector: Connector,
        is_direct: bool,
        token: Token,
    ) -> Result<Self> {
        let transports = endpoints.iter().map(transport).collect::<Result<Vec<_>>>()?;
        let connected = first_to_connect(&connector, transports).await;
        let (preferred, link) = connected.map_err(|(place, error)| {
            if let Some(refusal) = TlsError::handshake_behind(&error) {
                return Error::Tls { message: format!("{}: {refusal}", endpoints[place]) };
            }
            let names: Vec<String> = endpoints.iter().map(Endpoint::to_string).collect();
            Error::Connect { endpoint: names.join(", "), source: Arc::new(error) }
        })?;
        let (born, cluster) = (Instant::now(), ClusterId::default());
        let node = |(place, endpoint): (usize, Endpoint)| {
            let link = (place == preferred).then(|| link.clone());
            Node::new(endpoint, &connector, link, Health::new(born))
        };
        let nodes = endpoints.into_iter().enumerate().map(node).collect::<Result<Vec<_>>>()?;
        nodes[0].health.set_alone(nodes.len() == 1);
        Ok(Self {
            cluster,
            is_direct,
            on_retry: OnRetry::default(),
            token,
            connector,
            born,
            given: nodes.len(),
            nodes: RwLock::new(nodes),
            preferred: AtomicUsize::new(preferred),
        })
    }

    /// The metadata of calls for a keyspace, without a deadline.
    pub fn heading(&self, keyspace: Arc<Selection>) -> Heading {
        let (cluster, token) = (self.cluster.clone(), self.token.clone());
        Heading { cluster, keyspace, token, until: None, makes_room: false, upload: None }
    }

    /// The default target: the preferred node, or the next available one while that is in backoff.
    pub fn preferred(&self, now: Instant) -> Arc<Node> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        let first = self.preferred.load(Ordering::Relaxed) % nodes.len();
        let mut in_order = nodes[first..].iter().chain(&nodes[..first]);
        let admitted = in_order.clone().find(|node| node.health.admits(now));
        let within_reach = || in_order.find(|node| !node.health.is_out_of_reach());
        admitted.or_else(within_reach).unwrap_or(&nodes[first]).clone()
    }

    /// The index of the preferred node in [`Pool::all`].
    pub fn preferred_place(&self) -> usize {
        self.preferred.load(Ordering::Relaxed)
    }

    /// Prefers this node.
    pub fn prefer(&self, node: &Node) {
        if let Some(place) = self.all().iter().position(|known| known.endpoint == node.endpoint) {
            self.preferred.store(place, Ordering::Relaxed);
        }
    }

    /// Prefers the next node, if `failed` is the preferred one.
    pub fn avoid(&self, failed: &Node) {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        let preferred = self.preferred.load(Ordering::Relaxed);
        let is_failed = |place: usize| nodes[place].endpoint == failed.endpoint;
        let mut places = (0..nodes.len()).map(|step| (preferred + step) % nodes.len());
        // Nodes that are out of reach are never asked, so they never fail.
        let first =
            places.find(|place| is_failed(*place) || !nodes[*place].health.is_out_of_reach());
        if let Some(first) = first
            && is_failed(first)
        {
            // If another caller has moved on already, its choice stands.
            let _ = self.preferred.compare_exchange(
                preferred,
                (first + 1) % nodes.len(),
                Ordering::Relaxed,
                Ordering::Relaxed,
            );
        }
    }

    /// [`Pool::avoid`], also if `failed` only stands in for a preferred node that is in backoff.
    pub fn leave(&self, failed: &Node, now: Instant) {
        if self.preferred(now).endpoint == failed.endpoint {
            self.prefer(failed);
        }
        self.avoid(failed);
    }

    /// Records the membership that a node reported. Discovered nodes that have left are dropped.
    /// Given endpoints stay, since they may lead to other nodes by now.
    pub fn learn<'a>(&self, addresses: impl Iterator<Item = &'a str>) {
        // Malformed addresses are skipped.
        let members: Vec<Endpoint> = addresses.filter_map(|address| address.parse().ok()).collect();
        if members.is_empty() || !self.follows_addresses() {
            return;
        }
        let mut nodes = self.nodes.write().unwrap_or_else(PoisonError::into_inner);
        let mut place = 0;
        nodes.retain(|node| {
            place += 1;
            place <= self.given || members.contains(&node.endpoint)
        });
        drop(nodes);
        // The only member may be known under two addresses.
        let is_alone = members.len() == 1 && self.given == 1;
        for member in members {
            let _ = self.node(member);
        }
        self.all().iter().for_each(|node| node.health.set_alone(is_alone));
    }

    /// The nodes at the given endpoints.
    pub fn given(&self) -> Vec<Arc<Node>> {
        self.nodes.read().unwrap_or_else(PoisonError::into_inner)[..self.given].to_vec()
    }

    /// All nodes known.
    pub fn all(&self) -> Vec<Arc<Node>> {
        self.nodes.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The node at a reported `address`; `None` if it is malformed, or if reported addresses are
    /// not followed.
    pub fn at(&self, address: &str) -> Option<Arc<Node>> {
        let endpoint = address.parse().ok().filter(|_| self.follows_addresses())?;
        self.node(endpoint).ok()
    }

    /// Addresses are followed only once the cluster's id is known: they could lead to another cluster.
    fn follows_addresses(&self) -> bool {
        self.is_direct && self.cluster.is_known()
    }

    /// Whether no address leads to the client's cluster any more.
    pub fn is_lost(&self) -> bool {
        self.all().iter().all(|node| node.health.is_foreign())
    }

    /// The node at an endpoint. It is added to the pool if it is new.
    fn node(&self, endpoint: Endpoint) -> Result<Arc<Node>> {
        let known = |nodes: &[Arc<Node>]| {
            nodes.iter().find(|node| node.endpoint == endpoint).map(Arc::clone)
        };
        if let Some(node) = known(&self.nodes.read().unwrap_or_else(PoisonError::into_inner)) {
            return Ok(node);
        }
        let mut nodes = self.nodes.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(node) = known(&nodes) {
            return Ok(node);
        }
        let node = Node::new(endpoint, &self.connector, None, Health::unproven(self.born))?;
        if nodes.len() == self.given + LEARNED_NODES {
            // Evict the oldest discovered node. Callers that hold it can keep using it.
            nodes.remove(self.given);
        }
        nodes.iter().for_each(|known| known.health.set_alone(false));
        nodes.push(node.clone());
        Ok(node)
    }
}

/// The index and connection of the first endpoint in list order that connects. Once one has,
/// earlier ones get another [`HEAD_START`]. Fails with the index and error of the first endpoint
/// whose handshake failed, or else of the first endpoint.
async fn first_to_connect(
    connector: &Connector,
    transports: Vec<Transport>,
) -> Result<(usize, Arc<Link>), (usize, tonic::transport::Error)> {
    let mut pending: BTreeSet<usize> = (0..transports.len()).collect();
    let mut connections = FuturesUnordered::new();
    for (place, transport) in transports.into_iter().enumerate() {
        let dialer = Dialer::new(connector, transport);
        connections.push(async move { (place, dialer.connect().await) });
    }
    let (mut connected, mut errors) = (BTreeMap::new(), BTreeMap::new());
    let mut until: Option<Instant> = None;
    loop {
        let next = match until {
            Some(until) => timeout_at(until.into(), connections.next()).await.ok().flatten(),
            None => connections.next().await,
        };
        let Some((place, connection)) = next else { break };
        pending.remove(&place);
        match connection {
            Ok(channel) => {
                connected.insert(place, channel);
                until = until.or(Some(Instant::now() + HEAD_START));
            }
            Err(error) => {
                errors.insert(place, error);
            }
        }
        if let Some((best, _)) = connected.first_key_value()
            && pending.first().is_none_or(|first| first > best)
        {
            break;
        }
    }
    connected.pop_first().ok_or_else(|| {
        let errors = errors.into_iter();
        let first = errors.min_by_key(|(_, error)| TlsError::handshake_behind(error).is_none());
        first.expect("there is an endpoint")
    })
}

/// The connection settings for an endpoint.
fn transport(endpoint: &Endpoint) -> Result<Transport> {
    let transport = Transport::from_shared(format!("http://{endpoint}")).map_err(|error| {
        let reason = error.to_string();
        let endpoint = endpoint.to_string();
        Error::InvalidEndpoint { endpoint, reason }
    })?;
    Ok(transport
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        // Each late frame of a dropped stream counts as an error, and the limit is for the connection's life.
        .http2_max_local_error_reset_streams(None)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .buffer_size(QUEUED_REQUESTS))
}
