//! A leader's log holds all that was committed in earlier terms (Raft paper,
//! figure 3).

use raft_lite::{GroupStatus, Index, NodeId};

use super::CommittedStays;
use crate::log::SimLog;

impl CommittedStays {
    /// To be called when a leader is seen for the first time.
    pub(crate) fn check_leader(&self, node: NodeId, status: &GroupStatus, log: &SimLog) {
        let group = status.group;
        let all = (group, Index(0))..=(group, Index(u64::MAX));
        let earlier = |(_, term): &(_, &_)| **term < status.term;
        let Some(((_, index), term)) = self.terms.range(all).rev().find(earlier) else { return };
        let held = log.term_at(group, *index);
        // Only applied entries may have been compacted.
        let is_truncated = held.is_none() && status.applied >= *index;
        assert!(
            held == Some(*term) || is_truncated,
            "node {node} leads group {group} in term {} without the entry committed at index \
             {index} in term {term}; it has {held:?} there",
            status.term
        );
    }
}
