//! The admin front: handles operators' requests about a node and the cluster.
//!
//! It validates and begins operations, lets nodes join, and builds the views, readiness and metrics.
//! It has no durable state of its own.

mod activation;
mod activity;
mod backup;
mod checksum;
mod cluster;
mod confirmation;
mod cut;
mod differences;
mod dry_run;
mod faults;
mod grants;
mod join;
mod join_token;
mod keyspace;
mod lacking;
mod leader_zone;
mod leftovers;
mod placement;
mod plugin_log;
mod readiness;
mod replication;
mod restore;
mod scrape;
mod set_time;
mod shipped;
mod status;
mod survey;
mod target_disk;
mod tenant_limits;
mod users;

use std::sync::{Arc, atomic::AtomicBool};

use raft_kv_engine::Machine;
use raft_kv_peer::Network;
use raft_lite::MultiRaft;

use super::{
    LocalNode, NodeInfo, ServiceError, Transactions,
    admission::Admission,
    agent::{LevelKeeper, NodeAgent},
    meta_client::{AdminCall, MetaClient},
    meta_watch::MetaWatch,
    plugins::PluginKeeper,
    proposals::Proposals,
    reads::Reads,
    router::RequestRouter,
    routing::Routing,
};
use crate::metrics::Metrics;

pub use activation::{SwitchOptions, canary_of};
pub use activity::{
    ClusterActivity, NodeActivity, OperationActivity, PluginActivity, ReplicaActivity,
};
pub use backup::{BackupFront, ShardStream};
pub use checksum::Checksum;
pub use cluster::{
    ClusterView, FailedReplica, KeyspaceView, NodeView, OperationView, ShardView, ZoneView,
    split_request,
};
pub use dry_run::{DryRun, ShardTrial};
pub use join_token::{JoinProof, NewJoinToken};
pub(super) use plugin_log::NodeLog;
pub use plugin_log::{MAX_LOG_LINES, PluginLog, PluginLogLine};
pub use readiness::UnavailableShard;
pub use set_time::TimeChange;
pub use status::{MemberStatus, NodeStatus, ShardStatus, Slots};
pub use survey::{RebuildPreview, ReplicaView};
pub use tenant_limits::TenantLimits;
pub use users::UserFront;

/// A node's admin front. See the module.
pub struct AdminFront {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    machine: Arc<Machine>,
    metrics: Arc<Metrics>,
    info: NodeInfo,
    meta: Arc<MetaWatch>,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
    proposals: Arc<Proposals>,
    reads: Arc<Reads>,
    meta_client: Arc<MetaClient>,
    transactions: Arc<Transactions>,
    plugins: Arc<PluginKeeper>,
    agent: Arc<NodeAgent>,
    /// Whether this node has reached another since its start, or needed none.
    has_had_contact: AtomicBool,
    full_nodes: placement::FullNodes,
    outage: replication::Outage,
    comparisons: differences::Comparisons,
    tenant_limits: TenantLimits,
}

impl AdminFront {
    pub fn new(
        node: &LocalNode,
        router: Arc<RequestRouter>,
        plugins: Arc<PluginKeeper>,
        agent: Arc<NodeAgent>,
    ) -> Self {
        AdminFront {
            raft: Arc::clone(&node.raft),
            network: Arc::clone(&node.network),
            machine: Arc::clone(&node.machine),
            metrics: Arc::clone(&node.metrics),
            info: node.info.clone(),
            meta: Arc::clone(&router.meta),
            routing: Arc::clone(&router.routing),
            admission: Arc::clone(&router.admission),
            proposals: Arc::clone(&router.proposals),
            reads: Arc::clone(&router.reads),
            meta_client: Arc::clone(&router.meta_client),
            transactions: Arc::clone(&router.transactions),
            plugins,
            agent,
            has_had_contact: AtomicBool::new(false),
            full_nodes: placement::FullNodes::default(),
            outage: replication::Outage::default(),
            comparisons: differences::Comparisons::default(),
            tenant_limits: TenantLimits::default(),
        }
    }

    /// This node's id.
    pub fn node_id(&self) -> &str {
        &self.info.node_id
    }

    /// The keeper of this node's modules, which takes uploads and lists plugins.
    pub fn plugins(&self) -> &PluginKeeper {
        &self.plugins
    }

    /// The keeper of the cluster's feature level.
    pub fn level(&self) -> LevelKeeper<'_> {
        LevelKeeper::of(&self.agent)
    }

    /// Deletes a plugin from the cluster.
    ///
    /// # Errors
    /// If there is no such plugin, or a shard or a replica may still need it.
    pub async fn delete_plugin(&self, name: &str, version: &str) -> Result<(), ServiceError> {
        let call = AdminCall::new(
            &self.meta_client,
            "delete plugin",
            &[name.as_bytes(), version.as_bytes()],
        );
        call.apply(self.agent.check_plugin_deletion(name, version).await).await?;
        Ok(())
    }

    /// Runs an idempotent `action` unless an earlier attempt of this call has recorded its outcome.
    /// `name` and `arguments` identify the call.
    ///
    /// # Errors
    /// The first attempt's, or that the request id was used for another call.
    pub async fn once<T: prost::Message + Default>(
        &self,
        name: &str,
        arguments: &[&[u8]],
        action: impl Future<Output = Result<T, ServiceError>>,
    ) -> Result<T, ServiceError> {
        AdminCall::new(&self.meta_client, name, arguments).perform(Ok(()), |()| action).await
    }
}
