//! The admin API's views of plugins.

use std::collections::BTreeMap;

use raft_kv_engine::limits_of;
use raft_kv_proto::{message, v1};
use raft_kv_sandbox::{Manifest, ModuleHash, PluginModule, reuses_instances};
use raft_kv_storage::{PluginId, ShardDescriptor};
use raft_kv_topology::meta::{MetaState, PluginDescription, PluginEntry};
use serde::Serialize;

use crate::view::{IntoField, name_unless_default, views};

views! {
    /// A plugin, as the cluster knows it.
    #[derive(Clone, Debug)]
    pub struct PluginView as PluginView {
        /// The name in its manifest.
        pub name: String,
        /// Its version.
        pub version: String,
        /// SHA-256 of the module, in hex.
        pub sha256: String,
        /// SHA-256 of its sources, in hex, if the manifest has it.
        #[serde(skip_serializing_if = "String::is_empty")]
        pub source_hash: String,
        /// Bytes of the module.
        pub bytes: u64,
        /// Whether it carries over the state of other versions.
        pub migrates: bool,
        /// When it was uploaded, in milliseconds since 1970.
        pub uploaded_unix_ms: u64,
        /// The nodes that have its module.
        pub nodes: Vec<String>,
        /// The nodes that can not run it, and why.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        pub refusals: BTreeMap<String, String>,
        /// The shards that run it.
        pub active: Vec<ActiveShard>,
        /// The shards whose previous plugin it is.
        pub previous: Vec<String>,
        not_in_message {
            /// Its declarations, if the answering node has loaded the module.
            #[serde(skip_serializing_if = "Option::is_none")]
            pub manifest: Option<PluginManifest>,
        }
    }

    /// The declarations of a module.
    #[derive(Clone, Debug)]
    pub struct PluginManifest as PluginManifest {
        /// The number of its data layout, if it has one.
        pub layout: Option<u32>,
        /// The other plugins whose data it accepts.
        pub takes_over: Vec<String>,
        /// Whether a command may run on the memory that earlier ones left.
        pub reuses_instances: bool,
    }
}

/// A shard that runs a plugin.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct ActiveShard {
    /// Its name.
    pub shard_id: String,
    /// The name of its keyspace, unless that is `default`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub keyspace: String,
    /// The index of the activation, as plugins see indexes.
    pub index: u64,
    /// Fuel for each command.
    pub fuel: u64,
    /// Bytes of memory that an instance may have.
    pub memory_bytes: u64,
    /// Whether each command runs on an instance of its own.
    pub fresh_instances: bool,
}

impl IntoField<v1::ActiveShard> for ActiveShard {
    fn into_field(self) -> v1::ActiveShard {
        let ActiveShard {
            shard_id: shard,
            keyspace: _,
            index,
            fuel,
            memory_bytes,
            fresh_instances,
        } = self;
        message!(v1::ActiveShard { shard, index, fuel, memory_bytes, fresh_instances })
    }
}

fn active_shard(copy: &MetaState, shard: &ShardDescriptor) -> ActiveShard {
    let limits = limits_of(shard.allowance);
    ActiveShard {
        shard_id: shard.name.clone(),
        keyspace: name_unless_default(copy, shard.keyspace.id),
        index: shard.activated_at,
        fuel: limits.fuel_per_command,
        memory_bytes: limits.memory_bytes as u64,
        fresh_instances: limits.fresh_instances,
    }
}

pub(super) fn view_of(
    copy: &MetaState,
    id: &PluginId,
    entry: &PluginEntry,
    manifest: Option<PluginManifest>,
) -> PluginView {
    let active = copy.user_shards().filter(|shard| shard.plugin == *id);
    let previous = copy.user_shards().filter(|shard| shard.previous == Some(*id));
    let PluginDescription { name, version, bytes, migrates, source_hash, .. } =
        entry.description.clone();
    PluginView {
        name,
        version,
        sha256: ModuleHash(*id).to_string(),
        source_hash,
        bytes,
        migrates,
        uploaded_unix_ms: entry.uploaded_ms,
        nodes: copy.holders_of(id),
        refusals: entry.refusals.clone(),
        active: active.map(|shard| active_shard(copy, shard)).collect(),
        previous: previous.map(|shard| shard.name.clone()).collect(),
        manifest,
    }
}

impl PluginManifest {
    pub(super) fn of(id: &PluginId, manifest: &Manifest) -> Self {
        PluginManifest {
            layout: manifest.layout,
            takes_over: manifest.takes_over.clone(),
            reuses_instances: reuses_instances(ModuleHash(*id), manifest),
        }
    }
}

views! {
    /// A plugin's name.
    #[derive(Clone, prost::Message)]
    pub struct Plugin as PluginInfo {
        /// The name in its manifest.
        #[prost(string, tag = "1")]
        pub name: String,
        /// Its version.
        #[prost(string, tag = "2")]
        pub version: String,
        /// SHA-256 of the module, in hex.
        #[prost(string, tag = "3")]
        pub sha256: String,
    }
}

impl Plugin {
    pub(crate) fn of(module: &PluginModule) -> Self {
        let manifest = &module.info().manifest;
        Plugin {
            name: manifest.name.clone(),
            version: manifest.version.clone(),
            sha256: module.hash().to_string(),
        }
    }
}
