//! An in-process mock node: the services over a map, with fault injection.

#![allow(dead_code, unused_imports, reason = "each test binary uses a part of it")]

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::pending,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::TryStreamExt;
use raft_kv_proto::{
    message, status_with_detail,
    v1::{
        self, admin_server::AdminServer, error_detail::Detail, kv_server::KvServer,
        state_machine_server::StateMachineServer,
    },
};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{oneshot, watch},
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Code, Status, transport::Server};

mod admin;
mod begins;
mod proxy;
mod services;
mod store;
mod watches;

pub use admin::{Course, Operations};
pub use proxy::Proxy;
pub use store::Store;

/// A get or put of this key is never answered.
pub const HANGING_KEY: &str = "hang";

/// While this key is held, the routing table is not given either.
pub const ROUTING_KEY: &str = "routing";

/// While this key is held, batches are carried out and not answered.
pub const BATCH_KEY: &str = "batch";

/// While this key is held, uploads are carried out and not answered.
pub const UPLOAD_KEY: &str = "upload";

/// While this key is held, dry runs are not answered.
pub const DRY_RUN_KEY: &str = "dry run";

/// The number of slots.
pub const SLOTS: u32 = 256;

/// A mock node and its injected faults.
#[derive(Default)]
pub struct Node {
    pub store: Arc<Store>,
    /// The errors to return for the next requests, one each.
    faults: Mutex<VecDeque<Status>>,
    /// The errors to return for the next batch operations, one each; `None` lets one run.
    operation_faults: Mutex<VecDeque<Option<Status>>>,
    requests: AtomicUsize,
    /// The node's routing table. It has no slots unless it is set, so clients ask the node to forward.
    routing: Mutex<v1::RoutingResponse>,
    routings: AtomicUsize,
    routings_at_once: AtomicUsize,
    most_routings_at_once: AtomicUsize,
    /// The address of the leader of all shards; the node itself if there is none.
    leader: Mutex<Option<String>>,
    streams: AtomicUsize,
    direct_requests: AtomicUsize,
    /// The sequence numbers of the writes received, in order.
    onces: Mutex<Vec<v1::Once>>,
    /// Keys whose requests are carried out and not yet answered.
    held: watch::Sender<BTreeSet<Bytes>>,
    /// Changes when the streams are to end.
    stops: watch::Sender<u32>,
    stands_still: AtomicBool,
    /// Whether it ignores the names of keyspaces. Otherwise each number is a keyspace with that id.
    pub ignores_keyspaces: AtomicBool,
    pub watches: watches::Watches,
}

impl Node {
    /// A node of the cluster that shares this store.
    pub fn of(store: &Arc<Store>) -> Arc<Self> {
        Arc::new(Self { store: store.clone(), ..Self::default() })
    }

    /// Makes the node report that it is stalled.
    pub fn stand_still(&self) {
        self.stands_still.store(true, SeqCst);
    }

    /// Fails the next requests with these.
    pub fn fail_next(&self, faults: impl IntoIterator<Item = Status>) {
        self.faults.lock().unwrap().extend(faults);
    }

    /// Fails the next operations of batches with these; `None` lets one run.
    pub fn fail_next_operations(&self, faults: impl IntoIterator<Item = Option<Status>>) {
        self.operation_faults.lock().unwrap().extend(faults);
    }

    /// How many requests have come in.
    pub fn requests(&self) -> usize {
        self.requests.load(SeqCst)
    }

    /// How many of them were not to be forwarded.
    pub fn direct_requests(&self) -> usize {
        self.direct_requests.load(SeqCst)
    }

    /// How many pipelines were opened.
    pub fn streams(&self) -> usize {
        self.streams.load(SeqCst)
    }

    /// How often the routing table was asked for.
    pub fn routings(&self) -> usize {
        self.routings.load(SeqCst)
    }

    /// The peak number of concurrent routing requests.
    pub fn most_routings_at_once(&self) -> usize {
        self.most_routings_at_once.load(SeqCst)
    }

    /// The sequence numbers of the writes received.
    pub fn onces(&self) -> Vec<v1::Once> {
        self.onces.lock().unwrap().clone()
    }

    /// Whether the node has the key.
    pub fn has(&self, key: &str) -> bool {
        self.store.has(key)
    }

    /// Advertises one shard with all slots, whose leader is at `address`.
    pub fn route_all_to(&self, address: &str) {
        let shard = message!(v1::ShardRoute {
            name: "shard_0".into(),
            slots: vec![message!(v1::SlotRange { start: 0, end: SLOTS })],
            leader: "a node".into(),
            address: address.into(),
            session_ahead_ms: 0,
        });
        self.route(vec![shard]);
    }

    /// Advertises these shards.
    pub fn route(&self, shards: Vec<v1::ShardRoute>) {
        let mut routing = self.routing.lock().unwrap();
        *routing = message!(v1::RoutingResponse {
            version: routing.version + 1,
            slots: SLOTS,
            shards,
            unix_ms: CLUSTER_TIME_MS,
        });
    }

    /// Advertises these node addresses. Call it after [`Node::route`].
    pub fn list_nodes(&self, addresses: &[String]) {
        self.routing.lock().unwrap().nodes = addresses.to_vec();
    }

    /// Reports this feature level. Call it after [`Node::route`].
    pub fn set_level(&self, level: u32) {
        self.routing.lock().unwrap().feature_level = level;
    }

    /// From now on the leader is at `address`; at `None` this node leads.
    pub fn follow(&self, address: Option<&str>) {
        *self.leader.lock().unwrap() = address.map(str::to_owned);
    }

    /// Executes requests for the key, but withholds their answers until it is released.
    pub fn hold(&self, key: &str) {
        self.held.send_modify(|held| {
            held.insert(Bytes::copy_from_slice(key.as_bytes()));
        });
    }

    /// Answers the requests for the key.
    pub fn release(&self, key: &str) {
        self.held.send_modify(|held| {
            held.remove(key.as_bytes());
        });
    }

    fn begin(&self) -> Result<(), Status> {
        self.requests.fetch_add(1, SeqCst);
        match self.faults.lock().unwrap().pop_front() {
            Some(fault) => Err(fault),
            None => Ok(()),
        }
    }

    /// [`Node::begin`] for a request that may be for the leader only.
    fn begin_at(&self, direct: bool) -> Result<(), Status> {
        self.begin()?;
        if direct {
            self.direct_requests.fetch_add(1, SeqCst);
            if let Some(leader) = &*self.leader.lock().unwrap() {
                return Err(not_leader(leader));
            }
        }
        Ok(())
    }

    fn note(&self, once: Option<&v1::Once>) {
        self.onces.lock().unwrap().extend(once.copied());
    }

    /// Waits while the key is held.
    async fn until_released(&self, key: &Bytes) {
        let mut held = self.held.subscribe();
        // This cannot fail, because the node owns the sender.
        let _ = held.wait_for(|held| !held.contains(key)).await;
    }
}

/// The clock that the nodes show.
pub const CLUSTER_TIME_MS: u64 = 5_000_000;

/// A plugin's refusal.
pub fn refused(message: String) -> Status {
    status_with_detail(
        Code::FailedPrecondition,
        message.clone(),
        Detail::PluginError(message!(v1::PluginError {
            kind: v1::plugin_error::Kind::Failed.into(),
            code: 1,
            message,
        })),
    )
}

/// A `NotLeader` status that points to `address`.
pub fn not_leader(address: &str) -> Status {
    status_with_detail(
        Code::Unavailable,
        "this node does not lead shard_0",
        Detail::NotLeader(message!(v1::NotLeader {
            shard: "shard_0".into(),
            leader: "node2".into(),
            address: address.into(),
        })),
    )
}

/// Never returns for `HANGING_KEY`.
async fn hang_on(key: &Bytes) {
    if *key == HANGING_KEY {
        pending::<()>().await;
    }
}

/// A running node.
pub struct Running {
    pub node: Arc<Node>,
    pub address: SocketAddr,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Running {
    /// Starts a node on a free port.
    pub async fn start() -> Self {
        Self::start_on(Arc::default(), "127.0.0.1:0".parse().unwrap()).await
    }

    /// Starts a node.
    pub async fn start_on(node: Arc<Node>, address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
        let kv = KvServer::from_arc(node.clone()).max_decoding_message_size(72 << 20);
        let machine = StateMachineServer::new(services::Machine(node.clone()))
            .max_decoding_message_size(72 << 20);
        let server = Server::builder()
            // The least that a real node allows.
            .max_concurrent_streams(128)
            .add_service(kv)
            .add_service(machine)
            .add_service(v1::outbox_server::OutboxServer::from_arc(node.clone()))
            .add_service(v1::slot_locks_server::SlotLocksServer::from_arc(node.clone()))
            .add_service(AdminServer::from_arc(node.clone()));
        // As on a real node: otherwise an answer may wait 40 ms for an acknowledgement.
        let incoming =
            TcpListenerStream::new(listener).inspect_ok(|stream| stream.set_nodelay(true).unwrap());
        let task = tokio::spawn(async move {
            let stopped = async { stopped.await.unwrap_or_default() };
            server.serve_with_incoming_shutdown(incoming, stopped).await.unwrap();
        });
        Self { node, address, stop, task }
    }

    /// Its address as host:port.
    pub fn endpoint(&self) -> String {
        self.address.to_string()
    }

    /// Stops the node, and returns its state.
    pub async fn stop(self) -> Arc<Node> {
        self.stop.send(()).unwrap();
        self.node.stops.send_modify(|stops| *stops += 1);
        self.task.await.unwrap();
        self.node
    }
}

/// Waits until a condition holds.
pub async fn eventually(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !holds() {
        assert!(Instant::now() < deadline, "still not so: {what}");
        sleep(Duration::from_millis(1)).await;
    }
}

/// An address where nothing listens.
pub async fn dead_endpoint() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().to_string()
}

/// An address that drops connection attempts, like a machine that is switched off: a listener
/// whose backlog is full.
pub struct BlackHole {
    listener: TcpListener,
    backlog: Vec<TcpStream>,
}

impl BlackHole {
    /// Opens one on a free port.
    pub async fn open() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(1).unwrap();
        let address = listener.local_addr().unwrap();
        let mut backlog = Vec::new();
        let wait = Duration::from_millis(100);
        while let Ok(Ok(stream)) = timeout(wait, TcpStream::connect(address)).await {
            backlog.push(stream);
        }
        Self { listener, backlog }
    }

    /// Its address as host:port.
    pub fn endpoint(&self) -> String {
        self.listener.local_addr().unwrap().to_string()
    }
}
