//! What the controller's tasks share.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::RwLock;
use raft_kv_topology::{PluginId, meta::MetaState};
use raft_lite::GroupId;

use crate::{
    balance::BalancerConfig,
    observed::Observed,
    port::ClusterPort,
    runtime::Runtime,
    survey::{Survey, survey},
};

/// The first argument of every step.
pub(crate) struct Context {
    pub(crate) cluster: Arc<dyn ClusterPort>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) balancer: BalancerConfig,
    /// The plugin that the cluster's first shards ran.
    pub(crate) default_plugin: PluginId,
    /// What this node has seen of the others since it began to lead.
    pub(crate) observed: RwLock<Observed>,
}

impl Context {
    pub(crate) fn now(&self) -> Instant {
        self.runtime.now()
    }

    pub(crate) fn since(&self, earlier: Instant) -> Duration {
        self.now().saturating_duration_since(earlier)
    }

    pub(crate) async fn sleep(&self, time: Duration) {
        self.runtime.sleep_until(self.now() + time).await;
    }

    pub(crate) async fn survey(&self, copy: &MetaState, group: GroupId) -> Option<Survey> {
        survey(&*self.cluster, &*self.runtime, copy, group).await
    }
}
