//! Rebuilding a replica from the others: it leaves the shard, and its node gets another one, with a
//! snapshot of those that agree.

use std::time::{Duration, Instant};

use raft_kv_topology::meta::{MetaState, Operation, OperationStep};
use raft_lite::GroupId;

use crate::{
    context::Context,
    error::ControlError,
    migrate::{move_once, undo_move},
    moves::Move,
    steps::Attempt,
};

/// A node that can not be reached so long after the operation was taken up gets no new replica: the
/// shard is free again for others to get one.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// What is to be done next.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    /// The replica leaves the shard.
    Expel,
    /// The node gets another.
    Readmit,
    /// The node gets none, or loses the one that is coming.
    TakeBack(&'static str),
    /// Nothing.
    Undone(&'static str),
}

/// Decides by the operation and by how its node is.
fn next(copy: &MetaState, operation: &Operation, is_out_of_reach: bool) -> Next {
    const CANCELLED: &str = "it was cancelled";
    let node = copy.nodes.get(&operation.task.from);
    match operation.step() {
        OperationStep::Expel if operation.is_undone() => Next::Undone(CANCELLED),
        OperationStep::Expel => Next::Expel,
        _ if operation.is_undone() => Next::TakeBack(CANCELLED),
        _ if node.is_none_or(|node| node.draining) => {
            Next::TakeBack("the replica is gone, and its node is being removed: it gets no other")
        }
        _ if is_out_of_reach => {
            Next::TakeBack("the replica is gone, and its node can not be reached to get another")
        }
        _ => Next::Readmit,
    }
}

/// One attempt of the next step.
pub(crate) async fn rebuild(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
    started: Instant,
) -> Result<Attempt, ControlError> {
    let (group, node) = (GroupId(operation.group), &operation.task.from);
    let is_out_of_reach = cx.since(started) >= GIVE_UP_AFTER && !cx.cluster.is_reachable(node);
    let why = |reason| if operation.is_undone() { operation.why_undone() } else { reason };
    let Some(shard) = copy.shards.get(&group) else {
        return Attempt::undone(why("the shard is gone"));
    };
    let (wanted, then) = match next(copy, operation, is_out_of_reach) {
        Next::Undone(reason) => return Attempt::undone(why(reason)),
        Next::TakeBack(reason) => {
            let wanted = Move { from: None, to: Some(node.clone()) };
            return undo_move(cx, copy, shard, wanted, why(reason)).await;
        }
        Next::Expel => {
            let wanted = Move { from: Some(node.clone()), to: None };
            (wanted, Ok(Attempt::Next(OperationStep::Readmit)))
        }
        Next::Readmit => (Move { from: None, to: Some(node.clone()) }, Attempt::done()),
    };
    match move_once(cx, shard, &wanted).await? {
        Some(message) => Attempt::wait(message),
        None => {
            cx.cluster.failpoint("rebuild").await;
            then
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_topology::meta::NodeEntry;

    use super::*;

    fn state(draining: bool) -> MetaState {
        MetaState {
            nodes: [("node3".to_owned(), NodeEntry { draining, ..NodeEntry::default() })].into(),
            ..MetaState::default()
        }
    }

    fn operation(step: OperationStep, cancelled: bool) -> Operation {
        let mut operation = Operation { group: 1, cancelled, ..Operation::default() };
        operation.task.from = "node3".to_owned();
        operation.set_step(step);
        operation
    }

    #[test]
    fn each_step_goes_on_or_can_be_cancelled() {
        let copy = state(false);
        for (step, goes_on) in
            [(OperationStep::Expel, Next::Expel), (OperationStep::Readmit, Next::Readmit)]
        {
            assert_eq!(next(&copy, &operation(step, false), false), goes_on);
        }
        let expel = next(&copy, &operation(OperationStep::Expel, true), false);
        assert!(matches!(expel, Next::Undone(_)), "{expel:?}");
        let readmit = next(&copy, &operation(OperationStep::Readmit, true), false);
        assert!(matches!(readmit, Next::TakeBack(_)), "{readmit:?}");
    }

    #[test]
    fn a_node_that_leaves_or_is_away_gets_no_new_replica() {
        let readmit = operation(OperationStep::Readmit, false);
        let gone = MetaState { nodes: Default::default(), ..state(false) };
        for (copy, is_out_of_reach) in [(state(true), false), (gone, false), (state(false), true)] {
            let next = next(&copy, &readmit, is_out_of_reach);
            assert!(matches!(next, Next::TakeBack(_)), "{next:?}");
        }
        // Its old replica goes all the same.
        assert_eq!(next(&state(true), &operation(OperationStep::Expel, false), true), Next::Expel);
    }
}
