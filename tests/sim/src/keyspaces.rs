//! Creates and deletes keyspaces. They are small, so a new one usually reuses a deleted one's
//! slots.

use std::sync::Arc;

use bytes::Bytes;
use raft_kv_topology::{
    KeyspaceId,
    meta::{
        CreateKeyspaceRequest, DeleteKeyspaceRequest, FolderId, KeyspaceState, PluginDescription,
        PluginEntry, Request,
    },
};
use rand::RngExt;

use crate::{Sim, pick};

/// An absolute slot, and its keyspace. A slot that is reused has a history for each keyspace.
pub(crate) type KeyspaceSlot = (KeyspaceId, u32);

const NAMES: [&str; 2] = ["a", "b"];
const PLUGIN: &str = "first";

impl Sim {
    /// Makes the plugin of the first shards known. With the same plugin everywhere,
    /// only their keyspaces keep two shards from being merged.
    pub(crate) fn allow_keyspaces(&mut self) {
        let meta = Arc::make_mut(&mut self.meta);
        let (plugin, name) = (Bytes::from_static(&[0; 32]), PLUGIN.to_owned());
        let description = PluginDescription { plugin, name, ..PluginDescription::default() };
        let holders = meta.nodes.iter().map(|(id, it)| (id.clone(), FolderId::to_wire(it.folder)));
        meta.plugins.insert([0; 32], PluginEntry::held_by(description, holders.collect()));
    }

    /// Begins to create a keyspace, or less often to delete it if it exists.
    pub(crate) fn change_keyspaces(&mut self) {
        let name = (*pick(&mut self.rng, &NAMES)).to_owned();
        if self.meta.keyspace_named(&name).is_err() {
            let slots = self.rng.random_range(1..=4);
            let request = CreateKeyspaceRequest {
                name,
                plugin: PLUGIN.to_owned(),
                slots,
                shards: self.rng.random_range(1..=slots.min(3)),
                nodes: self.random_nodes(),
                ..CreateKeyspaceRequest::default()
            };
            self.begin(Request::CreateKeyspace(request));
        } else if self.chance(0.2) {
            let force = self.chance(0.4);
            self.begin(Request::DeleteKeyspace(DeleteKeyspaceRequest { name, force }));
        }
    }

    /// A slot of a keyspace that serves, as far as some node knows.
    pub(crate) fn random_slot(&mut self) -> KeyspaceSlot {
        if self.climate.keyspaces == 0.0 {
            return (KeyspaceId::DEFAULT, self.rng.random_range(0..self.meta.slots));
        }
        let node = self.random_node();
        // Some keyspaces get few writes, so that the first write can race with their deletion.
        let takes_any = self.chance(0.1);
        let known = self.nodes[&node].copy.all_keyspaces();
        let serving = known.filter(|row| row.state == KeyspaceState::Serving).map(|it| it.keyspace);
        let choices: Vec<_> = serving.filter(|it| takes_any || it.id.0 % 2 == 0).collect();
        let keyspace = *pick(&mut self.rng, &choices);
        (keyspace.id, keyspace.first.0 + self.rng.random_range(0..keyspace.slots))
    }

    /// A serving keyspace that has slots without an owner.
    pub(crate) fn keyspace_with_gap(&self) -> Option<KeyspaceId> {
        let serving = self.meta.all_keyspaces().filter(|row| row.state == KeyspaceState::Serving);
        serving.map(|row| row.keyspace.id).find(|id| !self.meta.unowned_in(*id).is_empty())
    }
}
