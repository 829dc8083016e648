//! The controller's only way to the cluster.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use raft_kv_formats::peer::{Order, OrderResponse, order::Kind};
use raft_kv_topology::{
    ShardChange,
    meta::{Change, MetaState},
};
use raft_lite::{Epoch, GroupId, NodeId, RequestError};

use crate::{
    error::ControlError,
    orders::{ChangeOutcome, Look},
};

/// The cluster, as one node sees it.
///
/// - A call does nothing until its future is polled.
/// - A call that fails, or whose future is dropped, may have taken effect, or may do so later.
/// - `within` bounds the search for a leader, not the wait for its answer. The search repeats an order
///   only if it certainly had no effect.
pub trait ClusterPort: Send + Sync {
    /// This node's copy of meta's state. It may be behind.
    fn state(&self) -> Arc<MetaState>;

    /// Resolves at the next change of that copy.
    fn state_changed(&self) -> BoxFuture<'_, ()>;

    /// Whether this node leads meta. For a moment two nodes may both say so.
    fn leads_meta(&self) -> bool;

    /// The cluster's time, in milliseconds since 1970.
    fn unix_ms(&self) -> u64;

    /// Whether a node is this one, or there is a connection to it.
    fn is_reachable(&self, node: &str) -> bool;

    /// Proposes a change to meta. On success it waits, for a bounded time, until the copy shows it.
    fn tell_meta(&self, change: Change) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Gives an order to a node, which may be this one.
    fn order(
        &self,
        node: NodeId,
        order: Order,
    ) -> BoxFuture<'_, Result<OrderResponse, RequestError>>;

    /// Gives an order to the node that leads a group.
    fn order_leader(
        &self,
        group: GroupId,
        kind: Kind,
        within: Duration,
    ) -> BoxFuture<'_, Result<OrderResponse, RequestError>>;

    /// Asks a shard's leader for the shard's state.
    fn look(&self, group: GroupId, within: Duration) -> BoxFuture<'_, Result<Look, RequestError>>;

    /// Proposes a change that is valid at `epoch` only. An unknown outcome is an error.
    fn change_shard<'a>(
        &'a self,
        group: GroupId,
        epoch: Epoch,
        change: &'a ShardChange,
        within: Duration,
    ) -> BoxFuture<'a, Result<ChangeOutcome, RequestError>>;

    /// Proposes an empty entry, which advances the replicated time of an idle shard.
    fn move_time_on(&self, group: GroupId) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Removes a plugin from the cluster, unless a replica needs it.
    fn delete_plugin<'a>(
        &'a self,
        name: &'a str,
        version: &'a str,
    ) -> BoxFuture<'a, Result<(), ControlError>>;

    /// Marks a point at which a test can delay or stop the controller.
    fn failpoint(&self, name: &'static str) -> BoxFuture<'_, ()>;

    /// Records an event in the node's metrics.
    fn record(&self, event: Event<'_>);
}

/// An event that the node's metrics show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event<'a> {
    /// The balancer has made a decision.
    Decision {
        /// The kind of operation.
        kind: &'static str,
        /// The rule that asked for it.
        reason: &'static str,
    },
    /// The guard takes a replica out of service.
    Fenced {
        /// The name of its shard.
        shard: &'a str,
    },
    /// The number of operations that make no progress now.
    StuckOperations(usize),
}
