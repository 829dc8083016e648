//! The registered plugins, and the nodes that have them.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use raft_kv_formats::FeatureLevel;

use super::{
    begin::{conflict, invalid},
    command::{HavePlugin, MetaError, PutPlugin, RetirePlugin},
    kinds::{Activate, OperationKind},
    node::FolderId,
    operation::Operation,
    state::MetaState,
};
use crate::{KeyspaceId, PluginId, ShardDescriptor, without};

/// The most bytes of all deleted versions' interfaces in a cluster.
const MAX_DELETED_INTERFACE_BYTES: usize = 1 << 20;

/// A module's metadata.
#[derive(Clone, PartialEq, Message)]
pub struct PluginDescription {
    /// SHA-256 of the module.
    #[prost(bytes = "bytes", tag = "1")]
    pub plugin: Bytes,
    /// Its declared name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Its version.
    #[prost(string, tag = "3")]
    pub version: String,
    /// Bytes of the module.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// Whether it carries over the state of other versions.
    #[prost(bool, tag = "5")]
    pub migrates: bool,
    /// SHA-256 of its sources, in hex; empty if it does not say.
    #[prost(string, tag = "6")]
    pub source_hash: String,
}

/// A plugin.
#[derive(Clone, PartialEq, Message)]
pub struct PluginEntry {
    #[prost(message, required, tag = "1")]
    pub description: PluginDescription,
    /// When it was registered, milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub uploaded_ms: u64,
    /// The nodes that have its module, and the numbers of their data folders then.
    #[prost(btree_map = "string, uint64", tag = "3")]
    holders: BTreeMap<String, u64>,
    /// The nodes that can not run it, and why.
    #[prost(btree_map = "string, string", tag = "4")]
    pub refusals: BTreeMap<String, String>,
    /// The interfaces of deleted versions of this name, whose gRPC stubs are still served. Of level 6.
    #[prost(bytes = "bytes", repeated, tag = "90")]
    deleted_interfaces: Vec<Bytes>,
    /// Whether no shard has run it and no activation of it has begun. Of level 6; false if that is unknown.
    #[prost(bool, tag = "91")]
    pub never_ran: bool,
}

impl PluginEntry {
    /// A plugin that these nodes have, with the numbers of their data folders.
    pub fn held_by(description: PluginDescription, holders: BTreeMap<String, u64>) -> Self {
        PluginEntry { description, holders, ..Self::default() }
    }

    /// The same entry with the upload's time and the kept interfaces that the cluster knew before a recovery.
    #[must_use]
    pub fn after_recovery(self, known: Option<&Self>) -> Self {
        let Some(known) = known else { return self };
        let deleted_interfaces = known.deleted_interfaces.clone();
        PluginEntry { uploaded_ms: known.uploaded_ms, deleted_interfaces, ..self }
    }

    /// A node has left the cluster.
    pub(super) fn forget_node(&mut self, node: &str) {
        self.holders.remove(node);
        self.refusals.remove(node);
    }

    /// The module's SHA-256.
    pub fn id(&self) -> PluginId {
        id_of(&self.description.plugin).unwrap_or_default()
    }
}

fn id_of(bytes: &[u8]) -> Option<PluginId> {
    bytes.try_into().ok()
}

impl MetaState {
    pub(super) fn put_plugin(&mut self, put: PutPlugin, now_ms: u64) -> Result<bool, MetaError> {
        let PutPlugin { description, node, folder } = put;
        let plugin = description.plugin.clone();
        let Some(id) = id_of(&plugin) else {
            return invalid("plugin", "a plugin's hash has 32 bytes".to_owned());
        };
        self.node_named(&node)?;
        let mut is_tried_again = false;
        if !self.plugins.contains_key(&id) {
            let PluginDescription { name, version, .. } = &description;
            if self.plugin_named(name, version).is_ok() {
                return conflict(format!(
                    "there is another module that calls itself {name} {version}: give this one a \
                     version of its own"
                ));
            }
            let entry = PluginEntry::held_by(description, BTreeMap::new());
            let never_ran = self.level >= FeatureLevel::DEFAULTS
                && self.user_shards().all(|shard| shard.plugin != id && shard.previous != Some(id));
            self.plugins.insert(id, PluginEntry { uploaded_ms: now_ms, never_ran, ..entry });
        } else if let Some(known) = self.plugins.get_mut(&id) {
            // Nodes that could not run it try again.
            is_tried_again = !std::mem::take(&mut known.refusals).is_empty();
        }
        let have = HavePlugin { plugin, node, folder, refusal: String::new() };
        Ok(self.have_plugin(have)? || is_tried_again)
    }

    pub(super) fn have_plugin(&mut self, have: HavePlugin) -> Result<bool, MetaError> {
        let HavePlugin { plugin, node, folder, refusal } = have;
        self.node_named(&node)?;
        let not_found = || MetaError::NotFound { what: "plugin", name: String::new() };
        let entry = id_of(&plugin).and_then(|id| self.plugins.get_mut(&id));
        let entry = entry.ok_or_else(not_found)?;
        let before = entry.clone();
        if refusal.is_empty() {
            entry.refusals.remove(&node);
            entry.holders.insert(node, folder);
        } else {
            entry.holders.remove(&node);
            entry.refusals.insert(node, refusal);
        }
        Ok(*entry != before)
    }

    /// Notes that a shard runs a plugin, or may do so before meta hears of it.
    pub(super) fn note_run(&mut self, plugin: &PluginId) {
        if let Some(entry) = self.plugins.get_mut(plugin) {
            entry.never_ran = false;
        }
    }

    pub(super) fn retire_plugin(&mut self, retire: RetirePlugin) -> Result<bool, MetaError> {
        let RetirePlugin { plugin, interface } = retire;
        let kept = self.plugins.values().flat_map(|entry| &entry.deleted_interfaces);
        if kept.chain([&interface]).map(Bytes::len).sum::<usize>() > MAX_DELETED_INTERFACE_BYTES {
            return conflict(format!(
                "its gRPC stubs need its interface, and the cluster keeps at most \
                 {MAX_DELETED_INTERFACE_BYTES} bytes of deleted versions' interfaces: keep this version"
            ));
        }
        self.drop_plugin(&plugin, Some(interface))
    }

    /// The oldest remaining version of its name inherits `interface`, and those that the plugin has inherited.
    pub(super) fn drop_plugin(
        &mut self,
        plugin: &[u8],
        interface: Option<Bytes>,
    ) -> Result<bool, MetaError> {
        let Some(id) = id_of(plugin) else { return Ok(false) };
        if let Some(shard) = self.user_shards().find(|shard| shard.plugin == id) {
            return conflict(format!("shard {} runs it", shard.name));
        }
        if let Some(shard) = self.user_shards().find(|shard| shard.previous == Some(id)) {
            let message =
                format!("shard {} ran it before, and may have to be rolled back to it", shard.name);
            return conflict(message);
        }
        if let Some(row) = self.keyspaces.values().find(|row| row.plugin == id) {
            return conflict(format!("keyspace {} gives it to new shards", row.name));
        }
        for row in self.keyspaces.values() {
            if row.replacement.iter().flat_map(|it| &it.plugins).any(|own| own[..] == *plugin) {
                return conflict(format!("keyspace {} is being restored with it", row.name));
            }
        }
        let needs_it = |operation: &&Operation| match &operation.kind {
            OperationKind::Activate(activate) if operation.is_running() => {
                activate.switched.values().any(|switch| switch.needs(&id))
            }
            _ => false,
        };
        if let Some(other) = self.operations.values().find(needs_it) {
            return conflict(format!(
                "operation {} is under way: {}",
                other.id,
                self.describe_on_record(other)
            ));
        }
        let Some(dropped) = self.plugins.remove(&id) else { return Ok(false) };
        let is_version =
            |other: &&mut PluginEntry| other.description.name == dropped.description.name;
        if let Some(heir) =
            self.plugins.values_mut().filter(is_version).min_by_key(|it| it.uploaded_ms)
        {
            heir.deleted_interfaces.extend(dropped.deleted_interfaces.into_iter().chain(interface));
        }
        Ok(true)
    }

    /// The kept interfaces of a plugin's deleted versions.
    pub fn deleted_interfaces(&self, name: &str) -> Vec<Bytes> {
        let versions = self.plugins.values().filter(|entry| entry.description.name == name);
        versions.flat_map(|entry| entry.deleted_interfaces.iter().cloned()).collect()
    }

    /// A plugin by its name and version.
    pub fn plugin_named(
        &self,
        name: &str,
        version: &str,
    ) -> Result<(PluginId, &PluginEntry), MetaError> {
        let is_it = |plugin: &PluginEntry| {
            (plugin.description.name.as_str(), plugin.description.version.as_str())
                == (name, version)
        };
        let found = self.plugins.iter().find(|(_, plugin)| is_it(plugin));
        let name = format!("{name} {version}");
        let not_found = MetaError::NotFound { what: "plugin", name };
        found.map(|(id, plugin)| (*id, plugin)).ok_or(not_found)
    }

    /// Whether a node has a plugin's module in the data folder that it has now.
    pub fn has_plugin(&self, node: &str, plugin: &PluginId) -> bool {
        let held = self.plugins.get(plugin).and_then(|entry| entry.holders.get(node));
        held.is_some()
            && held.copied() == self.nodes.get(node).map(|node| FolderId::to_wire(node.folder))
    }

    /// The nodes that have a plugin's module. It is compiled unless it is idle.
    pub fn holders_of(&self, plugin: &PluginId) -> Vec<String> {
        self.nodes.keys().filter(|node| self.has_plugin(node, plugin)).cloned().collect()
    }

    /// The shards of a keyspace with these names; all if there are none.
    pub fn shards_among<'a>(
        &'a self,
        keyspace: KeyspaceId,
        names: &'a [String],
    ) -> impl Iterator<Item = &'a ShardDescriptor> {
        self.shards_of(keyspace).filter(|shard| names.is_empty() || names.contains(&shard.name))
    }

    /// The shards that an activation covers: those that it names, and those split off them since it
    /// began.
    pub fn shards_to_switch<'a>(
        &'a self,
        activate: &'a Activate,
    ) -> impl Iterator<Item = &'a ShardDescriptor> {
        let (names, slots) = (&activate.terms.shards, &activate.slots);
        self.shards_of(activate.terms.keyspace).filter(move |shard| {
            let is_part = !shard.slots.is_empty() && without(&shard.slots, slots).is_empty();
            names.is_empty() || names.contains(&shard.name) || is_part
        })
    }
}
