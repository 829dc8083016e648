//! One attempt of a step: which function takes it, what can come of it, and what steps share.

use std::time::Instant;

use raft_kv_topology::{
    MergeId, ShardChange, ShardDescriptor,
    meta::{Change, MetaState, Observe, Operation, OperationStep, Outcome},
};

use crate::{
    activate::{activate_next, revert_next, spread, watch_canary},
    context::Context,
    create::found,
    delete::retire,
    drain::{drain, leave},
    error::{ControlError, failed},
    merge::merge,
    migrate::move_replicas,
    orders::{self, ChangeOutcome, FIND_WITHIN},
    rebuild::rebuild,
    refound::{refound, respread},
    split::split,
};

/// What came of an attempt of a step.
pub(crate) enum Attempt {
    /// The next step.
    Next(OperationStep),
    /// It is to be tried again: what it waits for.
    Wait(String),
    /// The operation is over.
    Over(Outcome, String),
    /// The operation itself has changed, and its next step.
    Changed(Box<Operation>),
}

impl Attempt {
    pub(crate) fn done() -> Result<Self, ControlError> {
        Ok(Attempt::Over(Outcome::Done, String::new()))
    }

    pub(crate) fn wait(reason: impl Into<String>) -> Result<Self, ControlError> {
        Ok(Attempt::Wait(reason.into()))
    }

    pub(crate) fn undone(reason: impl Into<String>) -> Result<Self, ControlError> {
        Ok(Attempt::Over(Outcome::RolledBack, reason.into()))
    }
}

/// One attempt of an operation's next step, which it came to at `since`.
pub(crate) async fn attempt(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
    since: Instant,
) -> Result<Attempt, ControlError> {
    match operation.step() {
        OperationStep::Begin => Attempt::undone("it has no first step"),
        OperationStep::Found => found(cx, copy, operation).await,
        OperationStep::Split => split(cx, copy, operation).await,
        OperationStep::Move => move_replicas(cx, copy, operation).await,
        OperationStep::Align
        | OperationStep::Prepare
        | OperationStep::Freeze
        | OperationStep::Absorb
        | OperationStep::RollBack => merge(cx, copy, operation, since).await,
        OperationStep::Retire => retire(cx, copy, operation).await,
        OperationStep::Drain => drain(cx, copy, operation).await,
        OperationStep::Spread => spread(cx, copy, operation).await,
        OperationStep::Activate => activate_next(cx, copy, operation).await,
        OperationStep::Watch => watch_canary(cx, copy, operation).await,
        OperationStep::Revert => revert_next(cx, copy, operation).await,
        OperationStep::Expel | OperationStep::Readmit => rebuild(cx, copy, operation, since).await,
        OperationStep::Leave => leave(cx, copy, operation).await,
        OperationStep::Refound => refound(cx, copy, operation).await,
        OperationStep::Respread => respread(cx, copy, operation).await,
    }
}

/// Makes sure that a change of a shard which is on its way in the log, or to it, comes to nothing:
/// the shard stays as `record` says. False if it has changed already.
pub(crate) async fn stop_changes(
    cx: &Context,
    record: &ShardDescriptor,
) -> Result<bool, ControlError> {
    // There is nothing to unfreeze: the epoch alone changes, unless no change is possible anyway. It is
    // no merge's, so that none which another operation is at comes to its end.
    let stop = ShardChange::Unfreeze { merge: MergeId::default() };
    let stopped = cx.cluster.change_shard(record.group, record.epoch, &stop, FIND_WITHIN).await;
    Ok(!matches!(stopped.map_err(failed)?, ChangeOutcome::StaleEpoch))
}

/// Has all nodes of a shard bring their state to the disk, so that the change which
/// follows, which has to, is quick.
pub(crate) async fn flush_nodes(cx: &Context, record: &ShardDescriptor) {
    let nodes = record.nodes.keys().copied();
    let flushes = nodes.map(|node| cx.cluster.order(node, orders::flush()));
    // Those that can not be reached make the change slower, if anything.
    futures::future::join_all(flushes).await;
}

/// Gives meta a shard's record unless it has it. The shard's leader does so too, but possibly
/// after the operation has ended, and the next request would then go by the old record.
pub(crate) async fn publish_record(
    cx: &Context,
    record: &ShardDescriptor,
) -> Result<(), ControlError> {
    let known = cx.cluster.state().shards.get(&record.group).map(|known| known.epoch);
    if known.is_some_and(|epoch| epoch < record.epoch) {
        let records = vec![record.encode().into()];
        cx.cluster.tell_meta(Change::Observe(Observe { records })).await?;
    }
    Ok(())
}
