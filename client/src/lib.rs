//! The RaftKV client.
//!
//! [`RaftKVClient`] is a cheap handle that any number of tasks may clone and
//! use at once.
//!
//! ```no_run
//! use raft_kv_client::RaftKVClient;
//!
//! # async fn example() -> Result<(), raft_kv_client::Error> {
//! let client = RaftKVClient::new("http://127.0.0.1:5001").await?;
//! let version = client.put("key1", "value1").await?;
//! let value = client.get("key1").await?;
//! assert_eq!(value.as_deref(), Some(&b"value1"[..]));
//! client.compare_and_put("key1", version, "value2").await?;
//! for pair in client.scan("key").limit(10).collect().await? {
//!     println!("{:?} is at version {}", pair.key, pair.version);
//! }
//! client.delete("key1").await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Keyspaces
//! A client works on one keyspace: the one of [`ClientBuilder::keyspace`], else the user's home
//! keyspace, else `default`. [`RaftKVClient::keyspace`] gives a client of another one.
//!
//! # Transactions
//! [`RaftKVClient::atomic`], [`RaftKVClient::read_many`] and [`RaftKVClient::update`] act on many keys at
//! one moment. [`RaftKVClient::transaction`] does so for objects, and for the commands of any plugin.
//!
//! # Waiting for changes
//! [`RaftKVClient::watch`] follows keys, and [`RaftKVClient::wait`] is a long poll on any plugin.
//! `lock` and `election`, with the feature `lock`, build on it. They wait on connections of
//! their own, so they hold up no other request.
//!
//! # Routing
//! The client holds one HTTP/2 connection to each node it has asked. It learns
//! from the nodes which of them leads which shard, and sends each request for a
//! key straight to the leader of the key's shard. Nodes that no longer lead say
//! who does; when a leader cannot be reached, the client asks the others until
//! there is a new one. Without a routing table, and for batches, scans and stale reads, it asks
//! the first endpoint that answers, and that node forwards the request.
//!
//! Each request names the cluster that it is meant for, the first one that the client met. Where
//! the nodes' addresses lead to another cluster, as they may behind a port forward, its nodes
//! refuse the request, and the endpoints given forward it instead. They also do where those
//! addresses cannot be reached. With [`ClientBuilder::direct`] off, no other address is tried.
//!
//! # Coalescing
//! The single-key requests of all tasks share one long-lived stream to each node. A lone request is
//! sent at once; requests that are ready together, or that arrive while the connection is busy, are
//! sent together. A hundred tasks with a request each are thus far cheaper than a hundred calls,
//! without any setting. Callers wait when a node's queue is full. Requests of more than 256 KiB use
//! unary calls.
//!
//! # Exactly once
//! A write carries the client's session and a sequence number, and the cluster records its outcome.
//! So writes, like reads, are retried when a node fails or does not answer, and still take effect
//! once. An error of the request itself, such as [`Error::VersionMismatch`], is final.
//!
//! # Deadlines
//! [`ClientBuilder::request_timeout`] bounds a request with all its attempts. An
//! attempt that takes longer than a second or two, or half of that time, is
//! followed by another, elsewhere if the node is silent. [`Error::may_have_taken_effect`]
//! says after which errors the outcome of a write is unknown.

#![warn(missing_docs)]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "a test may panic"))]

mod admin;
mod agreement;
mod atomic;
mod attempts;
mod batch;
mod call;
mod channel;
mod client;
#[cfg(feature = "clap")]
mod credentials;
pub mod duration;
mod endpoint;
mod error;
mod failure;
mod handles;
mod health;
mod identity;
mod keyspace;
#[cfg(feature = "lock")]
mod lock;
mod object_type;
mod objects;
mod operation;
mod outbox;
mod pipeline;
mod proxy;
mod request;
mod resume;
mod routing;
mod rpc;
mod scan;
#[cfg(feature = "clap")]
#[doc(hidden)]
pub mod scripting;
mod session;
pub mod size;
mod timers;
mod transaction;
mod ttl;
mod update;
mod value;
#[cfg(feature = "clap")]
pub mod variables;
mod views;
mod wait;
mod watch;

pub use admin::{
    Activation, ActivationPreview, Admin, Before, Change, ChangeStream, ClusterState,
    CreatedKeyspace, Grantee, Grants, JoinToken, NewKeyspace, NewToken, OldTokens, PluginDetails,
    Quota, RebuildPreview, RecordFolder, Recording, Removal, Rollback, ShardCheck, ShardStream,
    TimeChange, Upload, UserRights, Users,
};
pub use atomic::{Atomic, AtomicOutcome};
pub use client::{ClientBuilder, RaftKVClient};
#[cfg(feature = "clap")]
pub use credentials::{CredentialError, CredentialFlags, Credentials};
pub use endpoint::{Endpoint, IntoEndpoints};
pub use error::{Error, Result};
pub use keyspace::KeyspaceInfo;
#[cfg(feature = "lock")]
pub use lock::{Election, Lease, Lock, LockOptions, Observer};
pub use objects::{Objects, Subscription};
pub use operation::{Operation, Outcome, PutOptions};
pub use raft_kv_proto::keyspace::EventMode;
pub use raft_kv_proto::object::ObjectError;
pub use raft_kv_proto::v1::{
    ActiveShard, ClockStatus, FailedReplica, LevelStatus, LogLevelResponse, PluginInfo,
    PluginManifest, PluginView, RemovalPreview, RowSample, ShardReplica, ShardStatus, ShardTrial,
    SlotRange, StatusResponse, SwitchFinding, plugin_error::Kind as PluginErrorKind,
};
pub use raft_kv_proto::v1::{
    AuthSettings, AuthStatus, ClusterUser, Confirmation, ImportUsersRequest, ImportUsersResponse,
    ImportedToken, KeyspaceRoles, UnconfirmedNode, UserChange, UserList, UserRoles, UserToken,
    WhoAmIResponse,
};
pub use raft_kv_proto::v1::{
    BacklogsResponse, CallLogLine, CallLogRequest, CallLogResponse, ClusterFault,
    DescribeObjectsResponse, FailedRuns, FailingTimer, FailingTimersRequest, FailingTimersResponse,
    KeyspaceBacklog, ListObjectsResponse, ListRunsRequest, ListRunsResponse, OutboxMessage,
    OutboxRequest, OutboxResponse, PluginLogLine, ShowObjectRequest, SlotLock, SlotLocksResponse,
    WorkflowRun,
};
pub use raft_kv_proto::v1::{
    HistorySpan, ListHistoryResponse, OpenMomentResponse, PurgeHistoryResponse, PurgingNode,
    RestoreObjectResponse,
};
pub use raft_kv_proto::v1::{MethodCounts, PollCallsResponse, RecordedCall};
pub use raft_kv_tls::{ClientTls, TlsError};
pub use scan::{Scan, ScanPages, ScanStream};
pub use transaction::{Call, CallHandle, Committed, Transaction, TransactionError};
pub use ttl::{InvalidTtl, parse_ttl};
pub use value::{IntoBytes, KeyValue, Version, Versioned};
pub use views::{
    ClusterKeyspace, ClusterNode, ClusterOperation, ClusterShard, ClusterZone, OperationState,
};
pub use watch::{Event, EventKind, Watch, WatchOptions};

/// Compiles the code in the guide.
#[cfg(all(doctest, feature = "lock"))]
#[doc = include_str!("../../docs/rust-client.md")]
struct Guide;
