//! Asks the nodes for their counters, history, locks and plugins' log lines, and merges the answers.

mod activity;
mod plugin_log;

use std::{collections::BTreeMap, sync::Arc};

use raft_kv_proto::v1::{LocksOrder, SlotLocksResponse};

use crate::{
    NodeHistory, ServiceError,
    agent::{Orders, oldest_locks},
    part::part,
};

pub use activity::{
    ClusterActivity, NodeActivity, OperationActivity, PluginActivity, ReplicaActivity,
    TransferActivity,
};
pub(crate) use plugin_log::NodeLog;
pub use plugin_log::{MAX_LOG_LINES, PluginLog, PluginLogLine};

part! {
    /// Shows all nodes to a caller that reaches only one of them.
    pub struct Inspection {
        uses meta, routing;
        takes orders: Arc<Orders>;
    }
}

impl Inspection {
    /// Asks a node for its last hour.
    ///
    /// # Errors
    /// If there is no such node.
    pub async fn node_history(&self, node: &str) -> Result<NodeHistory, ServiceError> {
        let copy = self.meta.copy().clone();
        copy.node_named(node)?;
        Ok(self.orders.history_of(node).await)
    }

    /// The oldest locks of a keyspace, or of all for the empty name. Asks all nodes: not for a hot path.
    ///
    /// # Errors
    /// If there is no such keyspace.
    pub async fn slot_locks(&self, keyspace: String) -> Result<SlotLocksResponse, ServiceError> {
        if !keyspace.is_empty()
            && self.routing.table().keyspaces().all(|space| *space.name != *keyspace)
        {
            return Err(ServiceError::NotFound { what: "keyspace".to_owned(), name: keyspace });
        }
        let (nodes, missing) =
            self.orders.ask_all::<SlotLocksResponse>(LocksOrder { keyspace }).await;
        let omitted: u64 = nodes.values().map(|node| node.omitted).sum();
        // An old and a new leader may both report a slot.
        let locks = nodes.into_values().flat_map(|node| node.locks);
        let locks = BTreeMap::from_iter(locks.map(|one| ((one.keyspace.clone(), one.slot), one)));
        let mut list = oldest_locks(locks.into_values().collect());
        list.omitted += omitted;
        list.missing_nodes = missing.into_keys().collect();
        Ok(list)
    }
}
