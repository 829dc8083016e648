//! The nodes' network: one [`link`] from each node to each other one. Orders, snapshots
//! and bootstrap use separate gRPC calls.
//!
//! On its own link a node sends its Raft messages, of all groups in batches, and
//! the commands it forwards; the answers to those come back on the same link. The
//! other node's Raft messages come on the link that the other node made.
//!
//! - Each peer's queue is bounded in bytes ([`outbox`]). Raft messages are dropped when it is full
//!   or disconnected, and Raft resends them.
//! - Heartbeats and votes take a second link on the same path, the *express link*, so they never wait behind data.
//! - Each call begins with an exchange of hellos. A peer is refused, with the reason, if it has
//!   another protocol version, cluster, node id or election timeout than expected, or lacks the
//!   cluster's feature level ([`levels`]).
//! - With TLS, both sides also check that the other's certificate names that node ([`route`]).
//! - A broken connection is re-established with back-off, through a third node if need be ([`paths`]).
//! - Nodes tell each other of their disks and links ([`vitals`]).
//! - A node that restarts at another address is followed there ([`moves`]).

mod access;
mod address;
mod birth;
mod calls;
mod coalesce;
mod compare;
mod dial;
mod directory;
mod fetch;
mod folders;
mod forward;
mod hello;
mod inbound;
mod levels;
mod link;
mod long_polls;
mod memory;
mod moves;
mod orders;
mod outbox;
mod paths;
mod peer;
mod relay;
mod route;
mod spans;
mod traffic;
mod vitals;
mod wire;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::AssertUnwindSafe,
    path::PathBuf,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::{Mutex, RwLock};
use raft_kv_common::folders::SnapshotFolders;
use raft_kv_pacing::TokenBucket;
use raft_kv_proto::{FeatureLevel, v1};
use raft_kv_topology::{meta::FolderId, node_number};
use raft_lite::{FetchReply, GroupId, LogProgress, MultiRaft, NodeId, RaftMessage, Transport};
use tokio::{runtime::Handle, sync::watch};

use crate::supervisor::supervise;
use directory::Directory;
use memory::Memory;
use peer::Peer;
use vitals::Latest;

pub use address::{Address, InvalidAddress, host_and_port, is_loopback};
pub use birth::{BirthError, Born, Found, Founding, Introduction, Member, find_cluster};
pub use calls::MemberCall;
pub use coalesce::Coalesced;
pub use dial::describe as describe_status;
pub use fetch::Chunks;
pub use forward::{Forward, Forwarded, Forwarding};
pub use hello::{RefusalLog, check_certificate};
pub use levels::{FolderFormat, Levels, UpgradeConfig};
pub use link::{ByteStream, LINK_PREFACE, refuse_link};
pub use moves::expelled;
pub use orders::{MetaCopies, ScannedPages, join_cluster, reply_to};
pub use peer::BAD_DISK;
pub use raft_kv_formats::{Call, PROTOCOL};
pub use relay::RELAY_PREFACE;
pub use route::{Dialer, Route};
pub use spans::pending_reply;
pub use traffic::Traffic;
pub use vitals::Vitals;
pub use wire::{error_to_wire, outcome_from_wire, outcome_to_wire, recode_response};

/// Above the largest frame: a log entry may be as large as a request.
pub const MAX_FRAME_BYTES: usize = 256 << 20;

/// The Raft threads list the peers several times per election timeout. After this many timeouts
/// without that, they count as stalled and other nodes will have taken the lead.
const STANDSTILL: u32 = 3;

/// This node's identity, peers and network settings.
#[derive(Clone, Debug)]
pub struct NetworkConfig {
    /// This node's id.
    pub node_id: String,
    /// `host:port` that this node advertises.
    pub address: String,
    /// The cluster's id.
    pub cluster_id: String,
    /// How long a replica waits for its leader: leases are safe only if it is the
    /// same on all nodes.
    pub election_timeout: Duration,
    /// Bytes of snapshots that this node sends in a second, to all others together.
    pub snapshot_bytes_per_second: u64,
    /// The capacity of each send queue for a peer.
    pub queue_bytes: usize,
    /// The number of this node's data folder.
    pub folder: FolderId,
    /// The meta state version from which `folder` is recorded.
    pub folder_since: u64,
    /// All other nodes, as far as known.
    pub peers: Vec<PeerConfig>,
    pub data_folder: PathBuf,
    /// How this node reaches others.
    pub dialer: Dialer,
    /// Addresses to try for nodes that may have moved, by node id.
    pub hints: BTreeMap<String, String>,
    /// An address to try if all nodes have moved.
    pub seed: Option<String>,
    /// This node's feature levels.
    pub levels: Arc<Levels>,
}

/// Another node.
#[derive(Clone, Debug)]
pub struct PeerConfig {
    /// Its id.
    pub node_id: String,
    /// The number that raft-lite knows it by.
    pub number: NodeId,
    /// `host:port` that clients reach it at.
    pub address: String,
    /// How this node reaches it.
    pub dial: Route,
}

/// This node's connections to all others.
pub struct Network {
    config: NetworkConfig,
    peers: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    directory: Arc<Directory>,
    refusals: RefusalLog,
    /// Receives inbound messages. Set once the groups run.
    raft: OnceLock<Arc<MultiRaft>>,
    /// When the Raft threads were last seen active.
    at_work: Mutex<Instant>,
    /// Set to end all inbound calls.
    hung_up: watch::Sender<bool>,
    /// The last call of another cluster that counts this node as its member.
    called: watch::Sender<Option<MemberCall>>,
    /// Changes after `peers` has.
    members: watch::Sender<()>,
    memory: Arc<Memory>,
    /// The snapshot folders, and the rate limit for sending from them.
    snapshots: Arc<SnapshotFolders>,
    snapshot_rate: Mutex<TokenBucket>,
    runtime: Handle,
    own: Arc<Latest>,
    /// The groups whose messages pass while this node is down.
    leaving: Mutex<BTreeSet<GroupId>>,
    /// Held while a link that may be lossy is tried.
    trials: Arc<tokio::sync::Mutex<()>>,
    this: Weak<Network>,
}

/// The status of the connection to a peer, for operators.
#[derive(Clone, Debug)]
pub struct PeerStatus {
    /// The node's id.
    pub node_id: String,
    /// `host:port` that clients reach it at.
    pub address: String,
    /// Whether there is a connection to it.
    pub connected: bool,
    /// Whether that connection leads through a third node.
    pub is_relayed: bool,
    /// Whether the connections to it keep breaking or stalling.
    pub is_unsteady: bool,
    /// Raft messages dropped because the queue was full or disconnected.
    pub dropped_messages: u64,
    /// The frames sent to it.
    pub sent: Traffic,
}

impl Network {
    /// The network of a node, not connected to anyone yet. `log` is its Raft log. To be
    /// called within tokio's runtime.
    pub fn new(
        config: NetworkConfig,
        snapshots: Arc<SnapshotFolders>,
        log: Arc<LogProgress>,
    ) -> Arc<Self> {
        let peer = |peer: &PeerConfig| {
            (peer.number, Arc::new(Peer::new(peer.clone(), config.queue_bytes)))
        };
        let peers = RwLock::new(config.peers.iter().map(peer).collect());
        let snapshot_rate = config.snapshot_bytes_per_second;
        let directory = Arc::new(Directory::default());
        directory.record(config.peers.iter().map(|p| (p.node_id.as_str(), p.address.as_str())));
        config.hints.iter().for_each(|(node, address)| directory.hint(node, address));
        Arc::new_cyclic(|this| Network {
            memory: Arc::new(Memory::load(&config, log)),
            config,
            peers,
            directory,
            refusals: RefusalLog::default(),
            raft: OnceLock::new(),
            at_work: Mutex::new(Instant::now()),
            hung_up: watch::Sender::new(false),
            called: watch::Sender::default(),
            members: watch::Sender::new(()),
            snapshots,
            snapshot_rate: Mutex::new(TokenBucket::full(
                snapshot_rate,
                Duration::ZERO,
                Instant::now(),
            )),
            runtime: Handle::current(),
            own: Arc::default(),
            leaving: Mutex::default(),
            trials: Arc::default(),
            this: Weak::clone(this),
        })
    }

    /// Starts connecting to the peers and delivering their messages to `raft`.
    pub fn start(self: &Arc<Self>, raft: Arc<MultiRaft>) {
        if self.raft.set(raft).is_err() {
            return;
        }
        self.peers.read().values().for_each(|peer| self.dial(peer));
    }

    fn dial(&self, peer: &Arc<Peer>) {
        let caller = dial::Caller {
            peer: Arc::clone(peer),
            hello: self.hello_with_address(&peer.config.node_id),
            memory: Arc::clone(&self.memory),
            directory: Arc::clone(&self.directory),
            network: Weak::clone(&self.this),
        };
        let keep = move || caller.clone().keep_connected();
        let dialer = self.runtime.spawn(supervise("dial", keep));
        // Each peer gets only one dialer.
        let _ = peer.dialer.set(dialer.abort_handle());
    }

    /// Persists the peers' log progress across restarts of this node.
    pub fn keep_memory(&self) -> impl Future<Output = ()> + Send + 'static {
        Arc::clone(&self.memory).keep()
    }

    /// Resolves with the evidence if the data folder turns out to be stale.
    pub fn outdated(&self) -> impl Future<Output = String> + Send + 'static {
        let memory = Arc::clone(&self.memory);
        async move { memory.outdated().await }
    }

    /// Records the nodes' data folders at a meta state version, and checks whether this node's was
    /// replaced. `removed` holds the ids of removed nodes.
    pub fn set_folders(
        &self,
        version: u64,
        folders: BTreeMap<String, Option<FolderId>>,
        removed: BTreeSet<String>,
    ) {
        self.memory.set_removed(removed);
        self.memory.set_folders(version, folders);
        let node = &self.config.node_id;
        self.memory.check(node, Some(self.memory.of(node)));
    }

    /// Resolves if another node says that this one was removed from the cluster.
    pub fn removed(&self) -> impl Future<Output = ()> + Send + 'static {
        let memory = Arc::clone(&self.memory);
        async move { memory.removed().await }
    }

    /// Ends the calls of other nodes.
    pub fn hang_up(&self) {
        self.hung_up.send_replace(true);
    }

    /// Closes all connections and fails the pending requests.
    pub fn stop(&self) {
        for peer in self.peers.read().values() {
            peer.hang_up("the node is stopping");
        }
    }

    /// All other nodes.
    pub fn peers(&self) -> Vec<PeerStatus> {
        let status = |peer: &Arc<Peer>| PeerStatus {
            node_id: peer.config.node_id.clone(),
            address: peer.config.address.clone(),
            connected: peer.is_connected(),
            is_relayed: peer.relay().is_some(),
            is_unsteady: peer.is_unsteady(),
            dropped_messages: peer.outbox.dropped() + peer.express.dropped(),
            sent: peer.sent.total(),
        };
        self.peers.read().values().map(status).collect()
    }

    /// Whether this node's Raft threads are stalled, most likely on the disk, and peers could lead.
    pub fn stands_still(&self) -> bool {
        let patience = STANDSTILL * self.config.election_timeout;
        self.at_work.lock().elapsed() > patience && !self.peers.read().is_empty()
    }

    /// A random node among `nodes` that is connected and not down.
    pub fn any_of(&self, nodes: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let peers = self.peers.read();
        let is_up = |node: &NodeId| peers.get(node).is_some_and(|peer| peer.is_up());
        let nodes: Vec<NodeId> = nodes.filter(is_up).collect();
        (!nodes.is_empty()).then(|| nodes[rand::random_range(0..nodes.len())])
    }

    /// The same among all peers.
    pub fn any_peer(&self) -> Option<NodeId> {
        let nodes: Vec<NodeId> = self.peers.read().keys().copied().collect();
        self.any_of(nodes.into_iter())
    }

    /// Id and address of another node.
    pub fn peer(&self, number: NodeId) -> Option<PeerConfig> {
        self.peers.read().get(&number).map(|peer| peer.present_config())
    }

    /// Why a node is out of reach or down, if it is.
    pub fn trouble_with(&self, node: &str) -> Option<String> {
        let peer = self.peers.read().get(&node_number(node)).cloned();
        let Some(peer) = peer else { return Some("not a node of the cluster".to_owned()) };
        match peer.is_connected() {
            true => peer.latest.is_down().then(|| BAD_DISK.to_owned()),
            false => Some(peer.trouble.lock().clone()),
        }
    }

    /// How long a replica waits for its leader, in milliseconds.
    pub fn election_timeout_ms(&self) -> u64 {
        self.config.election_timeout.as_millis() as u64
    }

    /// The number of this node's data folder.
    pub fn folder(&self) -> FolderId {
        self.config.folder
    }

    /// Snapshot bytes received since the node started.
    pub fn received_bytes(&self) -> u64 {
        self.snapshots.received()
    }
}

impl Transport for Network {
    fn carries_state_hashes(&self) -> bool {
        true
    }

    fn send(&self, to: NodeId, mut messages: Vec<RaftMessage>) {
        self.mute(&mut messages);
        // The lock is not held during the write.
        let peer = self.peers.read().get(&to).cloned();
        if let Some(peer) = peer {
            peer.outbox.push_beside(&peer.express, messages);
        }
    }

    fn peers(&self) -> Vec<NodeId> {
        *self.at_work.lock() = Instant::now();
        self.peers.read().keys().copied().collect()
    }

    fn is_connected(&self, node: NodeId) -> bool {
        self.peers.read().get(&node).is_some_and(|peer| peer.is_up())
    }

    fn fetch_snapshot(&self, from: NodeId, group: GroupId, data: Bytes, reply: FetchReply) {
        let Some(peer) = self.peer(from) else {
            // Reply from another thread, because this one receives the reply.
            let failed = Err("it comes from a node that is not of the cluster".to_owned());
            drop(self.runtime.spawn_blocking(move || reply(failed)));
            return;
        };
        let own = node_number(&self.config.node_id);
        let hello = self.hello(&peer.node_id);
        let folders = Arc::clone(&self.snapshots);
        self.runtime.spawn(async move {
            let fetching = fetch::fetch(&peer, (own, hello), &folders, group, data);
            // The replica waits for an answer, whatever happens here.
            let fetched = AssertUnwindSafe(fetching).catch_unwind().await;
            let fetched = fetched.unwrap_or_else(|_| Err("fetching it panicked".to_owned()));
            // The reply may block on a full queue.
            drop(tokio::task::spawn_blocking(move || reply(fetched)).await);
        });
    }
}

impl Network {
    fn hello(&self, to: &str) -> v1::Hello {
        v1::Hello {
            protocol: PROTOCOL,
            cluster_id: self.config.cluster_id.clone(),
            from: self.config.node_id.clone(),
            to: to.to_owned(),
            election_timeout_ms: self.config.election_timeout.as_millis() as u64,
            log: Some(self.memory.own()),
            remembered: Some(self.memory.of(to)),
            since: self.config.folder_since,
            level: self.config.levels.cluster().to_wire(),
            newest_level: FeatureLevel::NEWEST.to_wire(),
            oldest_level: FeatureLevel::OLDEST.to_wire(),
            ..v1::Hello::default()
        }
    }
}
