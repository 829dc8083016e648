//! No two replicas apply different entries at the same index, and applied entries never change
//! (Raft paper, figure 3). At each index all replicas have the same time and state hash. The hash
//! covers each entry's outcome and the shard's record.

use std::collections::BTreeMap;

use raft_kv_topology::ApplyState;
use raft_lite::{GroupId, Index, NodeId};

use crate::machine::EntryId;

#[derive(Default)]
pub(crate) struct StateMachineSafety {
    applied: BTreeMap<(GroupId, Index), ApplyState>,
}

impl StateMachineSafety {
    pub(crate) fn check(&mut self, node: NodeId, group: GroupId, state: ApplyState) {
        let index = state.applied.index;
        let first = *self.applied.entry((group, index)).or_insert(state);
        assert_eq!(
            first, state,
            "node {node} has another state of group {group} after index {index} than a node before"
        );
    }

    /// The state before an entry, if a replica applied the one before it.
    pub(crate) fn before(&self, entry: EntryId) -> Option<ApplyState> {
        self.applied.get(&(entry.group, Index(entry.index.0 - 1))).copied()
    }

    /// The state after the last entry that any replica applied.
    pub(crate) fn newest(&self, group: GroupId) -> ApplyState {
        let all = (group, Index(0))..=(group, Index(u64::MAX));
        self.applied.range(all).next_back().map_or(ApplyState::INITIAL, |(_, state)| *state)
    }
}
