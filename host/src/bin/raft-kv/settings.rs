//! The node's settings: their names, defaults and valid ranges. [`sources`] finds their values.

mod addresses;
mod auth;
mod caller_limits;
mod joining;
mod sources;
#[cfg(test)]
mod tests;
mod tls;
mod traces;
mod upgrade;
mod value;

use std::{
    env,
    path::{Path, PathBuf},
    time::Duration,
};

use addresses::{Addresses, addresses, allowed_hosts};
use clap::Parser;
use raft_kv::{
    logging::LogFormat,
    machine::{CompileLimits, Compiler},
    node::{
        DEFAULT_SHARDS, DEFAULT_SLOTS, DEFAULT_SNAPSHOT_RATE, InitialShards, NodeConfig,
        NodeLimits, PeerSettings, ServerLimits,
    },
    service::{BalancerConfig, RequestLimits},
    storage::StorageOptions,
};
use sources::{REPLACE_AFTER, Sources};
use value::{OrSeconds, Setting};

use crate::traces::TraceSettings;

/// The Raft log's engine tells at every start what it read, and warns of the end
/// of its newest file after every kill: of use to few. What matters is found by
/// the log store and comes as an error.
const DEFAULT_LOG: &str = "info,raft_engine=error";

/// The logs have to hold a few of the largest requests.
const LEAST_LOG_BYTES: u64 = 16 << 20;

/// The largest command has to be accepted.
const LEAST_PROPOSAL_BYTES: usize = 16 << 20;

/// Long reads must leave some of Tokio's 512 blocking threads to other work.
const MOST_LONG_READS: usize = 384;

const AFTER_HELP: &str = "Every option has an environment variable, such as RAFT_KV_NODE_ID for \
--node-id. A flag wins over its variable, and the variable over the file.

For the data folder of a stopped node: `raft-kv check --help`, `raft-kv recover --help`,
`raft-kv migrate --help`.";

/// A distributed key-value store whose state machine is a WebAssembly plugin.
#[derive(Debug, Parser)]
#[command(name = "raft-kv", version, after_help = AFTER_HELP)]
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
    #[command(flatten)]
    tls: tls::TlsArguments,
    /// Serve HTTP only under these names, the advertised one, localhost and IP addresses. This stops
    /// DNS rebinding
    #[arg(long, value_name = "NAME,...")]
    allowed_hosts: Option<String>,
    #[command(flatten)]
    auth: auth::AuthArguments,
    /// All nodes of a new cluster, the same on each: node1=127.0.0.1:5001,node2=...
    #[arg(long, value_name = "NODES")]
    cluster: Option<String>,
    #[command(flatten)]
    joining: joining::JoinArguments,
    /// Use the data folder although it is a copy: it was moved on purpose while the node was
    /// stopped, and nothing newer exists. For one start
    #[arg(long)]
    folder_moved: bool,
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
    /// What to log: error, warn, info, debug or trace, or tracing's filters
    /// [default: info]
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Format of log lines [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<LogFormat>,
}

/// Everything the program is started with.
#[derive(Debug)]
pub struct Settings {
    /// The node's settings.
    pub node: NodeConfig,
    /// What to log.
    pub log: String,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// Threads for connections and requests.
    pub server_threads: usize,
    /// The export of traces, if there is one.
    pub traces: Option<TraceSettings>,
    /// All settings and their sources, as TOML.
    pub report: String,
    /// Print the report instead of starting the node.
    pub print_config: bool,
}

impl Settings {
    /// Joins the command line, the environment, the file they name, and the defaults.
    pub fn load(arguments: Arguments) -> Result<Settings, String> {
        Self::from_sources(arguments, Sources::new(env::vars_os().collect()))
    }

    fn from_sources(arguments: Arguments, mut sources: Sources) -> Result<Settings, String> {
        let folder_moved =
            sources.outside_file("folder-moved", arguments.folder_moved.then_some(true))?;
        if let Some(path) = sources.outside_file("config", arguments.config.clone())? {
            sources.read_file(&path)?;
        }
        let node_id = sources.option("node-id", arguments.node_id.clone(), "node1".to_owned())?;
        // Before the addresses, which take all other keys of `[peers]` for the ids of nodes.
        let tls = arguments.tls.settings(&mut sources)?;
        let Addresses { host, port, advertise, cluster, join, peers } =
            addresses(&arguments, &node_id, &mut sources)?;
        let auth = arguments.auth.settings(&mut sources)?;
        let usual_folder = PathBuf::from("./data").join(&node_id);
        let usual_reserve = "1 GiB, or a twentieth of a disk below 20 GiB";
        let node = NodeConfig {
            node_id,
            host,
            port,
            advertise,
            cluster,
            join: joining::read(&mut sources, arguments.joining, join, &auth)?,
            tls,
            allowed_hosts: allowed_hosts(&mut sources, arguments.allowed_hosts)?,
            auth,
            data_dir: sources.option("data-dir", arguments.data_dir, usual_folder)?,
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
            limits: node_limits(&mut sources)?,
            storage: storage(&mut sources)?,
            disk_reserve_bytes: sources.optional(
                "storage.disk-reserve-bytes",
                None,
                usual_reserve,
            )?,
            balancer: balancer(&mut sources, arguments.replace_after)?,
            upgrade: upgrade::upgrade(&mut sources)?,
            compiler: compiler(&mut sources)?,
            raft: raft(&mut sources)?,
            peers: PeerSettings {
                routes: peers,
                snapshot_bytes_per_second: sources
                    .get("raft.snapshot-bytes-per-second", DEFAULT_SNAPSHOT_RATE)?,
            },
        };
        let log = sources.option("log", arguments.log, DEFAULT_LOG.to_owned())?;
        let log_format = sources.option("log-format", arguments.log_format, LogFormat::Text)?;
        let server_threads = sources.positive("server.threads", spare_cores(&node.raft))?;
        let traces = traces::traces(&mut sources)?;
        let (report, print_config) = (sources.finish()?, arguments.print_config);
        Ok(Settings { node, log, log_format, server_threads, traces, report, print_config })
    }
}

fn balancer(
    sources: &mut Sources,
    replace_after: Option<OrSeconds>,
) -> Result<BalancerConfig, String> {
    let default = BalancerConfig::default();
    let usual = OrSeconds(default.replace_after);
    Ok(BalancerConfig {
        replace_after: sources.option(REPLACE_AFTER, replace_after, usual)?.0,
        settle: sources.get("balancer.settle", default.settle)?,
        split_bytes: sources.get("balancer.split-bytes", default.split_bytes)?,
        split_operations: sources.get("balancer.split-operations", default.split_operations)?,
        merge_bytes: sources.get("balancer.merge-bytes", default.merge_bytes)?,
    })
}

/// The cores that the groups' own threads leave: more threads than cores cost more in context
/// switches than they are worth.
fn spare_cores(raft: &raft_lite::Config) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.saturating_sub(raft.workers + raft.appliers).max(1)
}

fn node_limits(sources: &mut Sources) -> Result<NodeLimits, String> {
    let (requests, server) = (limits(sources)?, server(sources)?);
    Ok(NodeLimits { requests, server, callers: caller_limits::read(sources)? })
}

fn server(sources: &mut Sources) -> Result<ServerLimits, String> {
    let default = ServerLimits::default();
    let limits = ServerLimits {
        connections: sources.positive("server.max-connections", default.connections)?,
        requests: sources.positive("server.max-requests", default.requests)?,
        incoming_bytes: sources.get("server.max-incoming-bytes", default.incoming_bytes)?,
        paused_pipelines: sources
            .positive("server.max-paused-pipelines", default.paused_pipelines)?,
        silence: sources.positive("server.silence", default.silence)?,
        idle_timeout: sources.positive("server.idle-timeout", default.idle_timeout)?,
    };
    // The largest request has to come in.
    let least = RequestLimits::default().message_bytes();
    if limits.incoming_bytes < least {
        return Err(format!("server: max-incoming-bytes must be at least {least}"));
    }
    Ok(limits)
}

fn limits(sources: &mut Sources) -> Result<RequestLimits, String> {
    let default = RequestLimits::default();
    let limits = RequestLimits {
        key_bytes: sources.positive("limits.key-bytes", default.key_bytes)?,
        value_bytes: sources.positive("limits.value-bytes", default.value_bytes)?,
        batch_operations: sources.positive("limits.batch-operations", default.batch_operations)?,
        answer_bytes: sources.positive("limits.answer-bytes", default.answer_bytes)?,
        node_request_bytes: sources.get("limits.node-request-bytes", default.node_request_bytes)?,
        uploads: sources.positive("limits.uploads", default.uploads)?,
        heavy_cpu_percent: sources
            .positive("limits.heavy-cpu-percent", default.heavy_cpu_percent)?,
        timeout: sources.positive("limits.request-timeout", default.timeout)?,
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
    if limits.node_request_bytes < 2 * limits.request_bytes {
        let least = 2 * limits.request_bytes;
        return Err(format!("limits: node-request-bytes must be at least {least}"));
    }
    // What a plugin can be given, see the plugin ABI.
    if limits.key_bytes > default.key_bytes || limits.value_bytes > default.value_bytes {
        return Err(format!(
            "limits: keys can have at most {} bytes, values {}",
            default.key_bytes, default.value_bytes
        ));
    }
    Ok(limits)
}

/// What runs, even if its file was replaced or removed since.
const OWN_IMAGE: &str = "/proc/self/exe";

/// This program compiles modules, in a process of its own.
fn compiler(sources: &mut Sources) -> Result<Compiler, String> {
    let program = match Path::new(OWN_IMAGE) {
        image if image.exists() => image.to_owned(),
        _ => env::current_exe()
            .map_err(|error| format!("cannot find this program's own file: {error}"))?,
    };
    let default = CompileLimits::default();
    let cpu = sources.positive("plugins.compile-cpu", Duration::from_secs(default.cpu_seconds))?;
    let limits = CompileLimits {
        memory_bytes: sources.positive("plugins.compile-memory-bytes", default.memory_bytes)?,
        // The system limits processor time in whole seconds.
        cpu_seconds: cpu.as_secs() + u64::from(cpu.subsec_millis() > 0),
    };
    Ok(Compiler::Process { program, limits })
}

fn storage(sources: &mut Sources) -> Result<StorageOptions, String> {
    let default = StorageOptions::default();
    Ok(StorageOptions {
        memtable_bytes: sources.get("storage.memtable-bytes", default.memtable_bytes)?,
        block_cache_bytes: sources.get("storage.block-cache-bytes", default.block_cache_bytes)?,
    })
}

fn raft(sources: &mut Sources) -> Result<raft_lite::Config, String> {
    let default = raft_lite::Config::default();
    let node_log_bytes = sources.get("raft.node-log-bytes", default.node_log_bytes)?;
    if node_log_bytes < LEAST_LOG_BYTES {
        let least = LEAST_LOG_BYTES;
        return Err(format!("raft: node-log-bytes must be at least {least}"));
    }
    let proposal_budget_bytes =
        sources.get("raft.proposal-bytes", default.proposal_budget_bytes)?;
    if proposal_budget_bytes < LEAST_PROPOSAL_BYTES {
        return Err(format!("raft: proposal-bytes must be at least {LEAST_PROPOSAL_BYTES}"));
    }
    // One group may keep no more than all together.
    let of_group = |usual: usize| usual.min(node_log_bytes as usize);
    let config = raft_lite::Config {
        workers: sources.positive("raft.workers", default.workers)?,
        appliers: sources.positive("raft.appliers", default.appliers)?,
        tick_interval: sources.positive("raft.tick", default.tick_interval)?,
        election_ticks: sources.get("raft.election-ticks", default.election_ticks)?,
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
        node_apply_backlog_bytes: sources
            .get("raft.node-apply-backlog-bytes", default.node_apply_backlog_bytes)?,
        seed: rand::random(),
        ..default
    };
    if config.election_ticks <= config.heartbeat_ticks {
        let least = config.heartbeat_ticks;
        return Err(format!("raft: election-ticks must be above {least}, a heartbeat's"));
    }
    Ok(config)
}
