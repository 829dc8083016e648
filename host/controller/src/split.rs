//! Splitting a shard: one entry in the parent's log gives slots to a child on the same nodes.

use raft_kv_topology::{
    Refusal, ShardChange, ShardDescriptor,
    meta::{MetaState, Operation, OperationStep, TaskKind},
    overlap, without,
};
use raft_lite::GroupId;

use crate::{
    context::Context,
    error::{ControlError, failed},
    orders::{ChangeOutcome, FIND_WITHIN},
    steps::{Attempt, flush_nodes, stop_changes},
};

pub(crate) async fn split(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let (parent, child) = (GroupId(operation.group), GroupId(operation.child));
    if copy.shards.contains_key(&child) {
        return match operation.task.kind() {
            TaskKind::Create => Ok(Attempt::Next(OperationStep::Move)),
            _ => Attempt::done(),
        };
    }
    let look = cx.cluster.look(parent, FIND_WITHIN).await.map_err(failed)?;
    let slots = operation.slot_ranges();
    let still_owns = without(&slots, &look.record.slots).is_empty();
    // A split that was undone may have taken effect late, and have taken them.
    let mut others = copy.shards.values().filter(|shard| shard.group != parent);
    let are_taken =
        overlap(&slots, &look.record.slots) || others.any(|shard| overlap(&slots, &shard.slots));
    if !still_owns && are_taken {
        return Attempt::undone("the shard does not own these slots any more");
    }
    if !still_owns {
        // It is split: its leader is about to say so.
        return Attempt::wait("the new shard is coming into service");
    }
    if operation.cancelled {
        return cancelled_at(cx, &look.record).await;
    }
    if look.record.settled_nodes().is_none() {
        return Attempt::wait("the shard's replicas are changing");
    }
    flush_nodes(cx, &look.record).await;
    cx.cluster.failpoint("split").await;
    let name = operation.task.new_shard.clone();
    let split = ShardChange::Split { child, name, slots };
    let epoch = look.record.epoch;
    match cx.cluster.change_shard(parent, epoch, &split, FIND_WITHIN).await.map_err(failed)? {
        ChangeOutcome::Applied(_) => Attempt::wait("the new shard is coming into service"),
        ChangeOutcome::StaleEpoch => Attempt::wait("the shard changed meanwhile"),
        // These stay so, whatever is waited for.
        ChangeOutcome::Refused(refusal @ (Refusal::WrongSlots | Refusal::OldGroup), _) => {
            Attempt::undone(refusal.to_string())
        }
        ChangeOutcome::Refused(refusal, _) => Attempt::wait(refusal.to_string()),
    }
}

/// An operation is undone that has not changed a shard, and never will.
async fn cancelled_at(cx: &Context, record: &ShardDescriptor) -> Result<Attempt, ControlError> {
    match stop_changes(cx, record).await? {
        true => Attempt::undone("it was cancelled"),
        false => Attempt::wait("the shard changed meanwhile"),
    }
}
