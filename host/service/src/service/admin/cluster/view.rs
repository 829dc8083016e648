//! How the cluster is shown: nodes, shards and operations.

use crate::service::{
    admin::{readiness::UnavailableShard, status::Slots},
    agent::LevelView,
    plugins::Plugin,
    view::views,
};

raft_kv_proto::cluster_views!(views);

views! {
    /// A replica that does not work. It is rebuilt from the others, if they do.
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

fn is_zero(id: &u64) -> bool {
    *id == 0
}

views! {
    /// The whole cluster.
    #[derive(Clone, Debug)]
    pub struct ClusterView as ClusterResponse {
        /// Its id.
        pub cluster_id: String,
        /// Version of the routing table.
        pub version: u64,
        /// Number of slots.
        pub slots: u32,
        /// Slots that no shard owns.
        pub unowned_slots: Vec<Slots>,
        /// Whether the balancer begins operations by itself.
        pub balancer: bool,
        /// Its feature level.
        pub level: LevelView,
        /// Its nodes, in the order of their ids.
        pub nodes: Vec<NodeView>,
        /// Its shards, in the order of their groups.
        pub shards: Vec<ShardView>,
        not_in_message {
            /// The shards that cannot serve, in the same order.
            pub unavailable_shards: Vec<UnavailableShard>,
        }
        /// Operations, in the order they began.
        pub operations: Vec<OperationView>,
    }
}
