//! The rules of the cluster's feature level.
//!
//! Invariants:
//! - the level rises one step at a time, and never falls;
//! - every data folder on record supports the level, or is prepared for it before its node takes part again.

use std::collections::BTreeMap;

use prost::Message;
use raft_kv_formats::FeatureLevel;

use super::{
    command::{MetaError, unknown_command},
    replay,
    state::MetaState,
};

/// See [`Change::RaiseLevel`](super::Change::RaiseLevel).
#[derive(Clone, PartialEq, Message)]
pub struct RaiseLevel {
    /// The new level.
    #[prost(uint32, tag = "1")]
    pub level: u32,
    /// The data folders that have the new level's format, by the ids of their nodes.
    #[prost(btree_map = "string, uint64", tag = "2")]
    pub folders: BTreeMap<String, u64>,
}

/// Raises the level if the folders of all nodes on record are prepared. Returns whether it rose.
pub(super) fn raise(state: &mut MetaState, raise: &RaiseLevel) -> Result<bool, MetaError> {
    let level = FeatureLevel::from_wire(raise.level);
    if level <= state.level && replay::knows_raises(state) {
        return Ok(false);
    }
    let are_prepared = state.nodes.iter().all(|(id, node)| {
        node.folder.is_some_and(|folder| raise.folders.get(id) == Some(&folder.0))
    });
    if level != state.level.next() || !are_prepared {
        // A node that joined since the folders were prepared may run the older release.
        return Err(unknown_command());
    }
    state.level = level;
    Ok(true)
}
