//! The node as the controller (`raft-kv-controller`) sees it: the cluster, the clock and tasks.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use raft_kv_controller::{
    self as controller, ChangeOutcome, ClusterPort, ControlError, Event, Look, Restartable, Runtime,
};
use raft_kv_proto::v1::{NodeReport, Order, OrderResponse, SwitchTrial, order::Kind};
use raft_lite::{Epoch, GroupId, NodeId, RequestError};

use super::NodeAgent;
use crate::{
    failpoint,
    machine::ShardChange,
    meta::{Change, META_GROUP, MetaState},
    service::{CallOptions, ServiceError},
    storage::{Allowance, PluginId, ShardDescriptor},
    supervisor::supervise,
};

/// The real clock, and the runtime that the caller runs on.
pub(in crate::service) struct Tokio;

impl Runtime for Tokio {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep_until(deadline.into()))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }

    fn supervise(&self, name: &'static str, task: Restartable) -> BoxFuture<'static, ()> {
        Box::pin(supervise(name, task))
    }
}

impl NodeAgent {
    /// Drives operations whenever this node leads meta.
    pub fn control(self: Arc<Self>) -> BoxFuture<'static, ()> {
        let (balancer, default_plugin) = (self.balancer, self.info.default_plugin);
        Box::pin(controller::control(self, Arc::new(Tokio), balancer, default_plugin))
    }

    /// The reports of all nodes that can be reached.
    pub(in crate::service) async fn reports(&self) -> BTreeMap<String, NodeReport> {
        controller::reports(self, &Tokio).await
    }

    /// What switching a shard would do, tried at its leader.
    pub(in crate::service) async fn try_switch(
        &self,
        shard: &ShardDescriptor,
        plugin: &PluginId,
        allowance: Allowance,
        force: bool,
    ) -> Result<SwitchTrial, ServiceError> {
        let tried = controller::try_switch(self, shard.group, plugin, allowance, force).await;
        tried.map_err(|error| ServiceError::ShardUnavailable {
            shard: shard.name.clone(),
            reason: error.to_string(),
        })
    }
}

// `NodeAgent::name` is the inherent method wherever the trait has one of the same name.
impl ClusterPort for NodeAgent {
    fn state(&self) -> Arc<MetaState> {
        self.meta.copy().clone()
    }

    fn state_changed(&self) -> BoxFuture<'_, ()> {
        let mut changes = self.meta.subscribe();
        Box::pin(async move {
            // The sender lives as long as the meta watch.
            let _ = changes.changed().await;
        })
    }

    fn leads_meta(&self) -> bool {
        self.raft.leads_settled(META_GROUP)
    }

    fn unix_ms(&self) -> u64 {
        self.routing.unix_ms()
    }

    fn is_reachable(&self, node: &str) -> bool {
        self.routing.is_reachable(node)
    }

    fn tell_meta(&self, change: Change) -> BoxFuture<'_, Result<(), ControlError>> {
        let told = self.router.tell_meta(change);
        Box::pin(async move { told.await.map(drop).map_err(for_controller) })
    }

    fn order(
        &self,
        node: NodeId,
        order: Order,
    ) -> BoxFuture<'_, Result<OrderResponse, RequestError>> {
        Box::pin(NodeAgent::order(self, node, order))
    }

    fn order_leader(
        &self,
        group: GroupId,
        kind: Kind,
        within: Duration,
    ) -> BoxFuture<'_, Result<OrderResponse, RequestError>> {
        NodeAgent::order_leader(self, group, Order { kind: Some(kind) }, within)
    }

    fn look(&self, group: GroupId, within: Duration) -> BoxFuture<'_, Result<Look, RequestError>> {
        Box::pin(NodeAgent::look(self, group, within))
    }

    fn change_shard<'a>(
        &'a self,
        group: GroupId,
        epoch: Epoch,
        change: &'a ShardChange,
        within: Duration,
    ) -> BoxFuture<'a, Result<ChangeOutcome, RequestError>> {
        Box::pin(NodeAgent::change_shard(self, group, epoch, change, within))
    }

    fn move_time_on(&self, group: GroupId) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(async move {
            let route = self.routing.route_of(group).map_err(ControlError::Unavailable)?;
            let moved = self.router.move_time_on(&route, CallOptions::default()).await;
            moved.map_err(for_controller)
        })
    }

    fn delete_plugin<'a>(
        &'a self,
        name: &'a str,
        version: &'a str,
    ) -> BoxFuture<'a, Result<(), ControlError>> {
        let deleted = NodeAgent::delete_plugin(self, name, version);
        Box::pin(async move { deleted.await.map_err(for_controller) })
    }

    fn failpoint(&self, name: &'static str) -> BoxFuture<'_, ()> {
        Box::pin(failpoint::hit(name))
    }

    fn record(&self, event: Event<'_>) {
        match event {
            Event::Decision { kind, reason } => self.metrics.count_decision(kind, reason),
            Event::Fenced { shard } => self.metrics.count_fenced(shard),
            Event::StuckOperations(count) => self.metrics.set_stuck_operations(count),
        }
    }
}

/// Keeps the text, which users see as an operation's message.
fn for_controller(error: ServiceError) -> ControlError {
    match error {
        ServiceError::Conflict { message } => ControlError::Conflict(message),
        error => ControlError::Other(error.to_string()),
    }
}
