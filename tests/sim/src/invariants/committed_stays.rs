//! All replicas commit the same entry at an index, and it never changes (Raft paper, section 5.4).

use std::collections::BTreeMap;

use raft_lite::{GroupId, GroupStatus, Index, NodeId, ReplicaId, Term};

use crate::log::SimLog;

/// The terms of a committed entry.
pub(super) struct Terms {
    pub(super) written: Term,
    /// The lowest in which a replica knew it as committed. A later leader may commit an old entry.
    pub(super) committed: Term,
}

#[derive(Default)]
pub(crate) struct CommittedStays {
    pub(super) terms: BTreeMap<(GroupId, Index), Terms>,
    /// The last index checked on each replica.
    seen: BTreeMap<(NodeId, GroupId, ReplicaId), Index>,
}

impl CommittedStays {
    pub(crate) fn check(&mut self, node: NodeId, status: &GroupStatus, log: &SimLog) {
        let replica = (node, status.group, status.replica);
        let seen = self.seen.entry(replica).or_default();
        if status.commit <= *seen {
            return;
        }
        for index in (seen.0 + 1..=status.commit.0).map(Index) {
            // Compacted entries were checked earlier, or are covered by a snapshot.
            let Some(term) = log.term_at(status.group, index) else { continue };
            let terms = Terms { written: term, committed: status.term };
            let first = self.terms.entry((status.group, index)).or_insert(terms);
            first.committed = first.committed.min(status.term);
            assert_eq!(
                first.written, term,
                "node {node} committed another entry at index {index} of group {}",
                status.group
            );
        }
        *seen = status.commit;
    }
}
