//! Connections and calls to the system under test: RaftKV, etcd or NATS.
//!
//! `unary` sends plain gRPC calls to any RaftKV node and `leaders` to the leader of the key's
//! shard, and `etcd` to etcd, all over connections from `channels`. `library` and `nats` use the client
//! libraries of RaftKV and NATS. Each returns a call's outcome as an [`Answer`].

mod channels;
mod etcd;
mod leaders;
mod library;
#[cfg(feature = "nats")]
mod nats;
#[cfg(not(feature = "nats"))]
#[path = "cluster/no_nats.rs"]
mod nats;
mod unary;
mod watches;

use std::{error::Error, pin::Pin, time::Duration};

use bytes::Bytes;
use raft_kv_client::{Endpoint, duration};
use tokio::time::timeout;

pub use channels::Unreachable;
pub use leaders::NoLeaders;
pub use library::client;
pub use watches::{CannotWatch, Watch, next_response, open_watches};

use crate::{
    accounts::Payment,
    args::{Args, Route, Target, Via},
    workload::Operation,
};
use channels::Channels;
use etcd::Etcd;
pub use etcd::MAX_TXN_OPERATIONS;
use leaders::{Leaders, ToLeaders};
use library::Library;
use nats::Nats;
use unary::Unary;

/// The kind of a failure that the plugin caused.
const PLUGIN_ERROR: &str = "PluginError";

/// Preloading the keys failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot load the keys: {0} (--no-load skips this step)")]
pub struct CannotLoad(pub String);

/// The nodes that answer, and connections to them.
#[derive(Debug)]
pub struct Cluster {
    /// The reachable endpoints; all endpoints if the client library manages the connections.
    pub endpoints: Vec<Endpoint>,
    /// The endpoints that do not answer, and why.
    pub unreachable: Vec<(Endpoint, String)>,
    /// Assigned to callers round-robin.
    connections: Vec<Connection>,
    /// Used instead of `connections` with `--route leader`.
    leaders: Option<Leaders>,
}

impl Cluster {
    /// Connects to the nodes. A connection that breaks later is re-established.
    ///
    /// # Errors
    /// If no endpoint answers within the timeout of a call.
    pub async fn connect(args: &Args) -> Result<Self, Unreachable> {
        if args.via == Via::Client {
            let library = Library::connect(args).await?;
            return Ok(Self {
                endpoints: args.endpoints.clone(),
                unreachable: Vec::new(),
                connections: vec![Connection::Library(library)],
                leaders: None,
            });
        }
        if args.target != Target::Raftkv {
            return Self::connect_to_peer(args).await;
        }
        let Channels { channels, answering, unreachable } = Channels::connect(args).await?;
        let leaders = (args.route == Route::Leader).then(|| Leaders::new(&channels, args));
        let unary = |channel| {
            Connection::Unary(Unary::new(channel, args.timeout, unary::Heading::new(args)))
        };
        let connections = channels.into_iter().map(unary).collect();
        Ok(Self { endpoints: answering, unreachable, connections, leaders })
    }

    /// Connects to etcd or NATS, spreading the connections round-robin over the endpoints.
    async fn connect_to_peer(args: &Args) -> Result<Self, Unreachable> {
        let wanted = args.concurrency.min(args.endpoints.len() * args.connections);
        let mut connections = Vec::new();
        for endpoint in args.endpoints.iter().cycle().take(wanted) {
            connections.push(if args.target == Target::Nats {
                Connection::Nats(Nats::connect(endpoint, args).await?)
            } else {
                Connection::Etcd(Box::new(Etcd::connect(endpoint, args).await?))
            });
        }
        let endpoints = args.endpoints.clone();
        Ok(Self { endpoints, unreachable: Vec::new(), connections, leaders: None })
    }

    /// Looks up the shards' leaders, if calls are routed to them.
    ///
    /// # Errors
    /// If a shard has no leader, or one that cannot be reached.
    pub async fn begin_phase(&mut self) -> Result<(), NoLeaders> {
        match &mut self.leaders {
            Some(leaders) => leaders.find().await,
            None => Ok(()),
        }
    }

    /// The connection that a caller uses in a phase.
    pub fn connection_of(&self, caller: usize) -> Connection {
        match &self.leaders {
            Some(leaders) => Connection::ToLeaders(leaders.connections_of(caller)),
            None => self.any_connection(caller),
        }
    }

    /// A connection that accepts batches of arbitrary keys.
    pub fn any_connection(&self, turn: usize) -> Connection {
        self.connections[turn % self.connections.len()].clone()
    }

    /// How many connections the callers are spread over.
    pub fn connections(&self) -> usize {
        self.connections.len()
    }
}

/// A connection of any kind. Clones share it.
#[derive(Clone, Debug)]
pub enum Connection {
    Unary(Unary),
    ToLeaders(ToLeaders),
    Library(Library),
    Etcd(Box<Etcd>),
    Nats(Nats),
}

impl Connection {
    /// Carries out one operation with a call of its own.
    pub async fn single(&mut self, operation: Operation) -> Answer {
        match self {
            Self::Unary(unary) => unary.single(operation).await,
            Self::ToLeaders(leaders) => leaders.single(operation).await,
            Self::Library(library) => library.single(operation).await,
            Self::Etcd(etcd) => etcd.single(operation).await,
            Self::Nats(nats) => nats.single(operation).await,
        }
    }

    /// Carries out many operations, of different keys, with one call.
    pub async fn batch(&mut self, operations: Vec<Operation>) -> Answer {
        match self {
            Self::Unary(unary) => unary.batch(operations).await,
            Self::ToLeaders(_) => unreachable!("a batch has no single leader: Args::check"),
            Self::Library(library) => library.batch(operations).await,
            Self::Etcd(etcd) => etcd.batch(operations).await,
            Self::Nats(nats) => nats.batch(operations).await,
        }
    }

    /// Reads up to `records` of YCSB's records whose keys follow `after`.
    pub async fn scan(&mut self, after: Bytes, records: u64) -> Answer {
        match self {
            Self::Unary(unary) => unary.scan(after, records).await,
            // A scan reads all shards, so any leader is as good as another.
            Self::ToLeaders(leaders) => leaders.of_key(&after).scan(after, records).await,
            Self::Library(library) => library.scan(after, records).await,
            Self::Etcd(etcd) => etcd.scan(after, records).await,
            Self::Nats(_) => unreachable!("NATS has no scans: Args::check"),
        }
    }

    /// Transfers by one transaction of two increments.
    pub async fn pay(&mut self, payment: Payment) -> Answer {
        match self {
            Self::Library(library) => library.pay(payment).await,
            _ => unreachable!("txn requires the client library: Args::check"),
        }
    }

    /// Reads both accounts, and writes them if they are unchanged. Tries again until the timeout.
    pub async fn pay_by_versions(&mut self, payment: Payment) -> Answer {
        match self {
            Self::Library(library) => library.pay_by_versions(payment).await,
            Self::Etcd(etcd) => etcd.pay_by_versions(payment).await,
            _ => unreachable!("txn-cas requires the client library or etcd: Args::check"),
        }
    }

    /// An account's value, which is empty if its key is missing.
    pub async fn value(&mut self, key: Bytes) -> Result<Bytes, String> {
        match self {
            Self::Library(library) => library.value(key).await,
            Self::Etcd(etcd) => etcd.value(key).await,
            _ => unreachable!("accounts require the client library or etcd: Args::check"),
        }
    }

    /// Runs a command of the cluster's plugin.
    pub async fn apply(&mut self, key: Bytes, command: Bytes) -> Answer {
        match self {
            Self::Unary(unary) => unary.apply(key, command).await,
            Self::ToLeaders(leaders) => leaders.of_key(&key).apply(key, command).await,
            Self::Library(library) => library.apply(key, command).await,
            Self::Etcd(_) | Self::Nats(_) => unreachable!("only RaftKV has plugins: Args::check"),
        }
    }

    /// Runs a linearizable query of the cluster's plugin.
    pub async fn query(&mut self, key: Bytes, request: Bytes) -> Answer {
        match self {
            Self::Unary(unary) => unary.query(key, request).await,
            Self::ToLeaders(leaders) => leaders.of_key(&key).query(key, request).await,
            Self::Library(library) => library.query(key, request).await,
            Self::Etcd(_) | Self::Nats(_) => unreachable!("only RaftKV has plugins: Args::check"),
        }
    }
}

/// The outcome of a call.
#[derive(Debug, Default)]
pub struct Answer {
    /// Operations that succeeded.
    pub done: u64,
    /// Successful gets that found no key.
    pub missing: u64,
    pub failures: Vec<Failure>,
}

/// Why operations failed.
#[derive(Debug)]
pub struct Failure {
    /// The detail's name, the gRPC code, `Timeout`, or `Connection`.
    pub kind: String,
    pub message: String,
    /// The number of operations with this failure.
    pub operations: u64,
}

impl Answer {
    /// Whether the plugin ran the call, and failed it.
    pub fn is_refusal(&self) -> bool {
        self.failures.iter().any(|failure| failure.kind == PLUGIN_ERROR)
    }

    /// The answer to a command that succeeded.
    fn applied() -> Self {
        Self { done: 1, ..Self::default() }
    }

    /// The answer to a scan that read this many records.
    fn scanned(records: usize) -> Self {
        Self { done: 1, missing: u64::from(records == 0), ..Self::default() }
    }

    /// Counts a put.
    fn put(&mut self) {
        self.done += 1;
    }

    /// Counts a get, of a key that exists or not.
    fn got(&mut self, found: bool) {
        self.done += 1;
        self.missing += u64::from(!found);
    }

    /// Counts an operation of a batch that failed for a reason of its own.
    fn refused(&mut self, broken: Broken) {
        self.failures.push(broken.into_failure(1));
    }
}

/// The error of a whole call or of one operation. Each kind of connection converts its errors to
/// this.
#[derive(Debug)]
struct Broken {
    kind: String,
    message: String,
}

impl Broken {
    fn new(kind: impl Into<String>, message: impl Into<String>) -> Self {
        Self { kind: kind.into(), message: message.into() }
    }

    fn no_funds() -> Self {
        Self::new("NoFunds", "an account is missing, or holds less than the amount")
    }

    fn into_failure(self, operations: usize) -> Failure {
        Failure { kind: self.kind, message: self.message, operations: operations as u64 }
    }
}

/// A call's answer. If the call broke, all its `operations` count as failed.
fn answer_of(operations: usize, result: Result<Answer, Broken>) -> Answer {
    result.unwrap_or_else(|broken| Answer {
        failures: vec![broken.into_failure(operations)],
        ..Answer::default()
    })
}

/// Awaits a call; after `limit` all its `operations` count as failed. The caller pins the call,
/// so that its large future is not copied, whichever system it goes to.
async fn within(
    limit: Duration,
    operations: usize,
    call: Pin<&mut impl Future<Output = Result<Answer, Broken>>>,
) -> Answer {
    let in_time = timeout(limit, call).await;
    let late =
        || Err(Broken::new("Timeout", format!("no answer within {}", duration::format(limit))));
    answer_of(operations, in_time.unwrap_or_else(|_| late()))
}

/// A failed gRPC call's message and kind.
fn reason(status: tonic::Status) -> String {
    let Broken { kind, message } = status.into();
    format!("{message} ({kind})")
}

/// The message of an error's root cause.
fn root(error: &(dyn Error + 'static)) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
