//! The one definition of how nodes, keyspaces, shards and operations are shown.
//!
//! The node derives its structs from it, with their JSON, OpenAPI schema and gRPC message. The client
//! derives its structs, with the command line's JSON. A new field is added here and in `admin.proto`,
//! and filled in by the node; the build fails if one of the three is missing.

/// Passes the views to a macro.
///
/// A struct has its name in the node, and after `as` that of its message and of the client's struct.
/// A field has the client's type after `as` where it differs. The reader resolves types, and the
/// functions that `serde` attributes name.
#[doc(hidden)]
#[macro_export]
macro_rules! cluster_views {
    ($reader:ident) => {
        $reader! {
            /// A node of the cluster.
            #[derive(Clone, Debug)]
            #[non_exhaustive]
            pub struct NodeView as ClusterNode {
                /// Its id.
                pub node_id: String,
                /// `host:port` that it is reached at.
                pub address: String,
                /// `up` or `down`.
                pub state: &'static str as String,
                /// Whether it is being removed.
                pub draining: bool,
                /// Whether it is up, and one of its replicas, that of the cluster's own state included, is
                /// missing, out of service or not a voter yet.
                pub catching_up: bool,
                /// Whether it replicates the cluster's own group.
                pub meta: bool,
                /// Replicas of shards on it.
                pub replicas: u32,
                /// Shards that it leads.
                pub leaders: u32,
                /// Bytes of its data folder.
                pub disk_usage_bytes: u64,
                /// Bytes free on its disk.
                pub disk_free_bytes: u64,
                /// Bytes by which its data may grow before it refuses writes; absent if it is down.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub disk_room_bytes: Option<u64>,
                /// Version of its program.
                pub version: String,
                /// Its zone, if it has one.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub zone: Option<String>,
            }

            /// A zone, and the groups that are placed so that they have no majority without it.
            #[derive(Clone, Debug)]
            #[non_exhaustive]
            pub struct ZoneView as ClusterZone {
                /// Its name.
                pub zone: String,
                /// Its nodes.
                pub nodes: Vec<String>,
                /// The shards that would not survive its loss.
                pub shards_at_risk: Vec<String>,
                /// Whether the cluster's own group would not survive its loss.
                pub meta_at_risk: bool,
                /// The keyspaces that prefer it for their leaders.
                pub preferred_by: Vec<String>,
            }

            /// A keyspace.
            #[derive(Clone, Debug)]
            #[non_exhaustive]
            pub struct KeyspaceView as ClusterKeyspace {
                /// Its name.
                pub keyspace: String,
                /// Its id, which is never reused; 0 for `default`.
                pub id: u64,
                /// The stage of its life: `creating`, `serving` or `deleting`. See `unavailable_shards`.
                pub state: &'static str as String,
                /// Number of slots.
                pub slots: u32,
                /// Slots that no shard owns.
                pub unowned_slots: Vec<Slots> as Vec<SlotRange>,
                /// The names of its shards.
                pub shards: Vec<String>,
                /// Its plugin; one of `running` if the shards differ.
                pub plugin: Plugin as Option<PluginInfo>,
                /// That plugin's configuration. JSON shows bytes that are not UTF-8 as U+FFFD.
                #[serde(serialize_with = "as_text")]
                pub config: PluginConfig as Bytes,
                /// Fuel for each command.
                pub fuel: u64,
                /// Bytes of memory that an instance may have.
                pub memory_bytes: u64,
                /// The estimated size of one copy of its data.
                pub bytes: u64,
                /// Bytes of its keys and values, as last counted. It differs from `bytes` only for `default`
                /// without a byte quota, where that is the size of the files.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub data_bytes: Option<u64>,
                /// Operations a second that each node accepts for it; 0 for no limit.
                pub max_rate: u64,
                /// The size above which it refuses writes; 0 for no limit.
                pub max_bytes: u64,
                /// Whether it refuses writes because of `max_bytes`.
                pub full: bool,
                /// Whether a restore has closed it to clients; absent from nodes of 0.3.0.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub closed_for_restore: Option<bool>,
                /// Whether its timers, workflows, messages and outside calls wait since a restore.
                #[serde(skip_serializing_if = "std::ops::Not::not")]
                pub paused: bool,
                /// Whether a restore in place is unfinished.
                #[serde(skip_serializing_if = "std::ops::Not::not")]
                pub replacing: bool,
                /// The id of that restore's backup.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub replacing_with: Option<String>,
                /// The part of its events that nodes keep for watches: `values`, `keys` or `off`.
                pub events: &'static str as String,
                /// The plugins that its shards run.
                pub running: Vec<Plugin> as Vec<PluginInfo>,
                /// Conditions that need an operator, in sentences.
                #[serde(skip_serializing_if = "Vec::is_empty")]
                pub warnings: Vec<String>,
                /// Its shards that cannot serve now.
                #[serde(skip_serializing_if = "Vec::is_empty")]
                pub unavailable_shards: Vec<String>,
            }

            /// A shard.
            #[derive(Clone, Debug)]
            #[non_exhaustive]
            pub struct ShardView as ClusterShard {
                /// Its name.
                pub shard_id: String,
                /// The name of its keyspace; empty from a release without keyspaces.
                pub keyspace: String,
                /// Its Raft group.
                pub group: u64,
                /// Its slots, counted from the first of its keyspace.
                pub slots: Vec<Slots> as Vec<SlotRange>,
                /// Version of its slots and replicas.
                pub epoch: u64,
                /// The node that leads, if one is known.
                pub leader: Option<String>,
                /// The nodes with a voting replica.
                pub replicas: Vec<String>,
                /// The nodes with a replica that is catching up and has no vote yet.
                pub learners: Vec<String>,
                /// `serving`, `frozen` or `no_leader`.
                pub state: &'static str as String,
                /// Why it cannot serve, if so.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub reason: Option<String>,
                /// Bytes that a replica takes up on disk, roughly, without the latest writes.
                pub bytes: u64,
                /// Bytes of its keys and values, uncompressed, as last counted; absent until then.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub data_bytes: Option<u64>,
                /// The highest index applied.
                pub applied_index: u64,
                /// The plugin it runs.
                pub plugin: Plugin as Option<PluginInfo>,
                /// The operation under way that it takes part in.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub operation: Option<u64>,
                /// The replicas that do not work.
                #[serde(skip_serializing_if = "Vec::is_empty")]
                pub failed: Vec<FailedReplica>,
            }

            /// An operation, under way or ended.
            #[derive(Clone, Debug)]
            #[non_exhaustive]
            pub struct OperationView as ClusterOperation {
                /// Its number. Adding a node leaves no record, and has none.
                #[serde(skip_serializing_if = "is_zero")]
                pub id: u64,
                /// `create`, `split`, `migrate`, `merge`, `delete`, `add_replica`, `remove_replica`,
                /// `remove_node`, `add_node`, `add_plugin`, `activate_plugin`, `roll_back_plugin`, `rebuild` (a
                /// replica), `rebuild_shard`, `create_keyspace` or `delete_keyspace`.
                pub kind: String,
                /// A short description.
                pub description: String,
                /// `running`, `done` or `rolled_back`.
                pub state: String as OperationState,
                /// The step that is taken next.
                pub step: String,
                /// Its reason for waiting, or its result.
                pub message: String,
                /// The requester and the reason.
                pub reason: String,
                /// When it began, milliseconds since 1970.
                pub started_unix_ms: u64,
                /// When it ended, milliseconds since 1970.
                pub ended_unix_ms: Option<u64>,
                /// The breaking changes that an activation or a rollback found; only for those who may
                /// read the whole keyspace.
                #[serde(skip_serializing_if = "Vec::is_empty")]
                pub breaks: Vec<String>,
                /// The shards that were not restored although its state is `rolled_back`.
                #[serde(skip_serializing_if = "Vec::is_empty")]
                pub partly_undone: Vec<String>,
                /// The user who began it; only when it is listed or looked up, by that user or an admin of
                /// the cluster.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub user: Option<String>,
                /// The moment of history just before an activation, a rollback or a deletion, in milliseconds
                /// since 1970; only for the request that began it.
                #[serde(skip_serializing_if = "Option::is_none")]
                pub marked_unix_ms: Option<u64>,
            }
        }
    };
}
