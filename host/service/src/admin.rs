//! The admin front: handles operators' requests about a node and the cluster.
//!
//! It validates and begins operations, lets nodes join, and builds the views, readiness and metrics.
//! It has no durable state of its own.

mod backup;
mod cluster;
mod confirmation;
mod differences;
mod faults;
mod history;
mod inspection;
mod join;
mod keyspace;
mod lacking;
mod operation;
mod placement;
mod readiness;
mod recordings;
mod scrape;
mod shard;
mod shipped;
mod status;
mod switch;
mod users;

use std::sync::Arc;

use super::{
    Inventory, LevelKeeper, LocalNode, NodeAgent, PluginKeeper, RequestRouter, ServiceError,
    meta_client::{AdminCall, MetaClient},
};

pub use backup::{BackupFront, BackupStream, ShardStream};
pub use cluster::{
    ClusterFront, ClusterView, FailedReplica, KeyspaceView, NodeView, OperationView, ShardView,
    ZoneView,
};
pub use confirmation::Confirmations;
pub use differences::Differences;
pub use faults::Faults;
pub use history::{ChangeStream, HistoryFront, OpenMoment};
pub(super) use inspection::NodeLog;
pub use inspection::{
    ClusterActivity, Inspection, MAX_LOG_LINES, NodeActivity, OperationActivity, PluginActivity,
    PluginLog, PluginLogLine, ReplicaActivity, TransferActivity,
};
pub use join::{JoinFront, JoinProof, NewJoinToken};
pub use keyspace::KeyspaceFront;
pub use operation::{OperationFront, RemovalPreview, split_request};
pub use placement::Placement;
pub use readiness::{Readiness, UnavailableShard};
pub use recordings::{CallPoll, Recordings};
pub use scrape::Scraper;
pub use shard::{Checksum, RebuildPreview, ReplicaView, ShardFront, TimeChange};
pub use status::{MemberStatus, NodeStatus, ShardStatus, Slots, StatusFront};
pub use switch::{DryRun, ShardTrial, SwitchFront, SwitchOptions, TenantLimits, canary_of};
pub use users::UserFront;

/// The parts of a node's admin front, one for each subject. None of them knows this type.
pub struct AdminFront {
    pub cluster: Arc<ClusterFront>,
    pub operations: Arc<OperationFront>,
    pub keyspaces: Arc<KeyspaceFront>,
    pub placement: Arc<Placement>,
    pub shards: Arc<ShardFront>,
    pub switches: Arc<SwitchFront>,
    pub plugins: Arc<PluginKeeper>,
    pub joins: Arc<JoinFront>,
    pub level: Arc<LevelKeeper>,
    pub users: Arc<UserFront>,
    pub confirmations: Arc<Confirmations>,
    pub backups: Arc<BackupFront>,
    pub history: Arc<HistoryFront>,
    pub status: Arc<StatusFront>,
    pub readiness: Arc<Readiness>,
    pub faults: Arc<Faults>,
    pub differences: Arc<Differences>,
    pub inspection: Arc<Inspection>,
    pub recordings: Arc<Recordings>,
    pub scraper: Arc<Scraper>,
    node_id: String,
    meta_client: Arc<MetaClient>,
}

impl AdminFront {
    /// `inventory` gives the files and settings that are in force on this node.
    pub fn new(
        node: &LocalNode,
        router: &RequestRouter,
        plugins: &Arc<PluginKeeper>,
        agent: &NodeAgent,
        tenant_limits: TenantLimits,
        inventory: impl Fn() -> Inventory + Send + Sync + 'static,
    ) -> Self {
        let layers = (node, router);
        let NodeAgent { orders, zones, level, cuts, locks, backlogs, .. } = agent;
        let confirmations = Confirmations::new(layers);
        let placement = Placement::new(layers, orders, zones);
        let keyspaces =
            KeyspaceFront::new(layers, orders, zones, plugins, &placement, &confirmations);
        let shards = ShardFront::new(layers, orders);
        let switches = SwitchFront::new(layers, orders, plugins, &tenant_limits);
        let readiness = Readiness::new(layers);
        let faults = Faults::new(layers, &confirmations);
        let differences = Differences::new(layers, &(Arc::new(inventory) as _));
        let backups = BackupFront::new(layers, orders, cuts, &confirmations);
        let history = HistoryFront::new(layers, orders, cuts, &backups);
        AdminFront {
            cluster: ClusterFront::new(layers, orders, level, &faults),
            operations: OperationFront::new(
                layers, &placement, &keyspaces, &shards, &switches, &history,
            ),
            plugins: Arc::clone(plugins),
            joins: JoinFront::new(layers),
            level: Arc::clone(level),
            users: UserFront::new(layers, &confirmations),
            status: StatusFront::new(layers),
            inspection: Inspection::new(layers, orders),
            recordings: Recordings::new(layers, orders, &switches),
            scraper: Scraper::new(
                layers,
                &readiness,
                &differences,
                &confirmations,
                locks,
                backlogs,
            ),
            node_id: node.info.node_id.clone(),
            meta_client: Arc::clone(&router.meta_client),
            backups,
            history,
            keyspaces,
            placement,
            shards,
            switches,
            confirmations,
            readiness,
            faults,
            differences,
        }
    }

    /// This node's id.
    pub fn node_id(&self) -> &str {
        &self.node_id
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
