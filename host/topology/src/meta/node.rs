//! The nodes on record, with their addresses and data folders.

use prost::Message;
use raft_lite::GroupId;

use super::{
    command::{MetaError, PutNode},
    state::MetaState,
};

/// A node.
#[derive(Clone, PartialEq, Message)]
pub struct NodeEntry {
    /// `host:port` that it is reached at.
    #[prost(string, tag = "1")]
    pub address: String,
    /// The number of its data folder; 0 until it has said so.
    #[prost(uint64, tag = "2")]
    pub folder: u64,
    /// It is to get no replicas any more, and loses those it has.
    #[prost(bool, tag = "3")]
    pub draining: bool,
    /// Groups below this may have had replicas in an earlier data folder of the node.
    #[prost(uint64, tag = "4")]
    pub fresh_from: u64,
}

impl NodeEntry {
    /// Whether the node may have had a replica of a group in a data folder that it has no more.
    pub fn may_have_lost(&self, group: GroupId) -> bool {
        group.0 < self.fresh_from
    }
}

impl MetaState {
    pub(super) fn put_node(&mut self, node: PutNode) -> Result<bool, MetaError> {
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
        let has_another = |known: &NodeEntry| known.folder != 0 && known.folder != node.folder;
        if node.was_known && known.is_some_and(has_another) {
            let message = format!("node {} has another data folder by now", node.node);
            return Err(MetaError::Conflict(message));
        }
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
        if node.folder != 0 && entry.folder != node.folder {
            if entry.folder != 0 {
                // What its replicas had in the other folder is lost.
                entry.fresh_from = next_group;
            }
            entry.folder = node.folder;
            is_news = true;
        }
        Ok(is_news)
    }

    pub(super) fn drop_node(&mut self, node: &str) -> Result<bool, MetaError> {
        if let Some(shard) = self.shards_on(node).next() {
            let message = format!("node {node} has a replica of {}", shard.name);
            return Err(MetaError::Conflict(message));
        }
        // What it could run counts no more.
        self.plugins.values_mut().for_each(|plugin| plugin.forget_node(node));
        Ok(self.nodes.remove(node).is_some())
    }
}
