//! The admin API's views of nodes, keyspaces, shards and operations.

use bytes::Bytes;
use serde::Serializer;

use crate::{
    admin::{faults::Fault, readiness::UnavailableShard, status::Slots},
    agent::LevelView,
    plugins::Plugin,
    view::{IntoField, views},
};

raft_kv_proto::cluster_views!(views);

views! {
    /// A quarantined replica. It is rebuilt from the others if they work.
    #[derive(Clone, Debug)]
    pub struct FailedReplica as FailedReplica {
        /// Its node.
        pub node_id: String,
        /// Why it does not work.
        pub reason: String,
        /// How often the node's replica of the shard was rebuilt in the last hours.
        pub rebuilds: u32,
        /// It is not rebuilt again before this, milliseconds since 1970.
        pub next_rebuild_unix_ms: u64,
    }
}

/// A plugin's configuration.
#[derive(Clone, Debug, utoipa::ToSchema)]
#[schema(value_type = String)]
pub struct PluginConfig(pub Bytes);

impl IntoField<Bytes> for PluginConfig {
    fn into_field(self) -> Bytes {
        self.0
    }
}

fn as_text<S: Serializer>(config: &PluginConfig, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&String::from_utf8_lossy(&config.0))
}

fn is_zero(id: &u64) -> bool {
    *id == 0
}

views! {
    /// The whole cluster.
    #[derive(Clone, Debug)]
    #[non_exhaustive]
    pub struct ClusterView as ClusterResponse {
        /// Its id.
        pub cluster_id: String,
        /// Version of the routing table.
        pub version: u64,
        /// Number of slots of the keyspace `default`.
        pub slots: u32,
        /// Slots of `default` that no shard owns.
        pub unowned_slots: Vec<Slots>,
        /// Whether the balancer begins operations by itself.
        pub balancer: bool,
        /// The replicas that each shard should have. It stays at three when nodes are removed.
        pub replicas_wanted: u32,
        /// Its feature level.
        pub level: LevelView,
        /// Its nodes, in the order of their ids.
        pub nodes: Vec<NodeView>,
        /// Its zones, in the order of their names; absent if no node has one.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub zones: Vec<ZoneView>,
        /// The shards of all keyspaces, in the order of their groups.
        pub shards: Vec<ShardView>,
        not_in_message {
            /// The shards that cannot serve, in the same order.
            pub unavailable_shards: Vec<UnavailableShard>,
            /// The faults of links, disks and clocks, and the differences between nodes; absent if there are none.
            #[serde(skip_serializing_if = "Vec::is_empty")]
            pub faults: Vec<Fault>,
        }
        /// Operations, in the order they began.
        pub operations: Vec<OperationView>,
    }
}
