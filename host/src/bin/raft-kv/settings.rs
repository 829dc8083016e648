//! The node's settings: their names, defaults and valid ranges. [`sources`] finds their values.

mod addresses;
mod auth;
mod caller_limits;
mod environment;
mod etcd;
mod file;
mod joining;
mod sources;
#[cfg(test)]
mod tests;
mod tls;
mod traces;
mod upgrade;
mod value;

use std::{
    collections::BTreeSet,
    env,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use clap::Parser;
use raft_kv::{
    logging::{LogFilter, LogFormat},
    node::{
        DEFAULT_HISTORY_TIME, DEFAULT_SHARDS, DEFAULT_SLOTS, DEFAULT_SNAPSHOT_RATE, InitialShards,
        NodeConfig, NodeLimits, PeerSettings, Resources, ServerLimits, TenantLimits,
        usual_log_bytes, usual_storage,
    },
};
use raft_kv_engine::{CompileLimits, Compiler};
use raft_kv_service::{BalancerConfig, RequestLimits};
use raft_kv_storage::{LEAST_BLOB_BYTES, StorageOptions};
use raft_kv_topology::check_zone;
use rustix::process::{Resource, getrlimit};

use crate::traces::TraceSettings;
use addresses::{Addresses, addresses, allowed_hosts};
use sources::{REPLACE_AFTER, Sources, Summary};
use value::{OrSeconds, Setting};

/// The logs have to hold a few of the largest requests.
const LEAST_LOG_BYTES: u64 = 16 << 20;

/// The largest command has to be accepted.
const LEAST_PROPOSAL_BYTES: usize = 16 << 20;

/// A smaller number is a mistake, such as a missing unit.
const MEMORY_BYTES: RangeInclusive<u64> = 64 << 20..=1 << 50;

/// Long reads must leave some of Tokio's 512 blocking threads to other work.
const MOST_LONG_READS: usize = 384;

/// Threads per pool. Far more would exhaust the process's memory mappings.
const THREADS: RangeInclusive<usize> = 1..=4096;

/// RocksDB keeps each of the two memtables between 64 KiB and 64 GiB.
const MEMTABLE_BYTES: RangeInclusive<usize> = 128 << 10..=128 << 30;

/// No value is as large as the upper end, which turns blob files off.
const BLOB_BYTES: RangeInclusive<usize> = LEAST_BLOB_BYTES..=1 << 30;

/// One job is reserved for flushes.
const BACKGROUND_JOBS: RangeInclusive<usize> = 2..=256;

/// The groups share it, and one whose share is 0 applies nothing.
const APPLY_BACKLOG_BYTES: RangeInclusive<u64> = 1 << 20..=u64::MAX;

/// Fewer connections may all be taken by other nodes.
const FEW_CONNECTIONS: usize = 8;

/// A slower transfer misses the deadline of each chunk, and never ends.
const LEAST_SNAPSHOT_RATE: u64 = 32 << 10;

const MILLISECOND: Duration = Duration::from_millis(1);

/// The kernel counts a socket's timeout in 31 bits of milliseconds. Other timeouts overflow later.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(24 * 86_400);

/// `docs/settings.md` is generated from it, and a test fails if it lacks a setting.
const TABLES_HELP: &str = include_str!("settings/tables.txt");

const AFTER_HELP: &str = "Every option has an environment variable, such as RAFT_KV_NODE_ID for \
--node-id. A flag wins over its variable, and the variable over the file.

For the data folder of a stopped node: `raft-kv check --help`, `raft-kv recover --help`,
`raft-kv migrate --help`.";

/// A distributed key-value store whose state machine is a WebAssembly plugin.
#[derive(Debug, Parser)]
#[command(name = "raft-kv", version = raft_kv_version::version!(), after_help = AFTER_HELP)]
#[command(after_long_help = format!("{TABLES_HELP}\n{AFTER_HELP}"))]
pub struct Arguments {
    /// Id of this node; fixed for a data folder [default: node1]
    #[arg(long, value_name = "ID")]
    node_id: Option<String>,
    /// Where the node keeps its data [default: ./data/<node id>]
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
    /// Address to listen on [default: this node's in --cluster, else 127.0.0.1]
    #[arg(long)]
    host: Option<String>,
    /// Port to listen on, for gRPC and HTTP [default: this node's in --cluster, else
    /// 5001]
    #[arg(long)]
    port: Option<u16>,
    /// Address at which other nodes and clients reach this node; required with --host 0.0.0.0
    /// [default: this node's in --cluster, else the listen address]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// This node's availability zone or rack. Each shard's replicas are spread over zones
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
    #[command(flatten)]
    tls: tls::TlsArguments,
    /// Serve HTTP only under these names, the advertised one, localhost and IP addresses. This stops
    /// DNS rebinding
    #[arg(long, value_name = "NAME,...")]
    allowed_hosts: Option<String>,
    /// Further ports, each of which serves one keyspace to clients of etcd: k8s=2379,...
    #[arg(long, value_name = "KEYSPACE=PORT,...")]
    etcd_ports: Option<String>,
    #[command(flatten)]
    auth: auth::AuthArguments,
    /// File of the HTTP services that plugins can call, reloaded when it changes [default: conf.d/endpoints.toml in
    /// the data folder, once it exists]
    #[arg(long, value_name = "FILE.toml")]
    endpoints_file: Option<PathBuf>,
    /// All nodes of a new cluster, the same on each: node1=127.0.0.1:5001,node2=...
    #[arg(long, value_name = "NODES")]
    cluster: Option<String>,
    #[command(flatten)]
    joining: joining::JoinArguments,
    /// Use the data folder although it is a copy: it was moved on purpose while the node was
    /// stopped, and nothing newer exists. Prefer an empty file folder-moved in the folder, which
    /// counts for one start only
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = <bool as Setting>::parse)]
    folder_moved: Option<bool>,
    /// Keep clients out of the keyspace default until a backup is restored into it, for a new cluster
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = <bool as Setting>::parse)]
    await_restore: Option<bool>,
    /// Create no cluster after this time, such as 2030-01-31T12:00:00Z: a node with an empty folder
    /// then waits for members that have their data
    #[arg(long, value_name = "TIME", value_parser = <SystemTime as Setting>::parse)]
    bootstrap_until: Option<SystemTime>,
    /// Replace the replicas of a node that is down for this long, such as 90s [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = OrSeconds::parse)]
    replace_after: Option<OrSeconds>,
    /// Number of shards, for a new cluster
    #[arg(long, value_name = "N", help = format!(
        "Number of shards, for a new cluster [default: {DEFAULT_SHARDS}]"
    ))]
    shards: Option<u32>,
    /// Number of slots the key space is cut into, for a new cluster
    #[arg(long, value_name = "N", help = format!(
        "Number of slots the keys fall into, for a new cluster [default: {DEFAULT_SLOTS}]"
    ))]
    slots: Option<u32>,
    /// State machine of all shards, for a new cluster [default: the
    /// key-value store]
    #[arg(long, value_name = "FILE.wasm")]
    plugin: Option<PathBuf>,
    /// File with settings; flags and environment variables win over it
    #[arg(long, value_name = "FILE.toml")]
    config: Option<PathBuf>,
    /// Print all settings and where each comes from, as TOML, and exit
    #[arg(long)]
    print_config: bool,
    /// What to log: error, warn, info, debug or trace, and levels by target, such as
    /// raft_lite=debug [default: info]
    #[arg(long, value_name = "FILTER")]
    log: Option<LogFilter>,
    /// Format of log lines [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<LogFormat>,
}

/// Everything the program is started with.
#[derive(Debug)]
pub struct Settings {
    /// The node's settings.
    pub node: NodeConfig,
    pub zone: Option<String>,
    pub await_restore: bool,
    pub bootstrap_until: Option<SystemTime>,
    pub endpoints_file: Option<PathBuf>,
    /// The memory that the process may use.
    pub memory_bytes: u64,
    pub workflow_cache_bytes: usize,
    pub history_time: Duration,
    pub tenant_limits: TenantLimits,
    pub log: LogFilter,
    pub log_format: LogFormat,
    /// Threads for connections and requests.
    pub server_threads: usize,
    /// The export of traces, if there is one.
    pub traces: Option<TraceSettings>,
    /// All settings and their sources, as TOML.
    pub report: String,
    /// Print the report instead of starting the node.
    pub print_config: bool,
    /// Warnings about settings that have no effect, or a surprising one.
    pub warnings: Vec<String>,
    keys: BTreeSet<String>,
}

impl Settings {
    /// Joins the command line, the environment, the file they name, and the defaults.
    pub fn load(arguments: Arguments) -> Result<Settings, String> {
        Self::from_sources(arguments, Sources::new(env::vars_os().collect()))
    }

    fn from_sources(arguments: Arguments, mut sources: Sources) -> Result<Settings, String> {
        let folder_moved = sources.outside_file("folder-moved", arguments.folder_moved)?;
        if let Some(path) = sources.outside_file("config", arguments.config.clone())? {
            // A run without a file finds the keys that a file may have.
            let plain = Self::from_sources(Arguments::parse_from(["raft-kv"]), Sources::default())?;
            sources.read_file(&path, &plain.keys, arguments.cluster.clone())?;
        }
        let node_id = sources.option("node-id", arguments.node_id.clone(), "node1".to_owned())?;
        // Before the addresses, which take all other keys of `[peers]` for the ids of nodes.
        let tls = arguments.tls.settings(&mut sources)?;
        let Addresses { host, port, advertise, cluster, join, peers } =
            addresses(&arguments, &node_id, &mut sources)?;
        let auth = arguments.auth.settings(&mut sources)?;
        let tenant_limits = auth::tenant_limits(&mut sources)?;
        let usual_folder = PathBuf::from("./data").join(&node_id);
        let data_dir = sources.option("data-dir", arguments.data_dir, usual_folder)?;
        let usual_reserve = "a twentieth of the disk, from 256 MiB to 1 GiB (more with more background jobs), but at most a quarter";
        let disk_reserve_bytes =
            sources.optional("storage.disk-reserve-bytes", None, usual_reserve)?;
        let mut resources = Resources::detect();
        resources.memory_bytes =
            sources.within("server.memory-bytes", resources.memory_bytes, MEMORY_BYTES)?;
        let usual_storage = resources.storage(usual_storage(&data_dir, disk_reserve_bytes));
        let node = NodeConfig {
            node_id,
            host,
            port,
            advertise,
            cluster,
            join: joining::read(&mut sources, arguments.joining, join, &auth)?,
            tls,
            allowed_hosts: allowed_hosts(&mut sources, arguments.allowed_hosts)?,
            etcd_ports: etcd::ports(&mut sources, arguments.etcd_ports)?,
            auth,
            data_dir: data_dir.clone(),
            folder_moved: folder_moved.unwrap_or(false),
            initial: InitialShards {
                shards: sources.optional(
                    "shards",
                    arguments.shards,
                    &DEFAULT_SHARDS.to_string(),
                )?,
                slots: sources.optional("slots", arguments.slots, &DEFAULT_SLOTS.to_string())?,
                plugin: sources.optional("plugin", arguments.plugin, "the key-value store")?,
            },
            limits: node_limits(&mut sources, resources)?,
            storage: storage(&mut sources, usual_storage)?,
            disk_reserve_bytes,
            balancer: balancer(&mut sources, arguments.replace_after)?,
            upgrade: upgrade::upgrade(&mut sources)?,
            compiler: compiler(&mut sources)?,
            raft: raft(&mut sources, resources.raft(), &data_dir)?,
            peers: PeerSettings {
                routes: peers,
                snapshot_bytes_per_second: snapshot_rate(&mut sources)?,
                queue_bytes: resources.peer_queue_bytes(),
            },
        };
        let in_memory = node.storage.block_cache_bytes.saturating_add(node.storage.memtable_bytes);
        if in_memory as u64 > resources.memory_bytes {
            sources.warn(format!(
                "storage.block-cache-bytes and storage.memtable-bytes come to {} MiB, but this \
                 process may use only {} MiB: lower them",
                in_memory >> 20,
                resources.memory_bytes >> 20
            ));
        }
        let zone = zone(&mut sources, arguments.zone)?;
        let workflow_cache_bytes =
            sources.get("plugins.workflow-cache-bytes", resources.workflow_cache_bytes())?;
        let OrSeconds(history_time) =
            sources.get("storage.history-time", OrSeconds(DEFAULT_HISTORY_TIME))?;
        let await_restore = sources.option("await-restore", arguments.await_restore, false)?;
        let bootstrap_until =
            sources.optional("bootstrap-until", arguments.bootstrap_until, "no limit")?;
        let endpoints_file = sources.optional(
            "endpoints-file",
            arguments.endpoints_file,
            "conf.d/endpoints.toml in the data folder",
        )?;
        let log = sources.option("log", arguments.log, LogFilter::default())?;
        for target in log.unknown_targets() {
            sources.warn(format!("log: no known target begins with {target:?}"));
        }
        let log_format = sources.option("log-format", arguments.log_format, LogFormat::Text)?;
        let spare_cores = spare_cores(resources, &node.raft);
        let server_threads = sources.within("server.threads", spare_cores, THREADS)?;
        let traces = traces::traces(&mut sources)?;
        let Summary { report, keys, warnings } = sources.finish()?;
        let print_config = arguments.print_config;
        Ok(Settings {
            node,
            zone,
            await_restore,
            bootstrap_until,
            endpoints_file,
            memory_bytes: resources.memory_bytes,
            workflow_cache_bytes,
            history_time,
            tenant_limits,
            log,
            log_format,
            server_threads,
            traces,
            report,
            print_config,
            warnings,
            keys,
        })
    }
}

fn zone(sources: &mut Sources, flag: Option<String>) -> Result<Option<String>, String> {
    let zone = sources.optional("zone", flag, "none")?.filter(|zone| !zone.is_empty());
    if let Some(zone) = &zone {
        check_zone(zone).map_err(|rule| format!("--zone {zone:?}: {rule}"))?;
    }
    Ok(zone)
}

fn snapshot_rate(sources: &mut Sources) -> Result<u64, String> {
    let key = "raft.snapshot-bytes-per-second";
    match sources.get(key, DEFAULT_SNAPSHOT_RATE)? {
        1..LEAST_SNAPSHOT_RATE => {
            Err(format!("{key} must be at least {LEAST_SNAPSHOT_RATE}, or 0 for no limit"))
        }
        rate => Ok(rate),
    }
}

fn balancer(
    sources: &mut Sources,
    replace_after: Option<OrSeconds>,
) -> Result<BalancerConfig, String> {
    let default = BalancerConfig::default();
    let usual = OrSeconds(default.replace_after);
    let config = BalancerConfig {
        replace_after: sources.option(REPLACE_AFTER, replace_after, usual)?.0,
        settle: sources.get("balancer.settle", default.settle)?,
        split_bytes: sources.get("balancer.split-bytes", default.split_bytes)?,
        split_operations: sources.get("balancer.split-operations", default.split_operations)?,
        merge_bytes: sources.get("balancer.merge-bytes", default.merge_bytes)?,
    };
    if config.split_bytes == 0 {
        sources.warn(
            "balancer.split-bytes is 0, which splits every shard: for no splits, set a large size"
                .to_owned(),
        );
    }
    Ok(config)
}

/// The cores left after the Raft workers and appliers. More threads than cores cost more in context
/// switches than they gain.
fn spare_cores(resources: Resources, raft: &raft_lite::Config) -> usize {
    resources.cores.saturating_sub(raft.workers + raft.appliers).max(1)
}

fn timeout(sources: &mut Sources, key: &str, default: Duration) -> Result<Duration, String> {
    match sources.clamped(key, default, Duration::ZERO..=LONGEST_TIMEOUT)? {
        Duration::ZERO => Err(format!("{key} must be above 0")),
        timeout => Ok(timeout),
    }
}

fn node_limits(sources: &mut Sources, resources: Resources) -> Result<NodeLimits, String> {
    let requests = limits(sources, resources.requests())?;
    let server = server(sources, resources.server())?;
    let event_bytes = sources.positive("limits.event-bytes", resources.event_bytes())?;
    Ok(NodeLimits { requests, server, callers: caller_limits::read(sources)?, event_bytes })
}

fn server(sources: &mut Sources, default: ServerLimits) -> Result<ServerLimits, String> {
    let limits = ServerLimits {
        connections: sources.positive("server.max-connections", default.connections)?,
        requests: sources.positive("server.max-requests", default.requests)?,
        watches: sources.positive("server.max-watches", default.watches)?,
        incoming_bytes: sources.get("server.max-incoming-bytes", default.incoming_bytes)?,
        paused_pipelines: sources
            .positive("server.max-paused-pipelines", default.paused_pipelines)?,
        idle_timeout: timeout(sources, "server.idle-timeout", default.idle_timeout)?,
        silence: timeout(sources, "server.silence", default.silence)?,
    };
    let most = getrlimit(Resource::Nofile).maximum.map_or(u64::MAX, |files| files / 2);
    if limits.connections != default.connections && limits.connections as u64 > most {
        sources.warn(format!(
            "server.max-connections is more than half of the limit of open files; the node uses {most}"
        ));
    }
    if limits.connections < FEW_CONNECTIONS {
        sources.warn(
            "server.max-connections also counts other nodes, and may leave no room for clients"
                .to_owned(),
        );
    }
    // The largest request must fit.
    let least = RequestLimits::default().message_bytes();
    if limits.incoming_bytes < least {
        return Err(format!("server: max-incoming-bytes must be at least {least}"));
    }
    Ok(limits)
}

fn limits(sources: &mut Sources, default: RequestLimits) -> Result<RequestLimits, String> {
    let limits = RequestLimits {
        key_bytes: sources.positive("limits.key-bytes", default.key_bytes)?,
        value_bytes: sources.positive("limits.value-bytes", default.value_bytes)?,
        batch_operations: sources.positive("limits.batch-operations", default.batch_operations)?,
        answer_bytes: sources.positive("limits.answer-bytes", default.answer_bytes)?,
        answer_margin_bytes: default.answer_margin_bytes,
        node_request_bytes: sources.get("limits.node-request-bytes", default.node_request_bytes)?,
        uploads: sources.positive("limits.uploads", default.uploads)?,
        heavy_cpu_percent: sources
            .positive("limits.heavy-cpu-percent", default.heavy_cpu_percent)?,
        timeout: timeout(sources, "limits.request-timeout", default.timeout)?,
        slow_request: sources.optional(
            "limits.slow-request",
            None,
            "a tenth of request-timeout",
        )?,
        request_bytes: sources.get("limits.request-bytes", default.request_bytes)?,
        scan_pairs: sources.positive("limits.scan-pairs", default.scan_pairs)?,
        scan_time: sources.positive("limits.scan-time", default.scan_time)?,
        long_reads: sources.get("limits.long-reads", default.long_reads)?,
        plugin_log_lines: sources.positive("limits.plugin-log", default.plugin_log_lines)?,
    };
    if !(1..=MOST_LONG_READS).contains(&limits.long_reads) {
        return Err(format!("limits: long-reads must be between 1 and {MOST_LONG_READS}"));
    }
    // The largest pair has to fit; clients and other nodes size their messages by the default.
    let least = limits.value_bytes.min(default.value_bytes) + default.key_bytes;
    let most = default.request_bytes;
    if !(least..=most).contains(&limits.request_bytes) {
        return Err(format!("limits: request-bytes must be between {least} and {most}"));
    }
    // A keyspace gets half of it. A small machine has no room for that.
    let least = default.node_request_bytes.min(2 * limits.request_bytes);
    if limits.node_request_bytes < least {
        return Err(format!("limits: node-request-bytes must be at least {least}"));
    }
    // The defaults are the plugin ABI's maximums.
    if limits.key_bytes > default.key_bytes || limits.value_bytes > default.value_bytes {
        return Err(format!(
            "limits: keys can have at most {} bytes, values {}",
            default.key_bytes, default.value_bytes
        ));
    }
    Ok(limits)
}

/// The running executable, even if its file has been replaced or removed.
const OWN_IMAGE: &str = "/proc/self/exe";

/// This program compiles modules, in a process of its own.
fn compiler(sources: &mut Sources) -> Result<Compiler, String> {
    let program = match Path::new(OWN_IMAGE) {
        image if image.exists() => image.to_owned(),
        _ => env::current_exe()
            .map_err(|error| format!("cannot find this program's own file: {error}"))?,
    };
    let default = CompileLimits::default();
    let cpu = timeout(sources, "plugins.compile-cpu", Duration::from_secs(default.cpu_seconds))?;
    let limits = CompileLimits {
        memory_bytes: sources.positive("plugins.compile-memory-bytes", default.memory_bytes)?,
        // The system limits processor time in whole seconds.
        cpu_seconds: cpu.as_secs() + u64::from(cpu.subsec_millis() > 0),
    };
    Ok(Compiler::Process { program, limits })
}

fn storage(sources: &mut Sources, default: StorageOptions) -> Result<StorageOptions, String> {
    Ok(StorageOptions {
        memtable_bytes: sources.clamped(
            "storage.memtable-bytes",
            default.memtable_bytes,
            MEMTABLE_BYTES,
        )?,
        block_cache_bytes: sources.get("storage.block-cache-bytes", default.block_cache_bytes)?,
        blob_bytes: sources.optional_within(
            "storage.blob-bytes",
            BLOB_BYTES,
            "8KiB, or 512 for values that do not compress",
        )?,
        background_jobs: sources.within(
            "storage.background-jobs",
            default.background_jobs,
            BACKGROUND_JOBS,
        )?,
        ..default
    })
}

fn raft(
    sources: &mut Sources,
    default: raft_lite::Config,
    data_dir: &Path,
) -> Result<raft_lite::Config, String> {
    let node_log_bytes = sources.get("raft.node-log-bytes", usual_log_bytes(data_dir))?;
    if node_log_bytes < LEAST_LOG_BYTES {
        let least = LEAST_LOG_BYTES;
        return Err(format!("raft: node-log-bytes must be at least {least}"));
    }
    let proposal_budget_bytes =
        sources.get("raft.proposal-bytes", default.proposal_budget_bytes)?;
    if proposal_budget_bytes < LEAST_PROPOSAL_BYTES {
        return Err(format!("raft: proposal-bytes must be at least {LEAST_PROPOSAL_BYTES}"));
    }
    let election_ticks = default.heartbeat_ticks + 1..=1_000_000;
    // A group's log limit must not exceed the node's.
    let of_group = |usual: usize| usual.min(node_log_bytes as usize);
    let config = raft_lite::Config {
        workers: sources.within("raft.workers", default.workers, THREADS)?,
        appliers: sources.within("raft.appliers", default.appliers, THREADS)?,
        tick_interval: sources.within(
            "raft.tick",
            default.tick_interval,
            MILLISECOND..=Duration::from_secs(60),
        )?,
        election_ticks: sources.within(
            "raft.election-ticks",
            default.election_ticks,
            election_ticks,
        )?,
        quiesce_after_ticks: sources
            .get("raft.quiesce-after-ticks", default.quiesce_after_ticks)?,
        clock_tolerance: sources.positive("raft.clock-tolerance", default.clock_tolerance)?,
        lease_reads: sources.get("raft.lease-reads", default.lease_reads)?,
        log_bytes_for_laggards: of_group(default.log_bytes_for_laggards),
        log_bytes_for_snapshots: of_group(default.log_bytes_for_snapshots),
        flush_after_bytes: default.flush_after_bytes.min(node_log_bytes as usize / 8),
        proposal_budget_bytes,
        node_log_bytes,
        node_cache_bytes: sources.get("raft.node-cache-bytes", default.node_cache_bytes)?,
        node_apply_backlog_bytes: sources.clamped(
            "raft.node-apply-backlog-bytes",
            default.node_apply_backlog_bytes,
            APPLY_BACKLOG_BYTES,
        )?,
        seed: rand::random(),
        ..default
    };
    Ok(config)
}
