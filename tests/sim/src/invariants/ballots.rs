//! The term on disk never goes back, and within a term the vote never changes: else
//! a replica could vote twice (Raft paper, section 5.2).

use std::collections::BTreeMap;

use raft_lite::{GroupId, HardState, LogState, NodeId, ReplicaId};

#[derive(Default)]
pub(crate) struct Ballots {
    last: BTreeMap<(NodeId, GroupId, Option<ReplicaId>), HardState>,
}

impl Ballots {
    /// `replica` is the local replica. A node can also vote on behalf of one that it does not have.
    pub(crate) fn check(
        &mut self,
        node: NodeId,
        group: GroupId,
        replica: Option<ReplicaId>,
        state: &LogState,
    ) {
        let now = state.hard_state;
        let voted = replica.and_then(|_| self.last.remove(&(node, group, None)));
        let first = voted.unwrap_or(now);
        let before = self.last.entry((node, group, replica)).or_insert(first);
        let vote_stays = now.term > before.term || before.vote.is_none() || before.vote == now.vote;
        assert!(
            now.term >= before.term && vote_stays,
            "node {node} forgot its vote in group {group}: {before:?}, then {now:?}"
        );
        *before = now;
    }
}
