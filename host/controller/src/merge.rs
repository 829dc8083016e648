//! The steps of a merge: the replicas of both shards on the same nodes, the target
//! prepared, the source frozen everywhere, and taken in; or all of it undone.
//!
//! The target's log alone decides. What is undone is cancelled there first, and only then
//! does the source go on. Shards that are frozen for too long, or prepared for a merge which is over, are
//! released by their own leaders (`host/service/src/service/agent/follow.rs`), whoever left them so.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use raft_kv_topology::{
    MergeId, Phase, Refusal, ShardChange, ShardDescriptor,
    meta::{MetaState, Operation, OperationStep, Outcome, why_no_merge},
};
use raft_lite::GroupId;

use crate::{
    context::Context,
    error::{ControlError, failed},
    migrate::{move_once, next_spread, undo_move},
    orders::{self, ChangeOutcome, FIND_WITHIN, Look},
    runtime::timeout_at,
    steps::{Attempt, flush_nodes},
};

/// For so long a shard may be frozen for a merge.
pub const MERGE_WITHIN: Duration = Duration::from_secs(2);
/// Attempts before a merge is given up.
const ATTEMPTS: u64 = 8;
/// For so long the replicas may take to be well, once both shards have them on the same nodes, before
/// a merge is given up.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// A merged shard has the later of both times: keys of the other expire early by at most this.
const LONGEST_TIME_GAP: Duration = Duration::from_millis(500);
/// Between two looks at whether all replicas are frozen.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// What is waited for once the target has taken the source in.
const BEING_TOLD: &str = "the cluster is being told of the merge";

fn ids(operation: &Operation) -> (GroupId, GroupId, MergeId) {
    let source = operation.sources.first().copied().unwrap_or_default();
    (GroupId(source), GroupId(operation.group), operation.merge())
}

fn nodes_of(record: &ShardDescriptor) -> BTreeSet<String> {
    record.nodes.values().cloned().collect()
}

/// One attempt of a merge's next step, which it came to at `since`. Wherever it stands, a source
/// that the cluster knows to be no more is merged.
pub(crate) async fn merge(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
    since: Instant,
) -> Result<Attempt, ControlError> {
    let source = operation.sources.first();
    if source.is_some_and(|source| copy.has_ended(GroupId(*source))) {
        return Ok(next_source(operation));
    }
    match operation.step() {
        OperationStep::Prepare => prepare(cx, operation, since).await,
        OperationStep::Freeze | OperationStep::Absorb => freeze_and_absorb(cx, operation).await,
        OperationStep::RollBack => roll_back(cx, operation).await,
        _ => align(cx, copy, operation).await,
    }
}

/// Moves the source's replicas to where the target's are.
async fn align(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let (source, target, _) = ids(operation);
    if operation.sources.is_empty() {
        return Attempt::done();
    }
    let (Some(from), Some(into)) = (copy.shards.get(&source), copy.shards.get(&target)) else {
        return Attempt::undone("one of the shards is gone");
    };
    let nodes: Vec<String> = into.nodes.values().cloned().collect();
    match next_spread(from, &nodes) {
        Some(wanted) if operation.is_undone() => {
            match undo_move(cx, copy, from, wanted, operation.why_undone()).await? {
                // The move is, not the merge.
                Attempt::Over(Outcome::Done, _) => Attempt::undone(operation.why_undone()),
                attempt => Ok(attempt),
            }
        }
        None if operation.is_undone() => Attempt::undone(operation.why_undone()),
        None if from.settled_nodes().is_some() && into.settled_nodes().is_some() => {
            cx.cluster.failpoint("merge-prepare").await;
            Ok(Attempt::Next(OperationStep::Prepare))
        }
        None => Attempt::wait("the shards' replicas are changing"),
        Some(wanted) => {
            let message = move_once(cx, from, &wanted).await?;
            Attempt::wait(message.unwrap_or_else(|| "the shards are being aligned".to_owned()))
        }
    }
}

async fn look_both(cx: &Context, operation: &Operation) -> Result<(Look, Look), ControlError> {
    let (source, target, _) = ids(operation);
    let from = cx.cluster.look(source, FIND_WITHIN).await.map_err(failed)?;
    let into = cx.cluster.look(target, FIND_WITHIN).await.map_err(failed)?;
    Ok((from, into))
}

/// How far the replicated times of both shards are apart, at least.
async fn time_gap(cx: &Context, operation: &Operation) -> Result<Duration, ControlError> {
    let (source, target, _) = ids(operation);
    let began = cx.now();
    for group in [source, target] {
        // An idle shard shows the time of its last entry.
        cx.cluster.move_time_on(group).await?;
    }
    let (from, into) = look_both(cx, operation).await?;
    let gap = Duration::from_millis(from.time_ms.abs_diff(into.time_ms));
    Ok(gap.saturating_sub(cx.since(began)))
}

/// Bars changes of the target.
async fn prepare(
    cx: &Context,
    operation: &Operation,
    since: Instant,
) -> Result<Attempt, ControlError> {
    if operation.cancelled {
        return Ok(Attempt::Next(OperationStep::RollBack));
    }
    let (source, target, merge) = ids(operation);
    let (from, into) = look_both(cx, operation).await?;
    match into.record.phase {
        Phase::Prepared { merge: known } if known == merge => {
            return Ok(Attempt::Next(OperationStep::Freeze));
        }
        Phase::Prepared { merge: earlier } if earlier < merge => {
            let cancel = ShardChange::Cancel { merge: earlier, source };
            let epoch = into.record.epoch;
            cx.cluster.change_shard(target, epoch, &cancel, FIND_WITHIN).await.map_err(failed)?;
            return Attempt::wait("an earlier attempt is being undone");
        }
        _ => {}
    }
    if let Some(reason) = why_no_merge(&from.record, &into.record) {
        return Attempt::undone(reason);
    }
    let nodes = nodes_of(&into.record);
    if nodes_of(&from.record) != nodes
        || from.record.settled_nodes().is_none()
        || into.record.settled_nodes().is_none()
    {
        return Ok(Attempt::Next(OperationStep::Align));
    }
    if !from.all_caught_up || !into.all_caught_up {
        // It would have to be undone at once.
        if cx.since(since) >= READY_WITHIN {
            return Attempt::undone("not all replicas of both shards are up");
        }
        return Attempt::wait("not all replicas of both shards are up");
    }
    let gap = time_gap(cx, operation).await?;
    if gap > LONGEST_TIME_GAP {
        let reason = format!(
            "the times of shards {} and {} are {} ms apart, and keys would expire that much \
             earlier: set both to the cluster's time first (raft-kv-client shard set-time SHARD)",
            from.record.name,
            into.record.name,
            gap.as_millis()
        );
        // A shard catches up by a tenth of the time that passes.
        let closes_soon = cx.since(since) + 10 * gap < READY_WITHIN;
        return if closes_soon { Attempt::wait(reason) } else { Attempt::undone(reason) };
    }
    // What comes now has to be on the disk: let there be little of it.
    flush_nodes(cx, &into.record).await;
    let prepare = ShardChange::Prepare { merge, nodes };
    let epoch = into.record.epoch;
    match cx.cluster.change_shard(target, epoch, &prepare, FIND_WITHIN).await.map_err(failed)? {
        ChangeOutcome::Applied(_) => {
            cx.cluster.failpoint("merge-prepared").await;
            Ok(Attempt::Next(OperationStep::Freeze))
        }
        ChangeOutcome::StaleEpoch => Attempt::wait("the target changed meanwhile"),
        // Somebody has ended this attempt: the next one has another number.
        ChangeOutcome::Refused(Refusal::Cancelled, _) => Ok(Attempt::Next(OperationStep::RollBack)),
        ChangeOutcome::Refused(refusal, _) => Attempt::wait(refusal.to_string()),
    }
}

/// Freezes the source, waits until all its replicas are, and has the target take it in.
async fn freeze_and_absorb(cx: &Context, operation: &Operation) -> Result<Attempt, ControlError> {
    let (source, target, merge) = ids(operation);
    let into = cx.cluster.look(target, FIND_WITHIN).await.map_err(failed)?;
    if into.record.absorbed.contains(&source) {
        return Attempt::wait(BEING_TOLD);
    }
    if into.record.phase != (Phase::Prepared { merge }) || operation.cancelled {
        return Ok(Attempt::Next(OperationStep::RollBack));
    }
    cx.cluster.failpoint("merge-freeze").await;
    let deadline = cx.now() + MERGE_WITHIN;
    let from = cx.cluster.look(source, FIND_WITHIN).await.map_err(failed)?;
    // Neither record can change before the absorb. It must not be proposed only to be refused: a replica
    // that applies it late would find the source unfrozen, and halt.
    if why_no_merge(&from.record, &into.record).is_some() {
        return Ok(Attempt::Next(OperationStep::RollBack));
    }
    let frozen = match from.record.phase {
        Phase::Frozen(frozen) if frozen.merge == merge => frozen,
        Phase::Serving => {
            let nodes = nodes_of(&into.record);
            let freeze = ShardChange::Freeze { merge, target, nodes };
            let epoch = from.record.epoch;
            let frozen = cx.cluster.change_shard(source, epoch, &freeze, FIND_WITHIN).await;
            match frozen.map_err(failed)? {
                ChangeOutcome::Applied(record) => match record.phase {
                    Phase::Frozen(frozen) => frozen,
                    _ => return Attempt::wait("the source changed meanwhile"),
                },
                ChangeOutcome::StaleEpoch => {
                    return Attempt::wait("the source changed meanwhile");
                }
                ChangeOutcome::Refused(..) => {
                    return Ok(Attempt::Next(OperationStep::RollBack));
                }
            }
        }
        _ => return Ok(Attempt::Next(OperationStep::RollBack)),
    };
    cx.cluster.failpoint("merge-frozen").await;
    if !all_frozen(cx, &from.record, merge, deadline).await {
        return Ok(Attempt::Next(OperationStep::RollBack));
    }
    cx.cluster.failpoint("merge-absorb").await;
    let absorb = ShardChange::Absorb { merge, source, frozen_at: frozen.index };
    let epoch = into.record.epoch;
    match cx.cluster.change_shard(target, epoch, &absorb, FIND_WITHIN).await.map_err(failed)? {
        ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Absorbed, _) => {
            cx.cluster.failpoint("merge-absorbed").await;
            Attempt::wait(BEING_TOLD)
        }
        ChangeOutcome::StaleEpoch => Attempt::wait("the target changed meanwhile"),
        ChangeOutcome::Refused(..) => Ok(Attempt::Next(OperationStep::RollBack)),
    }
}

/// Whether every replica of the source reports that it is frozen, before a deadline.
async fn all_frozen(
    cx: &Context,
    source: &ShardDescriptor,
    merge: MergeId,
    deadline: Instant,
) -> bool {
    let mut left: BTreeSet<_> = source.nodes.keys().copied().collect();
    loop {
        let asked = left.iter().map(|node| async move {
            let answer = cx.cluster.order(*node, orders::look_at(source.group)).await.ok()?;
            let record = ShardDescriptor::decode(&answer.replica?.record).ok()?;
            let is_frozen = matches!(record.phase, Phase::Frozen(f) if f.merge == merge);
            is_frozen.then_some(*node)
        });
        let asked = futures::future::join_all(asked);
        let Some(answers) = timeout_at(&*cx.runtime, deadline, asked).await else {
            return false;
        };
        let frozen: BTreeSet<_> = answers.into_iter().flatten().collect();
        left.retain(|node| !frozen.contains(node));
        if left.is_empty() {
            return true;
        }
        if cx.now() >= deadline {
            return false;
        }
        cx.sleep(LOOK_EVERY).await;
    }
}

/// Undoes what was begun, and begins again unless that was often enough.
async fn roll_back(cx: &Context, operation: &Operation) -> Result<Attempt, ControlError> {
    let (source, target, merge) = ids(operation);
    cx.cluster.failpoint("merge-cancel").await;
    let into = cx.cluster.look(target, FIND_WITHIN).await.map_err(failed)?;
    let cancel = ShardChange::Cancel { merge, source };
    let epoch = into.record.epoch;
    match cx.cluster.change_shard(target, epoch, &cancel, FIND_WITHIN).await.map_err(failed)? {
        // It takes part in something else: then this merge is over there.
        ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Busy, _) => {}
        ChangeOutcome::Refused(Refusal::Absorbed, _) => return Attempt::wait(BEING_TOLD),
        _ => return Attempt::wait("the target changed meanwhile"),
    }
    cx.cluster.failpoint("merge-unfreeze").await;
    let from = cx.cluster.look(source, FIND_WITHIN).await.map_err(failed)?;
    let unfreeze = ShardChange::Unfreeze { merge };
    let epoch = from.record.epoch;
    match cx.cluster.change_shard(source, epoch, &unfreeze, FIND_WITHIN).await.map_err(failed)? {
        ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Busy, _) => {}
        _ => return Attempt::wait("the source changed meanwhile"),
    }
    if operation.cancelled || operation.attempt + 1 >= ATTEMPTS {
        let why = match operation.cancelled {
            true => "it was cancelled",
            false => "the replicas of the source could not all be frozen in time",
        };
        return Attempt::undone(why);
    }
    let mut again = operation.clone();
    again.attempt += 1;
    again.set_step(OperationStep::Align);
    again.message = "not all replicas could be frozen in time: it begins again".to_owned();
    Ok(Attempt::Changed(Box::new(again)))
}

/// The source is merged: the next one, or the end.
fn next_source(operation: &Operation) -> Attempt {
    let mut after = operation.clone();
    if !after.sources.is_empty() {
        after.sources.remove(0);
    }
    after.attempt = 0;
    after.message.clear();
    after.set_step(OperationStep::Align);
    Attempt::Changed(Box::new(after))
}
