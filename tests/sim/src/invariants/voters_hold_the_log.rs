//! An empty replica is never promoted to voter: a group that needs it for a quorum could not commit
//! until it has received the whole log (Raft dissertation, section 4.2.1).

use std::collections::BTreeMap;

use raft_lite::{GroupId, MembershipChange, NodeId};

use crate::node::SimNode;

/// A change of members took effect for the first time.
pub(crate) fn check_promoted(
    nodes: &BTreeMap<NodeId, SimNode>,
    group: GroupId,
    change: &MembershipChange,
) {
    for promoted in &change.promote {
        let was_here = |node: &SimNode| {
            node.machine.replica(group).is_some_and(|replica| replica.0 >= *promoted)
                || node.machine.was_removed(group).is_some_and(|replica| replica.0 >= *promoted)
        };
        assert!(
            nodes.values().any(was_here),
            "replica {promoted} of group {group} has a vote and was never there"
        );
    }
}
