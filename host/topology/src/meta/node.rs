//! The nodes on record, with their addresses and data folders.

use raft_lite::GroupId;

use super::{
    command::{MetaError, PutNode},
    state::MetaState,
};

/// Removed ids that are remembered; the oldest is forgotten first. Every node's copy of meta has them all.
pub const MAX_REMOVED_NODES: usize = 1024;

/// The random number of a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FolderId(pub u64);

impl FolderId {
    /// Reads a message's field, in which 0 means that the folder is not known.
    pub fn from_wire(number: u64) -> Option<Self> {
        (number != 0).then_some(FolderId(number))
    }

    /// The inverse of [`FolderId::from_wire`].
    pub fn to_wire(folder: Option<Self>) -> u64 {
        folder.map_or(0, |folder| folder.0)
    }
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeEntry {
    /// `host:port` that it is reached at.
    pub address: String,
    /// Its data folder, once reported.
    pub folder: Option<FolderId>,
    /// It gets no new replicas, and its replicas are moved away.
    pub draining: bool,
    /// Groups below this may have had replicas in an earlier data folder of the node.
    pub fresh_from: GroupId,
}

impl NodeEntry {
    /// Whether the node may have had a replica of a group in a data folder that it has no more.
    pub fn may_have_lost(&self, group: GroupId) -> bool {
        group < self.fresh_from
    }
}

impl MetaState {
    pub(super) fn put_node(&mut self, node: PutNode) -> Result<bool, MetaError> {
        super::replay::check_program(self, &node)?;
        let taken = self
            .nodes
            .iter()
            .find(|(id, other)| **id != node.node && other.address == node.address);
        // A node keeps its address also while the node that was there before is still on record.
        let stays = self.nodes.get(&node.node).is_some_and(|own| own.address == node.address);
        if let Some((id, _)) = taken.filter(|_| !node.moved && !stays) {
            let message = format!("node {id} has the address {}", node.address);
            return Err(MetaError::Conflict(message));
        }
        let known = self.nodes.get(&node.node);
        if known.is_none() && !node.joins {
            return Err(MetaError::NotFound { what: "node", name: node.node });
        }
        if known.is_none() && node.by_certificate && self.removed_nodes.contains_key(&node.node) {
            return Err(MetaError::Conflict(format!(
                "node {0} was removed from the cluster, so its certificate does not admit it again: make \
                 a token with `raft-kv-client node token {0}`, and start the node with --join-token",
                node.node
            )));
        }
        let folder = FolderId::from_wire(node.folder);
        let has_another = |known: &NodeEntry| known.folder.is_some() && known.folder != folder;
        if node.was_known && known.is_some_and(has_another) {
            let message = format!("node {} has another data folder by now", node.node);
            return Err(MetaError::Conflict(message));
        }
        self.removed_nodes.remove(&node.node);
        let next_group = self.next_group;
        let mut is_news = false;
        let entry = self.nodes.entry(node.node).or_insert_with(|| {
            is_news = true;
            NodeEntry { fresh_from: next_group, ..NodeEntry::default() }
        });
        if entry.address != node.address {
            entry.address = node.address;
            is_news = true;
        }
        if folder.is_some() && entry.folder != folder {
            if entry.folder.is_some() {
                // The replicas in the previous folder are lost.
                entry.fresh_from = next_group;
            }
            entry.folder = folder;
            is_news = true;
        }
        Ok(is_news)
    }

    pub(super) fn drop_node(&mut self, node: &str) -> Result<bool, MetaError> {
        if let Some(shard) = self.shards_on(node).next() {
            let message = format!("node {node} has a replica of {}", shard.name);
            return Err(MetaError::Conflict(message));
        }
        self.plugins.values_mut().for_each(|plugin| plugin.forget_node(node));
        let was_member = self.nodes.remove(node).is_some();
        if was_member && super::replay::records_removals(self) {
            if self.removed_nodes.len() >= MAX_REMOVED_NODES {
                let oldest = self.removed_nodes.values().copied().min();
                self.removed_nodes.retain(|_, version| Some(*version) != oldest);
            }
            self.removed_nodes.insert(node.to_owned(), self.version);
        }
        Ok(was_member)
    }
}
