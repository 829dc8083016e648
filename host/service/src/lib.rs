//! The service layer of a node: handles client requests independently of their protocol.
//!
//! A request is validated, routed (key → slot → shard), proposed or read through
//! the shard's Raft group, and answered with one vocabulary of errors. [`metrics`] counts the requests.
//!
//! *Architecture invariant:* this crate never knows how a request arrived: it has no server, and no
//! HTTP type. It calls other nodes only through `raft-kv-peer`, and names tonic only for the stream
//! of pages that such a call returns.
//!
//! This file has the vocabulary that the parts share. A part uses only parts that are listed before it,
//! so no `Arc` forms a cycle:
//!
//! 1. [`MetaWatch`]: the copy of the cluster's state.
//! 2. [`Routing`]: the routing table and the leaders.
//! 3. [`Admission`]: limits and budgets.
//! 4. `Gate`: the queues at locked slots. [`Proposals`]: the way to a shard's leader. [`Endpoints`]: outside
//!    services. `FuelAdviser`: the remedy for a call that ran out of fuel.
//! 5. `Reads`: snapshots, queries and recorded outcomes. `MetaClient`: changes of the cluster's state.
//! 6. `Writes`: callers' commands for one shard. [`Transactions`]. [`Couriers`]: messages and outside calls.
//! 7. [`RequestRouter`]: commands and queries for any plugin. It constructs 4 to 6.
//! 8. [`KvFront`], [`ObjectFront`], [`WatchFront`], [`WaitFront`], [`PluginKeeper`] and [`UserFeed`], which do not know
//!    each other.
//! 9. [`LiveFront`]: live queries. The parts in [`NodeAgent`]: orders between nodes, the controller, this node's
//!    replicas and health, and the outbox.
//! 10. The parts in [`AdminFront`]: operations and views, one part for each subject.

#![forbid(unsafe_code)]

mod access;
mod admin;
mod admission;
mod agent;
mod caller;
mod courier;
mod endpoints;
mod enforcement;
mod error;
mod gate;
mod handles;
mod inventory;
mod kv;
mod live;
mod meta_client;
mod meta_watch;
pub mod metrics;
mod moments;
mod objects;
mod out_of_fuel;
mod part;
mod plugins;
mod proposals;
mod reads;
mod request;
mod retry;
mod router;
mod routing;
mod transactions;
mod unsettled;
mod user_feed;
mod view;
mod waiting;
mod wakes;
mod watch;
mod writes;
mod zone_store;

use std::{path::PathBuf, sync::Arc, time::Instant};

use bytes::Bytes;
use raft_kv_engine::Machine;
use raft_kv_peer::{Levels, Network};
use raft_kv_storage::PluginId;
use raft_lite::{MultiRaft, NodeId};

use crate::metrics::Metrics;

pub use crate::metrics::OperationKind;
pub use access::Caller;
pub use admin::*;
pub use admission::{Admission, Answers, Pacer, RequestLimits, Share, heavy_cpu_percent};
pub use agent::{
    COPY_FILE, Control, Dispatcher, Health, HeldRuns, History, Leaderships, LevelKeeper, LevelView,
    MergeEnder, NodeAgent, NodeHistory, NodeSample, OutboxAction, OutboxFront, Reconciler,
    RunFront, TableKeeper, ZoneKeeper,
};
pub use caller::{
    current_keyspace, request_id_of, with_caller, with_deadline, with_keyspace, with_request_id,
};
pub use courier::{Backlog, Couriers, Trouble};
pub use endpoints::{Endpoint, Endpoints, calls};
pub use enforcement::{NodeAccess, UserDoubt};
pub use error::{FailureKind, ServiceError};
pub use inventory::{Entries, Entry, Inventory};
pub use kv::{
    AtomicReply, AtomicRequest, AtomicTransaction, Compare, Condition, Expected, IncrementTerms,
    KvFront, KvKind, Number, Operation, OperationReply, Pair, PutTerms, ScanRequest, Scanner,
    Versioned,
};
pub use live::{LiveFront, LiveOutcome, LiveUpdate, MAX_LIVE_RESULT_BYTES, Subscription};
pub use meta_watch::MetaWatch;
pub use moments::Moments;
pub use objects::{
    Action, Described, EndUser, KeyPage, ListRequest, MethodCall, NamedCall, ObjectFront,
    ShowRequest, Visitor,
};
pub use plugins::{
    ActiveShard, Plugin, PluginKeeper, PluginView, describe_module, describe_plugin,
    upgrade_command,
};
pub use proposals::Proposals;
pub use raft_kv_controller::BalancerConfig;
pub use raft_kv_sandbox::MAX_MODULE_BYTES;
pub use raft_kv_storage::SlotRange;
pub use raft_kv_topology::{
    ETCD_PLUGIN, KeyspaceId,
    meta::{Activation, OperationId, Request as OperationRequest},
};
pub use request::{Request, RequestKind, RequestTerms};
pub use router::{RequestRouter, ShardRequests, timers::TimerAction};
pub use routing::{ClusterMember, KeyspaceRoute, LeaderRoute, Routing, RoutingTable, ShardRoute};
pub use transactions::{TransactionCall, TransactionError, Transactions};
pub use user_feed::{UserFeed, UsersInForce};
pub use waiting::*;
pub use wakes::*;
pub use watch::{
    DEFAULT_PROGRESS, EventKind, WatchBatch, WatchEvent, WatchFront, WatchRequest, Watcher,
};

/// The plugin's response to one command or query.
type Reply = Result<Bytes, ServiceError>;

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// It sees every write acknowledged before it was asked.
    #[default]
    Linearizable,
    /// It sees some earlier state of this node's replica.
    Stale,
}

/// Options of any request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallOptions {
    /// If another node leads the shard, return an error instead of forwarding.
    pub direct: bool,
    /// The caller waits no longer than this.
    pub deadline: Option<Instant>,
    /// The authenticated user; none if the node has no users, or asks on its own behalf.
    pub caller: Option<Caller>,
    /// The keyspace, resolved once for the request and all its retries.
    pub keyspace: KeyspaceId,
    /// The caller says that its commands free space, so they pass the byte quota and a nearly full disk.
    pub makes_room: bool,
    /// A front of the node exempts this from the keyspace's quotas. No request can set it.
    pub is_exempt: bool,
    /// etcd's front has checked this against the keyspace's own users. No request can set it.
    pub is_of_etcd_front: bool,
}

/// Options of a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    pub call: CallOptions,
    /// Identifies the write, so that retries are deduplicated.
    pub once: Option<Once>,
}

/// A write's deduplication id: it takes effect once despite retries. See `Once` in `kv.proto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Once {
    /// The client's session; not 0.
    pub session: u64,
    /// Its number within the session.
    pub sequence: u64,
    /// The write's expiry time, by the cluster's clock; not 0.
    pub not_after_ms: u64,
    /// The client needs no results below this sequence number.
    pub acked_below: u64,
    /// The node has derived it from an idempotency key, so the caller could not choose its numbers.
    pub is_of_key: bool,
}

/// This node's identity.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    pub node_id: String,
    /// The number that raft-lite knows it by.
    pub number: NodeId,
    pub cluster_id: String,
    /// The advertised `host:port`.
    pub address: String,
    /// Number of slots of the keyspace `default`.
    pub slots: u32,
    /// The plugin that the cluster was bootstrapped with.
    pub default_plugin: PluginId,
    pub data_folder: PathBuf,
    pub started: Instant,
}

/// The layers below the parts. Each part takes the handles that it needs when it is constructed.
pub struct LocalNode {
    /// The node's Raft groups.
    pub raft: Arc<MultiRaft>,
    pub network: Arc<Network>,
    /// The state machine of all groups.
    pub machine: Arc<Machine>,
    /// The node's feature levels.
    pub levels: Arc<Levels>,
    pub metrics: Arc<Metrics>,
    pub info: NodeInfo,
}
