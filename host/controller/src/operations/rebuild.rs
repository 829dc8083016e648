//! Rebuilding a replica from the others: it leaves the shard, and its node gets another one, with a
//! snapshot of those that agree.

use std::time::Duration;

use raft_kv_topology::meta::{MetaState, OperationKind, Rebuild, RebuildStep};

use crate::{
    attempt::{Attempt, Next, ask, done, undone},
    call::Call,
    moves::Move,
    operations::migrate::{move_once, undo_move, void_orders},
};

/// A node that is unreachable after this wait gets no new replica, which frees the shard to place
/// one elsewhere.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug, PartialEq, Eq)]
enum Course {
    /// The replica leaves the shard.
    Expel,
    /// The node gets a new replica.
    Readmit,
    /// The node gets no new replica, and an unfinished one is removed.
    TakeBack(&'static str),
    /// The operation is rolled back.
    Undone(&'static str),
}

fn course(copy: &MetaState, rebuild: &Rebuild, is_undone: bool, is_out_of_reach: bool) -> Course {
    const CANCELLED: &str = "it was cancelled";
    let node = copy.nodes.get(&rebuild.node);
    match rebuild.step {
        RebuildStep::Expel if is_undone => Course::Undone(CANCELLED),
        RebuildStep::Expel => Course::Expel,
        _ if is_undone => Course::TakeBack(CANCELLED),
        _ if node.is_none_or(|node| node.draining) => {
            Course::TakeBack("the replica is gone, and its node is being removed: it gets no other")
        }
        _ if is_out_of_reach => {
            Course::TakeBack("the replica is gone, and its node can not be reached to get another")
        }
        RebuildStep::Readmit => Course::Readmit,
    }
}

pub(crate) fn begin(at: &Attempt<'_>, rebuild: &Rebuild) -> Next {
    let Attempt { cx, copy, operation, since } = at;
    let is_out_of_reach = cx.since(*since) >= GIVE_UP_AFTER && !cx.is_reachable(&rebuild.node);
    let why = |reason| if operation.is_undone() { operation.why_undone() } else { reason };
    let Some(shard) = copy.shards.get(&rebuild.group) else {
        return undone(why("the shard is gone"));
    };
    let node = Some(rebuild.node.clone());
    let (wanted, moved) = match course(copy, rebuild, operation.is_undone(), is_out_of_reach) {
        Course::Undone(reason) => return void_orders(shard, undone(why(reason))),
        Course::TakeBack(reason) => {
            return undo_move(shard, Move { from: None, to: node }, why(reason).to_owned(), done());
        }
        Course::Expel => {
            let readmit = Rebuild { step: RebuildStep::Readmit, ..rebuild.clone() };
            (Move { from: node, to: None }, at.step(OperationKind::Rebuild(readmit)))
        }
        Course::Readmit => (Move { from: None, to: node }, done()),
    };
    move_once(shard, &wanted, ask(Call::Failpoint("rebuild")).before(moved))
}

#[cfg(test)]
mod tests {
    use raft_kv_topology::meta::NodeEntry;
    use raft_lite::GroupId;

    use super::*;

    fn state(draining: bool) -> MetaState {
        MetaState {
            nodes: [("node3".to_owned(), NodeEntry { draining, ..NodeEntry::default() })].into(),
            ..MetaState::default()
        }
    }

    fn at(step: RebuildStep) -> Rebuild {
        Rebuild { shard: "shard_0".to_owned(), group: GroupId(1), node: "node3".to_owned(), step }
    }

    #[test]
    fn each_step_goes_on_or_can_be_cancelled() {
        let copy = state(false);
        for (step, goes_on) in
            [(RebuildStep::Expel, Course::Expel), (RebuildStep::Readmit, Course::Readmit)]
        {
            assert_eq!(course(&copy, &at(step), false, false), goes_on);
        }
        let expel = course(&copy, &at(RebuildStep::Expel), true, false);
        assert!(matches!(expel, Course::Undone(_)), "{expel:?}");
        let readmit = course(&copy, &at(RebuildStep::Readmit), true, false);
        assert!(matches!(readmit, Course::TakeBack(_)), "{readmit:?}");
    }

    #[test]
    fn a_node_that_leaves_or_is_away_gets_no_new_replica() {
        let readmit = at(RebuildStep::Readmit);
        let gone = MetaState { nodes: Default::default(), ..state(false) };
        for (copy, is_out_of_reach) in [(state(true), false), (gone, false), (state(false), true)] {
            let next = course(&copy, &readmit, false, is_out_of_reach);
            assert!(matches!(next, Course::TakeBack(_)), "{next:?}");
        }
        // Its old replica is still removed.
        assert_eq!(course(&state(true), &at(RebuildStep::Expel), false, true), Course::Expel);
    }
}
