//! What the node does for its clients, whatever way they come in.
//!
//! A request is validated, routed (key → slot → shard), proposed or read through
//! the shard's Raft group, and answered with one vocabulary of errors. Nothing
//! here knows of gRPC or HTTP.

mod answers;
mod atomic;
mod batch;
mod begin;
mod caller;
mod checksum;
mod cluster;
mod counting;
mod error;
mod follow;
mod fuel_window;
mod idempotency;
mod idle_time;
mod join;
mod kv;
mod large_reads;
mod moves;
mod older_plugin;
mod orders;
mod pacing;
mod plugins;
mod port;
mod propose;
mod read;
mod readiness;
mod routing;
mod scan;
mod scrape;
mod set_time;
mod state_machine;
mod status;
mod survey;

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::RwLock;
use raft_lite::{MultiRaft, NodeId};
use tokio::sync::{Semaphore, watch};

use crate::{
    bounds::Bound,
    machine::{MAX_SCAN_TIME, Machine},
    meta::MetaState,
    metrics::Metrics,
    network::Network,
    storage::PluginId,
    wasm::MAX_LOG_LINES_PER_SECOND,
};

pub use crate::{metrics::OperationKind, storage::SlotRange, wasm::MAX_MODULE_BYTES};
pub use answers::{Answers, Share};
pub use atomic::{AtomicReply, AtomicRequest, Compare, Condition};
pub use batch::{KvKind, Operation, OperationReply};
pub use caller::with_deadline;
pub use checksum::Checksum;
pub use cluster::{
    ClusterView, FailedReplica, NodeView, OperationRequest, OperationView, ShardView,
};
use counting::SlowLog;
pub use error::{FailureKind, ServiceError};
pub use follow::COPY_FILE;
pub use kv::{Expected, Number, PutTerms, Versioned};
use large_reads::LargeReads;
pub use pacing::{Pacer, heavy_cpu_percent};
use plugins::Uploads;
pub use plugins::{Activation, ActiveShard, PluginView, ShardTrial, describe_plugin};
pub use raft_kv_controller::BalancerConfig;
pub use readiness::UnavailableShard;
pub use routing::{LeaderRoute, RoutingTable};
pub use scan::{Pair, ScanRequest, Scanner};
pub use set_time::TimeChange;
pub use state_machine::{Request, RequestKind, ShardRequests};
pub use status::{MemberStatus, NodeStatus, Plugin, ShardStatus, Slots};
pub use survey::{RebuildPreview, ReplicaView};

/// What clients may ask for at most.
#[derive(Clone, Copy, Debug)]
pub struct RequestLimits {
    /// Longest key, in bytes.
    pub key_bytes: usize,
    /// Longest value, in bytes.
    pub value_bytes: usize,
    /// Most operations in one batch.
    pub batch_operations: usize,
    /// Most bytes of keys, values and commands in one request, and of values in its answer.
    pub request_bytes: usize,
    /// Bytes of answers, to all requests together, that may wait to be sent.
    pub answer_bytes: usize,
    /// Most bytes of all requests that the node works on at once.
    pub node_request_bytes: usize,
    /// Modules of plugins that may be uploaded at once.
    pub uploads: usize,
    /// Pairs of a scan in an answer that is given as a whole.
    pub scan_pairs: u64,
    /// Time in scans after which a query may open no further one.
    pub scan_time: Duration,
    /// Reads that may run or wait on threads of their own.
    pub long_reads: usize,
    /// Lines of one module that reach the node's log each second.
    pub plugin_log_lines: u32,
    /// Processor time for heavy requests while light ones are served, in percent of one core.
    pub heavy_cpu_percent: u32,
    /// Longest time to work on one request.
    pub timeout: Duration,
}

impl Default for RequestLimits {
    fn default() -> Self {
        RequestLimits {
            key_bytes: 64 << 10,
            value_bytes: 8 << 20,
            batch_operations: 100_000,
            request_bytes: 64 << 20,
            answer_bytes: 256 << 20,
            node_request_bytes: 256 << 20,
            uploads: 16,
            scan_pairs: 10_000,
            scan_time: MAX_SCAN_TIME,
            long_reads: 256,
            plugin_log_lines: MAX_LOG_LINES_PER_SECOND,
            heavy_cpu_percent: pacing::default_percent(),
            timeout: Duration::from_secs(10),
        }
    }
}

impl RequestLimits {
    /// Longest message that is decoded at all: what exceeds the limits is refused
    /// by name, and only what exceeds this by its size alone.
    pub fn message_bytes(&self) -> usize {
        2 * self.request_bytes
    }

    /// Longest command or query: a key, a value, and what the plugin's format adds.
    pub fn command_bytes(&self) -> usize {
        self.key_bytes + self.value_bytes + 1024
    }
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// It sees every write acknowledged before it was asked.
    #[default]
    Linearizable,
    /// It sees some earlier state of this node's replica.
    Stale,
}

/// How a request is to be dealt with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallOptions {
    /// If another node leads the shard, say so instead of asking it.
    pub direct: bool,
    /// The caller waits no longer than this.
    pub deadline: Option<Instant>,
}

/// How a write is to be dealt with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// As any request.
    pub call: CallOptions,
    /// Told from itself when it is sent again.
    pub once: Option<Once>,
}

/// What makes a write take effect once, however often it is sent. See `Once` in
/// `kv.proto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Once {
    /// The client's session; not 0.
    pub session: u64,
    /// Its number within the session.
    pub sequence: u64,
    /// When it is over, by the cluster's clock; not 0.
    pub not_after_ms: u64,
    /// The client needs no results below this sequence number.
    pub acked_below: u64,
}

/// Who this node is.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// The node's id.
    pub node_id: String,
    /// The number that raft-lite knows it by.
    pub number: NodeId,
    /// The cluster's id.
    pub cluster_id: String,
    /// Where it is reached: `host:port`.
    pub address: String,
}

/// A node's service. See the module.
pub struct Service {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    machine: Arc<Machine>,
    /// Number of slots of the cluster.
    slots: u32,
    table: RwLock<Arc<RoutingTable>>,
    /// The cluster's own state, as far as this node knows.
    copy: watch::Sender<Arc<MetaState>>,
    /// Whether another node has told of it since this one was started.
    was_told: AtomicBool,
    default_plugin: PluginId,
    balancer: BalancerConfig,
    limits: RequestLimits,
    answers: Answers,
    metrics: Arc<Metrics>,
    slow_log: SlowLog,
    info: NodeInfo,
    data_folder: PathBuf,
    started: Instant,
    uploads: Uploads,
    /// Bytes of requests that may be worked on still.
    request_room: Semaphore,
    /// Bounds the reads that have threads of their own.
    long_reads: Arc<Semaphore>,
    large_reads: LargeReads,
    pacer: Arc<Pacer>,
    stopping: watch::Sender<bool>,
    /// Whether the node was removed from the cluster.
    removed: watch::Sender<bool>,
}

/// What a service is made of.
pub struct ServiceParts {
    /// The node's Raft groups.
    pub raft: Arc<MultiRaft>,
    /// The way to the other nodes.
    pub network: Arc<Network>,
    /// What they are applied to.
    pub machine: Arc<Machine>,
    /// Number of slots of the cluster.
    pub slots: u32,
    /// The cluster's own state, as far as this node knows at first.
    pub copy: MetaState,
    /// What the cluster's first shards ran.
    pub default_plugin: PluginId,
    /// When the balancer does what.
    pub balancer: BalancerConfig,
    /// What clients may ask for.
    pub limits: RequestLimits,
    /// Where to count.
    pub metrics: Arc<Metrics>,
    /// Who the node is.
    pub info: NodeInfo,
    /// The folder whose size is reported.
    pub data_folder: PathBuf,
}

impl Service {
    /// The service of a node.
    pub fn new(parts: ServiceParts) -> Self {
        let machine = Arc::clone(&parts.machine);
        let pacer = Pacer::new(parts.limits.heavy_cpu_percent, move || machine.light_batches());
        let service = Service {
            raft: parts.raft,
            network: parts.network,
            machine: parts.machine,
            slots: parts.slots,
            table: RwLock::new(Arc::new(RoutingTable::empty(parts.slots))),
            copy: watch::Sender::new(Arc::new(parts.copy)),
            was_told: AtomicBool::new(false),
            default_plugin: parts.default_plugin,
            balancer: parts.balancer,
            answers: Answers::new(parts.limits.answer_bytes),
            uploads: Uploads::new(parts.limits.uploads),
            request_room: Semaphore::new(
                parts.limits.node_request_bytes.min(Semaphore::MAX_PERMITS),
            ),
            limits: parts.limits,
            metrics: parts.metrics,
            slow_log: SlowLog::new(parts.limits.timeout),
            info: parts.info,
            data_folder: parts.data_folder,
            started: Instant::now(),
            long_reads: Arc::new(Semaphore::new(parts.limits.long_reads)),
            large_reads: LargeReads::new(),
            pacer: Arc::new(pacer),
            stopping: watch::Sender::new(false),
            removed: watch::Sender::new(false),
        };
        service.rebuild_table();
        service
    }

    /// The node takes no more requests on streams that would go on for ever.
    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Resolves when the node is to stop.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.stopping.subscribe();
        async move {
            // Either way there is no more to come.
            let _ = stopping.wait_for(|stopping| *stopping).await;
        }
    }

    /// Resolves when the node was removed from the cluster.
    pub fn removed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut removed = self.removed.subscribe();
        async move {
            if removed.wait_for(|removed| *removed).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// What clients may ask for.
    pub fn limits(&self) -> &RequestLimits {
        &self.limits
    }

    /// The `host:port` that this node publishes.
    pub fn published_address(&self) -> &str {
        &self.info.address
    }

    /// What is held of answers that are not sent yet.
    pub fn answers(&self) -> &Answers {
        &self.answers
    }

    /// The allowance for heavy requests.
    pub fn pacer(&self) -> Arc<Pacer> {
        Arc::clone(&self.pacer)
    }

    /// The cluster's time, in milliseconds since 1970. A node's own wall clock may be
    /// wrong: nothing that is done for a request goes by it.
    pub fn unix_ms(&self) -> u64 {
        self.raft.unix_ms()
    }

    /// The same if a majority of the nodes agrees on it. A node that was just started knows its own clock
    /// only, and must not mislead clients.
    pub fn agreed_unix_ms(&self) -> Option<u64> {
        self.raft.clock_status().has_majority.then(|| self.unix_ms())
    }

    /// Until when a request is worked on that comes now.
    fn deadline(&self, options: CallOptions) -> Instant {
        let latest = Instant::now() + self.limits.timeout;
        options.deadline.map_or(latest, |deadline| deadline.min(latest))
    }

    /// Where operations are counted.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    fn check_key(&self, key: &[u8]) -> Result<(), ServiceError> {
        if key.is_empty() {
            return Err(ServiceError::invalid("key", "at least 1 byte", "the key is empty"));
        }
        check_length("key", key.len(), self.limits.key_bytes, Bound::KeyBytes)
    }

    fn check_value(&self, value: &Bytes) -> Result<(), ServiceError> {
        check_length("value", value.len(), self.limits.value_bytes, Bound::ValueBytes)
    }
}

fn check_length(
    field: &'static str,
    length: usize,
    limit: usize,
    bound: Bound,
) -> Result<(), ServiceError> {
    if length <= limit {
        return Ok(());
    }
    let message = format!("the {field} has {length} bytes, the limit is {limit} bytes");
    Err(ServiceError::invalid(field, &format!("at most {limit} bytes"), &bound.refusal(&message)))
}
