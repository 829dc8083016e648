//! Views with the fields of their first release. Programs may build and destructure them, so they cannot
//! grow. Each has the JSON, the schema and the message of the full view.

use raft_kv_controller::breaks_in;
use raft_kv_proto::v1;
use serde::{Serialize, Serializer};
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{RefOr, schema::Schema},
};

use super::{
    CheckedTrial, ClusterDetails, FailedReplica, KeyspaceDetails, NodeDetails, ShardDetails, Slots,
    UnavailableShard,
    cluster::{OperationDetails, PluginConfig, not_restored},
    dry_run::RowSample,
};
use crate::{agent::LevelView, plugins::Plugin};

/// Defines a view as a part of a full one. The closure gives the fields that it lacks. A function after
/// `=>` converts a field in both directions.
macro_rules! part {
    (
        #[$doc:meta]
        $name:ident of $full:ident { $($field:ident: $type:ty $(=> $convert:ident)?,)* }
        |$view:ident| { $($added:ident: $value:expr),* }
    ) => {
        #[$doc]
        #[derive(Clone, Debug)]
        pub struct $name {
            $(#[doc = "As in the admin API."] pub $field: $type,)*
        }

        impl From<$full> for $name {
            fn from(full: $full) -> Self {
                Self { $($field: $($convert)?(full.$field),)* }
            }
        }

        impl From<$name> for $full {
            fn from($view: $name) -> Self {
                Self { $($added: $value,)* $($field: $($convert)?($view.$field),)* }
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                $full::from(self.clone()).serialize(serializer)
            }
        }

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                $full::schema()
            }
        }

        impl ToSchema for $name {
            fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
                $full::schemas(schemas);
            }
        }
    };
}

part! {
    /// An operation, under way or ended.
    OperationView of OperationDetails {
        id: u64,
        kind: String,
        description: String,
        state: String,
        step: String,
        message: String,
        reason: String,
        started_unix_ms: u64,
        ended_unix_ms: Option<u64>,
    }
    |view| { breaks: view.breaks(), partly_undone: view.partly_undone(), user: None }
}

part! {
    /// A keyspace. [`KeyspaceDetails`] describes the fields, and has more.
    KeyspaceView of KeyspaceDetails {
        keyspace: String,
        id: u64,
        state: &'static str,
        slots: u32,
        unowned_slots: Vec<Slots>,
        shards: Vec<String>,
        plugin: Plugin,
        config: PluginConfig,
        fuel: u64,
        memory_bytes: u64,
        bytes: u64,
        max_rate: u64,
        max_bytes: u64,
        full: bool,
        events: &'static str,
    }
    |view| { running: Vec::new(), warnings: Vec::new(), unavailable_shards: Vec::new(), data_bytes: None }
}

part! {
    /// A shard. [`ShardDetails`] describes the fields, and has more.
    ShardView of ShardDetails {
        shard_id: String,
        keyspace: String,
        group: u64,
        slots: Vec<Slots>,
        epoch: u64,
        leader: Option<String>,
        replicas: Vec<String>,
        learners: Vec<String>,
        state: &'static str,
        reason: Option<String>,
        bytes: u64,
        applied_index: u64,
        plugin: Plugin,
        operation: Option<u64>,
        failed: Vec<FailedReplica>,
    }
    |view| { data_bytes: None }
}

part! {
    /// A dry run on one shard. [`CheckedTrial`] describes the fields, and has more.
    ShardTrial of CheckedTrial {
        shard_id: String,
        refusal: String,
        slots: u64,
        rows: u64,
        bytes: u64,
        fuel: u64,
        micros: u64,
        samples: Vec<RowSample>,
    }
    |view| { breaks: Vec::new(), checked_rows: 0, complete: false }
}

part! {
    /// A node of the cluster. [`NodeDetails`] describes the fields, and has more.
    NodeView of NodeDetails {
        node_id: String,
        address: String,
        state: &'static str,
        draining: bool,
        catching_up: bool,
        meta: bool,
        replicas: u32,
        leaders: u32,
        disk_usage_bytes: u64,
        disk_free_bytes: u64,
        disk_room_bytes: Option<u64>,
        version: String,
    }
    |view| { zone: None }
}

part! {
    /// The whole cluster. [`ClusterDetails`] describes the fields, and has more.
    ClusterView of ClusterDetails {
        cluster_id: String,
        version: u64,
        slots: u32,
        unowned_slots: Vec<Slots>,
        balancer: bool,
        level: LevelView,
        nodes: Vec<NodeView> => convert_each,
        shards: Vec<ShardView> => convert_each,
        unavailable_shards: Vec<UnavailableShard>,
        operations: Vec<OperationView> => convert_each,
    }
    |view| { faults: Vec::new(), zones: Vec::new() }
}

fn convert_each<T, U: From<T>>(views: Vec<T>) -> Vec<U> {
    views.into_iter().map(U::from).collect()
}

impl OperationView {
    /// The breaking changes that an activation or a rollback found.
    pub fn breaks(&self) -> Vec<String> {
        breaks_in(&self.message)
    }

    /// The shards that were not restored although it was rolled back.
    pub fn partly_undone(&self) -> Vec<String> {
        not_restored(&self.message)
    }
}

impl From<OperationView> for v1::ClusterOperation {
    fn from(view: OperationView) -> Self {
        OperationDetails::from(view).into()
    }
}

impl From<ShardView> for v1::ClusterShard {
    fn from(view: ShardView) -> Self {
        ShardDetails::from(view).into()
    }
}

impl From<NodeView> for v1::ClusterNode {
    fn from(view: NodeView) -> Self {
        NodeDetails::from(view).into()
    }
}

impl From<ClusterView> for v1::ClusterResponse {
    fn from(view: ClusterView) -> Self {
        ClusterDetails::from(view).into()
    }
}

impl From<KeyspaceView> for v1::ClusterKeyspace {
    fn from(view: KeyspaceView) -> Self {
        KeyspaceDetails::from(view).into()
    }
}
