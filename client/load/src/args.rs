//! The command-line options.

mod watching;

use std::{path::PathBuf, time::Duration};

use clap::{ArgMatches, Parser, ValueEnum, parser::ValueSource};
use raft_kv_client::{
    CredentialFlags, Credentials, Endpoint, KeyspaceInfo, duration::parse_or_seconds, size,
    variables,
};
use raft_kv_proto::keyspace::check_keyspace_name;

use crate::{
    cluster::MAX_TXN_OPERATIONS,
    phase::{DataSet, Distribution, Phase},
    script::{self, Step},
};
use watching::Watching;

const AFTER_HELP: &str = "\
Without --rate, each caller sends a call, waits for its answer, and sends the next one \
(a closed loop). With --rate, calls are due at fixed times, and latencies count from those \
times (an open loop). The phases run one after the other, each for --duration after a \
warm-up that is not counted (1 s, or a tenth of the duration if that is shorter). Operations \
count if they begin within the duration; failed calls have no latency.

Durations are written as a whole number with ms, s, m, h or d; a number alone is seconds.

Exit codes: 0 done; 2 bad usage; 3 no endpoint answers, the keyspace does not exist, a watch \
cannot begin, every operation of a phase failed, or the report cannot be written after the run; \
4 the transfers did not conserve money.";

/// The longest duration, so that clocks do not overflow.
const LONGEST: Duration = Duration::from_secs(30 * 24 * 3600);
/// The largest value that a node accepts.
const MAX_VALUE_BYTES: usize = 8 << 20;
/// The default size of a value, and that of a YCSB record: ten fields of 100 bytes.
const VALUE_BYTES: usize = 256;
const RECORD_BYTES: usize = 1000;
/// Memory bounds: the most callers, which is also the most operations per call, and the most bytes
/// in flight.
const MAX_AT_ONCE: usize = 1_000_000;
const MAX_BYTES_IN_FLIGHT: u128 = 64 << 30;
/// The memory of an operation in flight, without its value.
const OPERATION_BYTES: usize = 128;
const MAX_THREADS: usize = 4096;
/// The longest warm-up.
const WARM_UP: Duration = Duration::from_secs(1);

/// Load generator for a RaftKV cluster.
#[derive(Debug, Parser)]
#[command(name = "raft-kv-benchmark", version = raft_kv_version::version!(), after_help = AFTER_HELP)]
pub struct Args {
    /// Nodes that the callers are spread over, separated by commas.
    #[arg(
        long,
        value_name = "URL,URL",
        value_delimiter = ',',
        env = variables::unless_empty("RAFT_KV_ENDPOINTS"),
        default_value = "http://127.0.0.1:5001"
    )]
    pub endpoints: Vec<Endpoint>,

    #[command(flatten)]
    pub keyspace: Keyspace,

    #[command(flatten)]
    credential_flags: CredentialFlags,

    /// Set by `load_credentials`.
    #[arg(skip)]
    pub credentials: Credentials,

    /// Callers, each with one call in flight.
    #[arg(long, value_name = "N", default_value = "100", value_parser = at_once)]
    pub concurrency: usize,

    /// Operations a second, of all callers together (an open loop); without it, as many as the
    /// cluster serves.
    #[arg(long, value_name = "N", value_parser = count)]
    pub rate: Option<usize>,

    /// How long each phase is measured.
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub duration: Duration,

    /// The workloads, one phase each, separated by commas.
    #[arg(
        long,
        visible_alias = "workload",
        value_name = "NAME,NAME",
        value_delimiter = ',',
        default_value = "put,get"
    )]
    pub ops: Vec<Phase>,

    /// Call the keyspace's plugin with the commands in this file, in the form of `raft-kv-plugin
    /// bench`. Each pass through it appends one of --keys numbers to its keys.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["ops", "batch", "value_size", "read_ratio", "watchers"])]
    pub commands: Option<PathBuf>,

    /// Set by `read_commands`.
    #[arg(skip)]
    pub steps: Vec<Step>,

    /// The share of gets in a mixed phase, from 0 to 1.
    #[arg(long, value_name = "SHARE", default_value = "0.5", value_parser = share)]
    pub read_ratio: f64,

    /// Bytes in a value, which are random, such as 100 or 64KiB; without it 256, or 1000 for YCSB.
    #[arg(long, value_name = "BYTES", value_parser = value_size)]
    value_size: Option<usize>,

    /// Keys, records or accounts to choose from.
    #[arg(long, value_name = "N", default_value = "100000", value_parser = count)]
    pub keys: usize,

    #[command(flatten)]
    skew: Skew,

    /// Send N operations in each call; without it, calls are Put and Get.
    #[arg(long, value_name = "N", value_parser = at_once)]
    pub batch: Option<usize>,

    /// Connections to each node, never more than callers. Fewer cost less
    /// processor time a call; a machine with many cores may need more.
    #[arg(long, value_name = "N", default_value = "1", value_parser = count)]
    pub connections: usize,

    /// Threads of this program; without it, as many as there are cores.
    #[arg(long, value_name = "N", value_parser = threads)]
    pub threads: Option<usize>,

    /// How long a call may take before it counts as failed.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub timeout: Duration,

    /// Do not write all keys, or open all accounts, before the first phase that reads.
    #[arg(long)]
    pub no_load: bool,

    /// Runs with the same seed choose the same keys.
    #[arg(long, value_name = "N", default_value_t)]
    pub seed: u64,

    /// The system under test.
    #[arg(long, value_enum, default_value_t)]
    pub target: Target,

    /// How calls get to RaftKV.
    #[arg(long, value_enum, default_value_t)]
    pub via: Via,

    /// Which node of RaftKV a unary call goes to.
    #[arg(long, value_enum, default_value_t)]
    pub route: Route,

    /// Connect only to the addresses in --endpoints, never to other nodes: for tunnels, proxies and NAT.
    #[arg(long)]
    pub no_direct: bool,

    #[command(flatten)]
    pub watching: Watching,

    #[command(flatten)]
    pub report: Reporting,
}

/// The keyspace under load.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Keyspace {
    /// The keyspace to work on; without it the user's home keyspace, else `default`.
    #[arg(
        id = "keyspace",
        long,
        value_name = "NAME",
        env = variables::unless_empty(variables::KEYSPACE),
        value_parser = keyspace_name
    )]
    pub name: Option<String>,

    /// The keyspace that had this name when the run began.
    #[arg(skip)]
    pub found: Option<KeyspaceInfo>,
}

/// The figures that are reported, and their format.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Reporting {
    /// Report the CPU time per operation of these processes on this machine (Linux only).
    #[arg(long, value_name = "PID,PID", value_delimiter = ',')]
    pub server_pids: Vec<u32>,

    /// How to print the figures.
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,

    /// Also write an HTML page with the figures and charts of latency, throughput and errors. A
    /// run that fails writes none.
    #[arg(long = "report", value_name = "FILE.html")]
    pub page: Option<PathBuf>,
}

/// How evenly the keys are chosen.
#[derive(Debug, clap::Args)]
#[group(skip)]
struct Skew {
    /// How keys are chosen; without it as YCSB defines, and uniformly for other workloads.
    #[arg(long, value_enum)]
    distribution: Option<Distribution>,

    /// The skew of the distributions zipfian and latest, from 0 to 10.
    #[arg(long, value_name = "S", default_value = "0.99", value_parser = exponent)]
    zipf_exponent: f64,
}

impl Args {
    /// Makes the file of `--commands` the only phase.
    pub fn read_commands(&mut self, warn: impl Fn(&str)) -> Result<(), String> {
        let Some(path) = &self.commands else { return Ok(()) };
        if self.target != Target::Raftkv {
            return Err("--commands is for RaftKV: etcd and NATS have no plugins".to_owned());
        }
        (self.steps, self.ops) = (script::read(path, warn)?, vec![Phase::Commands]);
        Ok(())
    }

    /// Rejects invalid combinations of arguments.
    pub fn check(&self) -> Result<(), String> {
        self.watching.check(self)?;
        if self.target == Target::Nats {
            self.check_nats()?;
        }
        let etcd = self.target == Target::Etcd;
        if etcd && self.via == Via::Client {
            return Err("--via client is RaftKV's client library: leave it out for etcd".to_owned());
        }
        if etcd && self.route == Route::Leader {
            return Err("--route leader is for RaftKV: an etcd cluster has one leader".to_owned());
        }
        if self.route == Route::Leader && self.no_direct {
            return Err("--route leader connects to other nodes: leave out --no-direct".to_owned());
        }
        if self.route == Route::Leader && self.via == Via::Client {
            return Err("--via client asks the leaders by itself: leave out --route".to_owned());
        }
        if self.route == Route::Leader && self.batch.is_some() {
            return Err("--route leader is for single calls: a batch has many leaders".to_owned());
        }
        match self.batch {
            Some(size) if etcd && size > MAX_TXN_OPERATIONS => Err(format!(
                "--batch {size}: etcd takes at most {MAX_TXN_OPERATIONS} operations in a call"
            )),
            _ => self.check_workload(),
        }
    }

    /// Reads the token and the certificates. `matches` are what these arguments were parsed from.
    pub fn load_credentials(&mut self, matches: &ArgMatches) -> Result<(), String> {
        let flags = &mut self.credential_flags;
        // A script may export credentials for raft-kv-client, and give this program another token or target.
        let is_other_target = self.target != Target::Raftkv;
        for (id, file, is_overridden) in [
            ("token_file", &mut flags.token_file, is_other_target || flags.token.is_some()),
            ("cacert", &mut flags.cacert, is_other_target),
            ("cert", &mut flags.cert, is_other_target),
            ("private_key", &mut flags.private_key, is_other_target),
        ] {
            if is_overridden && matches.value_source(id) == Some(ValueSource::EnvVariable) {
                *file = None;
            }
        }
        self.credentials = flags.load(&self.endpoints).map_err(|error| error.to_string())?;
        self.credentials.token().map_err(|error| error.to_string())?;
        if self.credentials.tls().is_some() && self.target != Target::Raftkv {
            return Err(
                "TLS is supported only for RaftKV: leave it out for etcd and NATS".to_owned()
            );
        }
        Ok(())
    }

    /// Only RaftKV has keyspaces: for another target the flag is refused, and the variable ignored.
    pub fn check_keyspace(&mut self, matches: &ArgMatches) -> Result<(), String> {
        if self.target == Target::Raftkv {
            return Ok(());
        }
        if matches.value_source("keyspace") == Some(ValueSource::CommandLine) {
            return Err("--keyspace is for RaftKV: leave it out for etcd and NATS".to_owned());
        }
        self.keyspace.name = None;
        Ok(())
    }

    fn check_nats(&self) -> Result<(), String> {
        let reason = if self.via == Via::Client || self.route == Route::Leader {
            "--via and --route are for RaftKV: leave them out for NATS"
        } else if self.batch.is_some() {
            "--batch requires RaftKV or etcd: a NATS bucket has no batches"
        } else if self.ops.iter().any(|phase| matches!(phase, Phase::YcsbE | Phase::Transfer)) {
            "NATS cannot run the workloads ycsb-e and transfer: it has no scans and no plugins"
        } else if self.data_set() == DataSet::Balances {
            "NATS cannot run the workloads txn and txn-cas: it has no transactions"
        } else if cfg!(not(feature = "nats")) {
            "--target nats requires a build with the feature `nats`: \
             cargo build --release -p raft-kv-load --features nats"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }

    fn check_workload(&self) -> Result<(), String> {
        let data_set = self.data_set();
        let (etcd, transfers) = (self.target == Target::Etcd, data_set == DataSet::Accounts);
        let balances = data_set == DataSet::Balances;
        let skewed = self.skew.distribution.is_some_and(|chosen| chosen != Distribution::Uniform);
        let calls = self.calls_per_second().map(|rate| rate * self.duration.as_secs_f64());
        let factors =
            [self.concurrency, self.batch.unwrap_or(1), OPERATION_BYTES + self.value_size()];
        let bytes_in_flight: u128 = factors.into_iter().map(|factor| factor as u128).product();
        let reason = if self.ops.iter().any(|phase| phase.data_set() != data_set) {
            "put, get and mixed, the YCSB workloads, transfer, and the txn workloads use different data: run them separately"
        } else if self.batch.is_some() && data_set != DataSet::Keys {
            "--batch requires the workload put, get or mixed"
        } else if self.batch.is_some() && etcd && skewed {
            "--batch on etcd requires uniform keys: etcd refuses two puts of a key in one call"
        } else if transfers && etcd {
            "the transfer workload requires RaftKV with the ledger plugin"
        } else if etcd && self.ops.contains(&Phase::Txn) {
            "etcd has no increments: use the workload txn-cas"
        } else if balances && !etcd && self.via != Via::Client {
            "the workloads txn and txn-cas require --via client"
        } else if (transfers || balances) && self.keys < 2 {
            "transfers require --keys 2 or more"
        } else if calls.is_some_and(|calls| calls < 1.0) {
            "--rate has to allow at least one call within --duration"
        } else if bytes_in_flight > MAX_BYTES_IN_FLIGHT {
            "the calls in flight would take more than 64 GiB: lower --concurrency, --batch or --value-size"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }

    /// The data that the phases work on.
    pub fn data_set(&self) -> DataSet {
        self.ops.first().map_or(DataSet::Keys, |phase| phase.data_set())
    }

    /// Bytes in a value, or in the longest command.
    pub fn value_size(&self) -> usize {
        self.value_size.unwrap_or(match self.data_set() {
            DataSet::Records => RECORD_BYTES,
            DataSet::Keys | DataSet::Accounts | DataSet::Balances => VALUE_BYTES,
            DataSet::Plugin => self.steps.iter().map(|step| step.payload.len()).max().unwrap_or(0),
        })
    }

    /// How a phase chooses its keys.
    pub fn distribution_of(&self, phase: Phase) -> Distribution {
        self.skew.distribution.unwrap_or(phase.distribution())
    }

    /// The skew of the distributions zipfian and latest.
    pub fn zipf_exponent(&self) -> f64 {
        self.skew.zipf_exponent
    }

    /// The rate of calls in an open loop.
    pub fn calls_per_second(&self) -> Option<f64> {
        self.rate.map(|rate| rate as f64 / self.batch.unwrap_or(1) as f64)
    }

    /// How long each phase runs before it is measured.
    pub fn warm_up(&self) -> Duration {
        WARM_UP.min(self.duration / 10)
    }
}

/// The system under test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Target {
    /// A RaftKV cluster with the default plugin.
    #[default]
    Raftkv,
    /// An etcd cluster.
    Etcd,
    /// A key-value bucket on three or more NATS servers with JetStream.
    Nats,
}

impl Target {
    /// Its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Raftkv => "raftkv",
            Self::Etcd => "etcd",
            Self::Nats => "nats",
        }
    }
}

/// How calls get to a RaftKV cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Via {
    /// Each as a gRPC call of its own, like any gRPC client's.
    #[default]
    Unary,
    /// Through RaftKV's client library, which all callers share.
    Client,
}

impl Via {
    /// Its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::Client => "client",
        }
    }
}

/// Which node a unary call goes to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Route {
    /// The caller's node, whatever the key.
    #[default]
    Any,
    /// The node that leads the key's shard.
    Leader,
}

impl Route {
    /// Its name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Leader => "leader",
        }
    }
}

/// How to print the figures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// A table for people.
    #[default]
    Text,
    /// One JSON object on one line.
    Json,
}

fn keyspace_name(text: &str) -> Result<String, String> {
    check_keyspace_name(text).map(|()| text.to_owned())
}

/// Parses a positive count.
fn count(text: &str) -> Result<usize, String> {
    at_most(text, 1, 1_000_000_000)
}

fn at_once(text: &str) -> Result<usize, String> {
    at_most(text, 1, MAX_AT_ONCE)
}

fn threads(text: &str) -> Result<usize, String> {
    at_most(text, 1, MAX_THREADS)
}

fn value_size(text: &str) -> Result<usize, String> {
    let bytes = size::parse(text).map_err(|error| error.to_string())?;
    at_most(&bytes.to_string(), 0, MAX_VALUE_BYTES)
}

fn at_most(text: &str, least: usize, most: usize) -> Result<usize, String> {
    match text.parse() {
        Ok(number) if (least..=most).contains(&number) => Ok(number),
        _ => Err(format!("not a number from {least} to {most}")),
    }
}

/// Parses a fraction from 0 to 1.
fn share(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err("not a number from 0 to 1".to_owned()),
    }
}

fn exponent(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(exponent) if (0.0..=10.0).contains(&exponent) => Ok(exponent),
        _ => Err("not a number from 0 to 10".to_owned()),
    }
}

/// Reads a duration above zero; a number without a unit is seconds.
fn duration(text: &str) -> Result<Duration, String> {
    match parse_or_seconds(text) {
        Ok(time) if !time.is_zero() && time <= LONGEST => Ok(time),
        Ok(_) => Err("not a time above zero and of at most 30 days".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests;
