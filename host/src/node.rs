//! Constructs a node's parts and wires them together. No other module does.

mod addresses;
mod alone;
mod aside;
mod assembly;
mod checks;
mod copies;
mod disk;
#[cfg(test)]
mod documented;
mod endpoints;
mod error;
mod format;
mod founding;
mod identity;
mod inventory;
mod joining;
pub mod offline;
mod options;
mod origin;
mod resources;
mod returning;
mod server;
mod tls;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt, future::BoxFuture};
use raft_kv_engine::{Machine, PluginStore, Threads, plugin_id};
use raft_kv_peer::{
    Dialer, Introduction, Levels, Network, NetworkConfig, PeerConfig, supervisor::supervise,
};
use raft_kv_service::{COPY_FILE, LocalNode, NodeInfo, metrics::Metrics};
use raft_kv_storage::{PluginId, ShardRecord, SnapshotFolders, Storage, node_number};
use raft_kv_topology::meta::{FeatureLevel, FolderId, META_GROUP, MetaState, Table};
use raft_lite::{EngineLogStore, EngineOptions, Entropy, GroupId, MultiRaft, Parts, SystemClock};
use tokio::{runtime::Handle, sync::oneshot, task::JoinSet};

use crate::{
    api,
    ingress::{AuthSetup, Listener},
};
use disk::{Disks, Watched};
use founding::{Bootstrap, PluginFile};
use identity::{DataFolder, Identity};

pub use crate::ingress::{Auth, CallerLimits, Quota, ServerLimits, TRACKED_CALLERS, TlsMode};
pub use checks::check as check_config;
pub use disk::{usual_log_bytes, usual_storage};
pub use endpoints::EndpointsFile;
pub use error::NodeError;
pub use identity::IdentityError;
pub use joining::{JoinSecret, Joining};
pub use options::NodeOptions;
pub use raft_kv_engine::Compiler;
pub use raft_kv_peer::{Address, InvalidAddress, UpgradeConfig, host_and_port};
pub use raft_kv_service::{BalancerConfig, RequestLimits, TenantLimits};
pub use raft_kv_storage::StorageOptions;
pub use raft_lite::Config as RaftConfig;
pub use resources::Resources;
pub use tls::TlsSettings;

/// A node's startup configuration. [`NodeOptions`] has further settings.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's id; fixed for a data folder.
    pub node_id: String,
    /// The data folder.
    pub data_dir: PathBuf,
    /// Name or IP address to listen on, without brackets.
    pub host: String,
    /// Port to listen on, for gRPC and HTTP.
    pub port: u16,
    /// The address published to peers and clients. Unless given: this node's entry in
    /// `cluster`, else the listen address.
    pub advertise: Option<Address>,
    /// Certificates, and the port for other nodes.
    pub tls: TlsSettings,
    /// The `host:port` of each initial member by id, including this node. The default is a
    /// single-node cluster.
    pub cluster: Option<BTreeMap<String, String>>,
    /// How this node joins a running cluster, and how others do.
    pub join: Joining,
    /// The data folder was moved by its operator, and is to be used as it is.
    pub folder_moved: bool,
    /// Settings of peer traffic.
    pub peers: PeerSettings,
    /// The shards of a new cluster.
    pub initial: InitialShards,
    /// Further names under which HTTP is served. If there are any, no other name is.
    pub allowed_hosts: Vec<String>,
    /// Further ports on `host`, and the keyspace that each serves to clients of etcd.
    pub etcd_ports: BTreeMap<u16, String>,
    /// The users, and the audit log.
    pub auth: Auth,
    /// The limits of requests, connections and callers.
    pub limits: NodeLimits,
    /// Settings of the database.
    pub storage: StorageOptions,
    /// Free bytes that each disk needs for writes to be accepted. The default depends on its size.
    pub disk_reserve_bytes: Option<u64>,
    /// Settings of the balancer.
    pub balancer: BalancerConfig,
    /// Settings of automatic feature level upgrades.
    pub upgrade: UpgradeConfig,
    /// Where modules of plugins are compiled.
    pub compiler: Compiler,
    /// Settings of the Raft runtime.
    pub raft: RaftConfig,
}

/// A node's limits.
#[derive(Clone, Debug)]
pub struct NodeLimits {
    /// Limits on request sizes and resources.
    pub requests: RequestLimits,
    /// Limits on concurrent connections and requests.
    pub server: ServerLimits,
    /// The limits per caller.
    pub callers: CallerLimits,
    /// Bytes of recent events that are kept for watches.
    pub event_bytes: usize,
}

/// A node's traffic with other nodes.
#[derive(Clone, Debug)]
pub struct PeerSettings {
    /// Where this node reaches others, if not where the cluster's list says.
    pub routes: BTreeMap<String, String>,
    /// Bytes of snapshots that the node sends in a second, to all others together; 0 for no limit.
    pub snapshot_bytes_per_second: u64,
    /// The capacity of each send queue for a peer.
    pub queue_bytes: usize,
}

/// The shards that a cluster is bootstrapped with.
#[derive(Clone, Debug)]
pub struct InitialShards {
    /// Number of shards.
    pub shards: Option<u32>,
    /// Number of slots.
    pub slots: Option<u32>,
    /// State machine of all shards; the key-value store unless given.
    pub plugin: Option<PathBuf>,
}

/// Default number of shards of a new cluster.
pub const DEFAULT_SHARDS: u32 = 4;
/// Default number of slots of a new cluster.
pub const DEFAULT_SLOTS: u32 = 256;

/// The files in the data folder that a node follows if no others are named. They may be absent.
const ENDPOINTS_FILE: &str = "conf.d/endpoints.toml";
const WEB_FILE: &str = "conf.d/web.toml";
/// Their folder, which is the operator's.
const FILES_FOLDER: &str = "conf.d";

/// Default time for which history is kept.
pub const DEFAULT_HISTORY_TIME: Duration = Duration::from_secs(3 * 24 * 3600);

/// Default limit on outgoing snapshot bytes per second.
pub const DEFAULT_SNAPSHOT_RATE: u64 = 64 << 20;

/// How long peer connections stay open after shutdown begins.
const PEERS_STAY: Duration = Duration::from_millis(200);
/// How long a removed node keeps running, so that it can answer the request that removed it.
const REMOVED_STAYS: Duration = Duration::from_secs(1);

/// A running node.
pub struct Node {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    storage: Arc<Storage>,
    parts: Arc<api::Parts>,
    introduction: Introduction,
    disk_watch: JoinSet<()>,
    following: JoinSet<()>,
    listener: Listener,
    address: SocketAddr,
    folder: DataFolder,
    limits: ServerLimits,
    allowed_hosts: Vec<String>,
}

impl Node {
    /// Starts a node from its data folder. A new folder makes a cluster of one
    /// node, or waits for the other nodes of the cluster it is told of.
    pub async fn start(config: NodeConfig) -> Result<Node, NodeError> {
        Self::start_with(config.into()).await
    }

    /// Like [`Node::start`], with all settings.
    pub async fn start_with(options: NodeOptions) -> Result<Node, NodeError> {
        Self::start_boxed(options).await
    }

    /// An async function is compiled in each crate that awaits it. Boxed here, the server is compiled
    /// once, and with this crate's optimisation.
    #[inline(never)]
    fn start_boxed(options: NodeOptions) -> BoxFuture<'static, Result<Node, NodeError>> {
        Box::pin(async move {
            let endpoints = options.read_endpoints()?;
            options.check()?;
            let await_restore = options.await_restore;
            let node = Self::open(options).await?;
            endpoints.follow(&node.parts.router.endpoints).map_err(NodeError::Server)?;
            if await_restore {
                node.parts.routing.await_restore();
            }
            Ok(node)
        })
    }

    async fn open(options: NodeOptions) -> Result<Node, NodeError> {
        let (until, history_time) = (options.bootstrap_until, options.history_time);
        let NodeOptions { mut config, zone, tenant_limits, workflow_cache_bytes, .. } = options;
        let setup = auth_setup(&config, tenant_limits);
        config.auth.open(setup).map_err(NodeError::Config)?;
        let plugin_path = config.initial.plugin.clone();
        let plugin = plugin_path.as_deref().map(PluginFile::read).transpose()?;
        // First of all, so that nothing is touched if the port is taken.
        let (listener, address) = addresses::listen(&mut config).await?;
        let disks = Disks {
            data_dir: config.data_dir.clone(),
            reserve_bytes: config.disk_reserve_bytes,
            compactions: config.storage.compactions(),
        };
        disks.check_start(&config.node_id)?;
        let mut folder = DataFolder::open(&config.data_dir, &config.node_id)?;
        addresses::check_move(&config, &folder)?;
        origin::check(&config, &mut folder, &listener).await?;
        let mut bootstrap =
            Bootstrap { zone: zone.as_deref(), plugin: plugin.as_ref(), until, plugins: None };
        founding::settle(&config, &mut bootstrap, &mut folder, &listener).await?;
        config.auth.keep_issuers().map_err(NodeError::Config)?;
        let identity = folder.identity().cloned().expect("the folder was settled");
        let storage = Arc::new(Storage::open(&config.data_dir.join("state"), config.storage)?);
        let folders = disks.open_snapshots(&storage);
        let folders = Arc::new(folders.map_err(|source| NodeError::Snapshots { source })?);
        let opened = open_machine(&config, &identity, bootstrap, &storage, &folders)?;
        let (machine, default_plugin, copy) = opened;
        machine.residents().set_most_bytes(workflow_cache_bytes);
        let usual = EngineOptions::for_logs_of(config.raft.node_log_bytes);
        let options = EngineOptions { history: identity.history, moved: identity.moved, ..usual };
        let log = EngineLogStore::open(&config.data_dir.join("raft"), options)?;
        let levels = format::levels(config.upgrade, &folder, copy.level)?;
        machine.events().set_modes(copy.event_modes());
        if levels.cluster() >= FeatureLevel::DEFAULTS {
            disk::history::begin(&disks, &storage, copy.history_purges, history_time);
        }
        let (number, dialer) = (FolderId(folder.number()), tls::dialer(&config, &listener));
        let network_config =
            network_config(&config, &identity, &copy, number, Arc::clone(&levels), dialer);
        let network = Network::new(network_config, folders, log.progress());
        let parts = Parts {
            log: Arc::new(log),
            state_machine: Arc::clone(&machine) as _,
            transport: Arc::clone(&network) as _,
            clock: Arc::new(SystemClock),
        };
        // Every entry gets entropy: the leader cannot know which module will apply it.
        let entropy = Entropy::new(|| Some(rand::random::<u128>().to_le_bytes()));
        let raft = RaftConfig { entropy, ..config.raft.clone() };
        let raft = Arc::new(MultiRaft::start(raft, parts, machine.descriptors()?)?);
        raft.set_apply_cores(machine.apply_cores());
        machine.note_started()?;
        folder.note_begun()?;
        // Mark it only now: a failed start has not used the folder, and the next one still needs
        // the file `folder-moved`.
        origin::mark(&config.data_dir).map_err(|source| folder.error(source))?;
        network.start(Arc::clone(&raft));
        let metrics = Arc::new(Metrics::default());
        let watched = Watched {
            disks,
            raft: Arc::clone(&raft),
            storage: Arc::clone(&storage),
            machine: Arc::clone(&machine),
            metrics: Arc::clone(&metrics),
            log_bytes: config.raft.node_log_bytes,
        };
        let mut disk_watch = watched.clone().start();
        let info = node_info(&config, &identity, default_plugin);
        let local = LocalNode { raft, network, machine, levels, metrics, info };
        let sources = inventory::Sources::new(&config, tenant_limits, &listener);
        let more = assembly::MoreSettings { zone, tenant_limits, history_time };
        let parts = Arc::new(assembly::construct(&local, copy, &config, more, sources));
        let meta = Arc::clone(&parts.meta);
        let keep = move || disk::history::run(watched.clone(), Arc::clone(&meta), history_time);
        disk_watch.spawn(supervise("points", keep));
        let mut following = assembly::start_following(&local, &parts, config.limits.event_bytes);
        let LocalNode { raft, network, .. } = local;
        let introduction = founding::introduction(&folder, &identity);
        following.spawn(origin::keep_renewing(config.data_dir.clone()));
        following.spawn(network.keep_memory());
        following.spawn(network.keep_searching());
        Ok(Node {
            raft,
            network,
            storage,
            parts,
            introduction,
            disk_watch,
            following,
            listener,
            address,
            folder,
            limits: config.limits.server,
            allowed_hosts: config.allowed_hosts,
        })
    }

    /// Where the node listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address under which clients and other nodes know it.
    pub fn published_address(&self) -> &str {
        self.parts.routing.published_address()
    }

    /// Serves until `stop` resolves or the node is removed from the cluster. Then drains in-flight
    /// requests and flushes to disk.
    pub async fn serve(self, stop: impl Future<Output = ()>) -> Result<(), NodeError> {
        // `stop` stays outside the box, since it need not be `Send`.
        let (running, stopped) = oneshot::channel();
        let mut serving = self.serve_boxed(stopped);
        tokio::select! {
            served = &mut serving => return served,
            () = stop => drop(running),
        }
        serving.await
    }

    /// Boxed for the same reason as `start_boxed`.
    #[inline(never)]
    fn serve_boxed(self, stop: oneshot::Receiver<()>) -> BoxFuture<'static, Result<(), NodeError>> {
        Box::pin(self.run(stop.map(drop)))
    }

    async fn run(self, stop: impl Future<Output = ()>) -> Result<(), NodeError> {
        let Node { raft, network, storage, parts, introduction, disk_watch, listener, .. } = self;
        let (mut following, mut folder) = (self.following, self.folder);
        let _background_work = StopsBackgroundWork(Arc::clone(&storage));
        let failed = disk::database_failure(&storage, folder.path().to_owned());
        let (peers, streams) = (Arc::clone(&network), Arc::clone(&parts.admission));
        let (known_here, told) = (parts.agent.table.removed(), network.removed());
        let removed = async move {
            tokio::select! {
                () = known_here => {}
                () = told => {}
            }
        };
        let leaderships = Arc::clone(&parts.agent.leaderships);
        let stop = async move {
            tokio::select! {
                () = stop => leaderships.transfer_leaderships().await,
                () = removed => {
                    let advice = "to bring it back, delete its data folder and have it join";
                    tracing::info!("this node was removed from the cluster and ends; {advice}");
                    tokio::time::sleep(REMOVED_STAYS).await;
                }
            }
            streams.stop();
            // Requests under way may need the other nodes for a moment.
            tokio::spawn(async move {
                tokio::time::sleep(PEERS_STAY).await;
                peers.hang_up();
            });
        };
        let (peers, limits) = (Arc::clone(&network), self.limits);
        let began_alone = folder.identity().is_some_and(|identity| identity.alone.is_some());
        let doors = api::Doors { parts, network: peers, introduction, limits };
        tokio::select! {
            served = server::serve(doors, listener, &self.allowed_hosts, stop) => {
                served.map_err(|error| NodeError::Server(error.to_string()))?;
            }
            reason = network.outdated() => {
                folder.doubt(&reason)?;
                // Stop immediately: with a stale folder, a replica could vote twice in one term.
                raft.shutdown();
                let folder = folder.path().display().to_string();
                return Err(NodeError::Outdated { folder, reason });
            }
            call = alone::disputed(began_alone, &network) => {
                raft.shutdown();
                return Err(alone::give_way(&mut folder, call));
            }
            error = failed => {
                raft.shutdown();
                return Err(error);
            }
        }
        drop(disk_watch);
        following.shutdown().await;
        network.stop();
        raft.shutdown();
        storage.history().settle();
        storage.flush()?;
        Ok(())
    }
}

/// Ends a sweep, which would keep the database open, however the node stops.
struct StopsBackgroundWork(Arc<Storage>);

impl Drop for StopsBackgroundWork {
    fn drop(&mut self) {
        self.0.stop_background_work();
    }
}

/// The threads that run plugins.
fn plugin_threads(config: &NodeConfig) -> Threads {
    // Each costs address space. Long queries may also use the cores of Raft's threads.
    let threads = Handle::current().metrics().num_workers() + config.raft.workers;
    let servers = Resources::detect_cores().min(threads + config.raft.appliers);
    Threads { appliers: config.raft.appliers, servers }
}

fn open_plugins(config: &NodeConfig) -> Result<PluginStore, NodeError> {
    let (folder, executors) = (config.data_dir.join("plugins"), plugin_threads(config).executors());
    let plugins = PluginStore::open(folder, executors, config.compiler.clone())?;
    Ok(plugins.with_log_lines(config.limits.requests.plugin_log_lines))
}

/// Opens the state machine, and writes the initial shard records of a new cluster. Also returns the
/// bootstrap plugin and the initial copy of the cluster's state.
fn open_machine(
    config: &NodeConfig,
    identity: &Identity,
    Bootstrap { plugin, plugins, .. }: Bootstrap<'_>,
    storage: &Arc<Storage>,
    folders: &Arc<SnapshotFolders>,
) -> Result<(Arc<Machine>, PluginId, MetaState), NodeError> {
    let (plugins, threads) =
        (plugins.map_or_else(|| open_plugins(config), Ok)?, plugin_threads(config));
    let plugins = Arc::new(plugins.with_slots(identity.slots));
    let (store, folders) = (Arc::clone(&plugins), Arc::clone(folders));
    // No group starts before the cluster has registered the folder.
    let fresh_from = GroupId(identity.noted.map_or(u64::MAX, |noted| noted.fresh_from));
    let machine = Machine::open(Arc::clone(storage), store, folders, threads, fresh_from)?;
    let machine = Arc::new(machine.with_scan_time(config.limits.requests.scan_time));
    machine.events().set_budget(config.limits.event_bytes);
    let is_founded = machine.is_founded()?;
    if !is_founded {
        founding::store_plugin(&plugins, plugin, identity)?;
    }
    let plugin = plugin_id(&identity.plugin);
    let records = founding::first_records(identity, plugin);
    let entry = founding::first_plugin(identity, &plugins);
    let first = founding::first_state(identity, &records, entry);
    let begins_empty = identity.came_back || identity.joined;
    if !is_founded {
        let node = node_number(&identity.node_id);
        let own = records.into_iter().filter_map(|shard| {
            shard.membership.replica_on(node).map(|replica| shard.into_record(replica))
        });
        let own: Vec<ShardRecord> = if begins_empty { Vec::new() } else { own.collect() };
        let keeps_meta = own.iter().any(|record| record.group == META_GROUP);
        machine.create(own, keeps_meta.then(|| first.clone()))?;
    }
    let copy = stored_copy(&config.data_dir);
    // A node that starts empty, or has lost its copy, knows the members to contact, but no shards or users.
    let known = if begins_empty || is_founded {
        MetaState { version: 0, shards: Table::default(), ..first }
    } else {
        first
    };
    Ok((machine, plugin, copy.unwrap_or(known)))
}

/// The last persisted copy of the cluster's state.
fn stored_copy(data_dir: &Path) -> Option<MetaState> {
    let stored = std::fs::read(data_dir.join(COPY_FILE)).ok()?;
    MetaState::decode(&stored).ok()
}

/// Whether the node will check users from its start: it has a file, or its stored copy requires that.
fn has_users(config: &NodeConfig) -> bool {
    config.auth.file.is_some() || stored_copy_requires_users(config)
}

fn stored_copy_requires_users(config: &NodeConfig) -> bool {
    stored_copy(&config.data_dir).is_some_and(|copy| copy.users().settings().required)
}

fn auth_setup(config: &NodeConfig, tenant_limits: TenantLimits) -> AuthSetup {
    AuthSetup {
        node: config.node_id.clone(),
        limited: config.limits.callers.users.keys().cloned().collect(),
        is_required: stored_copy_requires_users(config),
        has_tenant_limits: tenant_limits != TenantLimits::default(),
        authenticates_peers: config.tls.peers.is_some(),
    }
}

fn network_config(
    config: &NodeConfig,
    identity: &Identity,
    copy: &MetaState,
    folder: FolderId,
    levels: Arc<Levels>,
    dialer: Dialer,
) -> NetworkConfig {
    let others = copy.nodes.iter().filter(|(id, _)| **id != identity.node_id);
    let peer = |(id, node): (&String, &raft_kv_topology::meta::NodeEntry)| PeerConfig {
        node_id: id.clone(),
        number: node_number(id),
        address: node.address.clone(),
        dial: dialer.route(Some(id), &node.address),
    };
    NetworkConfig {
        node_id: identity.node_id.clone(),
        address: config.advertised(),
        cluster_id: identity.cluster_id.clone(),
        election_timeout: config.raft.election_timeout(),
        snapshot_bytes_per_second: config.peers.snapshot_bytes_per_second,
        queue_bytes: config.peers.queue_bytes,
        folder,
        folder_since: identity.noted.map_or(0, |noted| noted.since),
        data_folder: config.data_dir.clone(),
        peers: others.map(peer).collect(),
        dialer,
        hints: config.cluster.clone().unwrap_or_default(),
        seed: config.join.through.clone(),
        levels,
    }
}

fn node_info(config: &NodeConfig, identity: &Identity, default_plugin: PluginId) -> NodeInfo {
    NodeInfo {
        node_id: config.node_id.clone(),
        number: node_number(&config.node_id),
        cluster_id: identity.cluster_id.clone(),
        address: config.advertised(),
        slots: identity.slots,
        default_plugin,
        data_folder: config.data_dir.clone(),
        started: Instant::now(),
    }
}
