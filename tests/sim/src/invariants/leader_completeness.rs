//! A leader's log holds all that was committed in earlier terms (Raft paper,
//! figure 3).

use raft_lite::{GroupStatus, Index, NodeId};

use super::{CommittedStays, committed_stays::Terms};
use crate::log::SimLog;

impl CommittedStays {
    /// To be called when a leader is seen for the first time.
    pub(crate) fn check_leader(&self, node: NodeId, status: &GroupStatus, log: &SimLog) {
        let group = status.group;
        let all = (group, Index(0))..=(group, Index(u64::MAX));
        let earlier = |(_, terms): &(_, &Terms)| terms.committed < status.term;
        let Some(((_, index), terms)) = self.terms.range(all).rev().find(earlier) else { return };
        let Terms { written, committed } = terms;
        let held = log.term_at(group, *index);
        // Only applied entries may have been compacted.
        let is_truncated = held.is_none() && status.applied >= *index;
        assert!(
            held == Some(*written) || is_truncated,
            "node {node} leads group {group} in term {} without the entry of term {written} at index \
             {index}, committed in term {committed}; it has {held:?} there",
            status.term
        );
    }
}
