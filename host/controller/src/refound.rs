//! Rebuilding a shard from one of its replicas, when too few of them work for a leader.
//!
//! A new group is founded on that replica's node, from its state as it is; the data stay where they
//! are. The old group ends with that: its replicas are out of service for good before, and its number
//! is never given again. They go one by one, as the new group comes to their nodes, so that there are
//! always two copies if there were.
//!
//! Until it is on record that the new group is to be opened all of it can be undone: the slots go back to
//! the old replica. From then on that group may have taken writes which nobody else knows of, and only an
//! operator can give it up.

use raft_kv_formats::peer::{ChangeOrder, FenceOrder, Order, order::Kind};
use raft_kv_topology::{
    Phase, Refusal, ShardChange, ShardDescriptor, ShardRecord, first_replica,
    meta::{
        Change, EPOCHS_SKIPPED, EndShard, MetaState, Observe, Operation, OperationStep, Outcome,
        TaskKind,
    },
    node_number,
};
use raft_lite::{GroupId, Membership};

use crate::{
    context::Context,
    error::{ControlError, failed},
    migrate::{move_once, next_spread},
    orders::{self, ChangeOutcome, change_now},
    steps::Attempt,
    survey::{Replica, Survey},
};

/// By how much indexes go beyond those of all replicas that were asked, as plugins see them: others
/// may have had more. At a million entries a second it takes an hour to write so many.
const INDEXES_SKIPPED: u64 = 1 << 32;

/// Founds the new group.
pub(crate) async fn refound(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let (old, new) = (GroupId(operation.group), GroupId(operation.child));
    if operation.is_undone() {
        let why = operation.why_undone();
        return Attempt::undone(format!("{why}; the shard's replicas stay out of service"));
    }
    let node = node_number(&operation.task.from);
    let look = cx.cluster.order(node, orders::look_at(new)).await.map_err(failed)?;
    if look.replica.is_some() {
        // On record before it is opened: what may have taken writes can not be undone.
        return Ok(Attempt::Next(OperationStep::Respread));
    }
    let Some(survey) = cx.survey(copy, old).await else {
        return Attempt::undone("the shard is gone");
    };
    found_anew(cx, copy, operation, &survey).await
}

async fn found_anew(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
    survey: &Survey,
) -> Result<Attempt, ControlError> {
    let from = &operation.task.from;
    let source = match (survey.check(from, operation.task.force), survey.on(from)) {
        (Ok(()), Some(source)) => source,
        (refused, None) => return Attempt::wait(refused.err().unwrap_or_default()),
        (Err(reason), Some(_)) => return Attempt::undone(reason),
    };
    if let Phase::Frozen(frozen) = source.record.phase
        && copy.shards.contains_key(&frozen.target)
    {
        // The log of the shard that it was to be merged into decides.
        let cancel = ShardChange::Cancel { merge: frozen.merge, source: source.record.group };
        match change_now(&*cx.cluster, frozen.target, &cancel).await {
            // It takes part in something else: then this merge is over there.
            Some(ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Busy, _)) => {}
            Some(ChangeOutcome::Refused(Refusal::Absorbed, reason)) => {
                return Attempt::undone(reason);
            }
            _ => return Attempt::wait("its merge into another shard can not be cancelled yet"),
        }
    }
    fence_all(cx, survey, from).await?;
    cx.cluster.failpoint("refound").await;
    let record = founded_anew(copy, operation, survey, source);
    let folder = copy.node_named(from)?.folder;
    let found = orders::found(&record, folder);
    cx.cluster.order(node_number(from), found).await.map_err(failed)?;
    cx.cluster.failpoint("refounded").await;
    Attempt::wait(format!("node {from} is founding the shard anew"))
}

/// Takes all replicas that can be reached out of service, for good: none of them may come to
/// lead beside the new group.
async fn fence_all(cx: &Context, survey: &Survey, from: &str) -> Result<(), ControlError> {
    let rebuilt = format!("the shard is being rebuilt from its replica on {from}");
    let fences = survey.found().map(|(node, replica)| {
        let reason = match replica.halted.as_str() {
            "" => rebuilt.clone(),
            halted => halted.to_owned(),
        };
        cx.cluster.order(node_number(node), fence(&replica.record, reason))
    });
    let fenced = futures::future::join_all(fences).await;
    fenced.into_iter().try_for_each(|fenced| fenced.map(drop)).map_err(failed)
}

/// Has the new group take commands, and tells the cluster. It is given up only if
/// its one replica is lost, never worked, or is on a node that an operator removes.
async fn open_anew(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let (group, from) = (GroupId(operation.child), &operation.task.from);
    let entry = copy.nodes.get(from).filter(|entry| !entry.may_have_lost(group));
    let Some(entry) = entry else {
        return Attempt::undone(format!(
            "node {from} has lost its data folder: rebuild the shard from another replica"
        ));
    };
    let node = node_number(from);
    let found = match cx.cluster.order(node, orders::look_at(group)).await {
        Ok(look) => look.replica,
        // A step back: there it is undone.
        Err(_) if entry.draining && is_given_up(cx, operation) => {
            return Ok(Attempt::Next(OperationStep::Refound));
        }
        Err(error) => {
            return Attempt::wait(format!(
                "node {from}, which alone has the rebuilt shard, can not be reached ({error}); if \
                 it is gone for good, begin to remove it and cancel this operation"
            ));
        }
    };
    let founded = found
        .and_then(|replica| Some((ShardRecord::decode(&replica.record).ok()?, replica.halted)));
    let Some((record, halted)) = founded else {
        return Attempt::wait(format!("node {from} does not show the new group"));
    };
    if !record.is_closed() {
        // Its leader may have halted before it could say so.
        let records = vec![record.encode().into()];
        cx.cluster.tell_meta(Change::Observe(Observe { records })).await?;
        return Attempt::wait("the cluster is being told of the new group");
    }
    if !halted.is_empty() {
        if !operation.cancelled {
            return Attempt::wait(format!(
                "the rebuilt shard does not work on node {from} ({halted}); cancel this operation \
                 to rebuild it from another replica"
            ));
        }
        // It took nothing, and must not begin to when its node starts again.
        cx.cluster.order(node, fence(&record, halted)).await.map_err(failed)?;
        return Ok(Attempt::Next(OperationStep::Refound));
    }
    cx.cluster.failpoint("refound-open").await;
    let change = ShardChange::Unfreeze { merge: operation.merge() }.encode();
    let order = ChangeOrder { group: group.0, epoch: record.epoch.0, change };
    cx.cluster.order(node, Order { kind: Some(Kind::Change(order)) }).await.map_err(failed)?;
    Attempt::wait("the shard is being opened")
}

/// Opens the new group, and brings it to the other nodes that had a replica, as far as they can be
/// reached.
pub(crate) async fn respread(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let group = GroupId(operation.child);
    let Some(shard) = copy.shards.get(&group) else {
        return match copy.has_ended(group) {
            true => Attempt::done(),
            false => open_anew(cx, copy, operation).await,
        };
    };
    cx.cluster.failpoint("respread").await;
    let could = |node: &&String| {
        !operation.is_undone()
            && copy.nodes.get(*node).is_some_and(|entry| !entry.draining)
            && cx.cluster.is_reachable(node)
    };
    let mut nodes: Vec<String> = operation.task.nodes.iter().filter(could).cloned().collect();
    nodes.extend(shard.node_ids(&shard.membership.voters));
    let Some(wanted) = next_spread(shard, &nodes) else {
        let has = shard.membership.voters.len();
        let message = match has >= operation.task.nodes.len() {
            true => String::new(),
            false => format!("it has {has} replicas; the balancer adds the others"),
        };
        return Ok(Attempt::Over(Outcome::Done, message));
    };
    let message = match move_once(cx, shard, &wanted).await {
        Err(_) if is_given_up(cx, operation) => {
            let message = "the rebuilt shard has lost its leader again".to_owned();
            return Ok(Attempt::Over(Outcome::Done, message));
        }
        moved => moved?,
    };
    Attempt::wait(message.unwrap_or_else(|| "the shard's other replicas are coming".to_owned()))
}

/// Whether an operation that is to be undone waits no longer for nodes which are out of reach.
fn is_given_up(cx: &Context, operation: &Operation) -> bool {
    let idle = cx.observed.read().waits.idle(operation.id, cx.now());
    operation.is_undone() && idle >= cx.balancer.patience().silence
}

/// How an operation ends that needs the leader of a shard which can get none: at once, with the
/// reason, unless it can be done without.
pub(crate) async fn end_without_leader(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Option<Attempt> {
    let kind = operation.task.kind();
    if kind == TaskKind::RebuildShard || operation.changes_plugins() {
        return None;
    }
    // What it began may yet take effect if the nodes come back. That must not cost data.
    let may_cost_data = kind == TaskKind::Delete && operation.task.force;
    let is_given_up = is_given_up(cx, operation);
    for group in operation.groups() {
        let Some(survey) = cx.survey(copy, group).await else { continue };
        if may_cost_data && !operation.cancelled && survey.is_lost(true) {
            let ends = survey.found().map(|(_, replica)| replica.end_of_indexes());
            let last_index = ends.max().unwrap_or(0) + INDEXES_SKIPPED;
            let end = EndShard { group: group.0, last_index, deletion: Some(operation.id) };
            cx.cluster.tell_meta(Change::EndShard(end)).await.ok()?;
            let message = "it had no leader: its replicas are removed as they are".to_owned();
            return Some(Attempt::Over(Outcome::Done, message));
        }
        let stays = |node: &&String| copy.nodes.get(*node).is_some_and(|entry| !entry.draining);
        if may_cost_data
            && !survey.is_lost(false)
            && survey.is_lost(is_given_up)
            && let Some(node) = survey.unreachable().find(stays)
        {
            return Some(Attempt::Wait(format!(
                "node {node} can not be reached, and its log may hold the deletion: start it, \
                 or begin to remove it if it is gone for good"
            )));
        }
        if !survey.is_lost(is_given_up) {
            continue;
        }
        let target = GroupId(operation.group);
        if kind == TaskKind::Merge && group != target {
            // Else the other shard would wait for it.
            let cancel = ShardChange::Cancel { merge: operation.merge(), source: group };
            let cancelled = change_now(&*cx.cluster, target, &cancel).await;
            let Some(ChangeOutcome::Applied(_) | ChangeOutcome::Refused(Refusal::Busy, _)) =
                cancelled
            else {
                return None;
            };
        }
        return Some(Attempt::Over(Outcome::RolledBack, survey.why()));
    }
    None
}

/// The order to take a replica out of service for good.
fn fence(record: &ShardRecord, reason: String) -> Order {
    let (group, replica) = (record.group.0, record.local.replica.0);
    Order { kind: Some(Kind::Fence(FenceOrder { group, replica, reason })) }
}

/// The record of the new group. It is closed until the cluster can not do without it any more.
fn founded_anew(
    copy: &MetaState,
    operation: &Operation,
    survey: &Survey,
    source: &Replica,
) -> ShardDescriptor {
    let (group, node) = (GroupId(operation.child), &operation.task.from);
    let number = node_number(node);
    let known = copy.shards.values().map(|shard| shard.epoch);
    let epochs = known.chain(survey.found().map(|(_, replica)| replica.record.epoch));
    let indexes = survey.found().map(|(_, replica)| replica.end_of_indexes());
    let old = source.record.group;
    ShardDescriptor {
        group,
        epoch: epochs.max().unwrap_or_default().after(EPOCHS_SKIPPED),
        slots: survey.shard.slots.clone(),
        membership: Membership::of_voters([(first_replica(group), number)].into()),
        nodes: [(number, node.clone())].into(),
        phase: Phase::Creating { creation: operation.merge() },
        index_base: indexes.max().unwrap_or(0) + INDEXES_SKIPPED,
        absorbed: source.record.absorbed.iter().copied().chain([old]).collect(),
        rebuilt_from: Some(old),
        ..source.record.shard.clone()
    }
}
