//! Adding, moving and removing replicas. The shard's leader takes each step (`moves`); this module asks
//! for steps until the move is done, or takes it back.

use std::collections::BTreeSet;

use raft_kv_formats::peer::{MoveOrder, order::Kind};
use raft_kv_topology::{
    ShardDescriptor,
    meta::{MetaState, Operation, TaskKind},
    node_number,
};
use raft_lite::{GroupId, Membership, NodeId, ReplicaId};

use crate::{
    context::Context,
    create::open,
    error::{ControlError, failed},
    moves::Move,
    orders::FIND_WITHIN,
    steps::{Attempt, publish_record},
};

pub(crate) async fn move_replicas(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let task = &operation.task;
    let node = |node: &String| Some(node.clone()).filter(|node| !node.is_empty());
    let (group, wanted) = match task.kind() {
        TaskKind::Create => {
            let group = GroupId(operation.child);
            let Some(shard) = copy.shards.get(&group) else {
                return Attempt::undone("the shard is gone");
            };
            if shard.is_closed() {
                return open(cx, group, operation.merge()).await;
            }
            match next_spread(shard, &task.nodes) {
                Some(wanted) => (group, wanted),
                None => return Attempt::done(),
            }
        }
        _ => {
            let wanted = Move { from: node(&task.from), to: node(&task.to) };
            (GroupId(operation.group), wanted)
        }
    };
    let Some(shard) = copy.shards.get(&group) else {
        return Attempt::undone("the shard is gone");
    };
    if operation.is_undone() {
        let reason = match task.kind() {
            TaskKind::Create => {
                let (why, name) = (operation.why_undone(), &shard.name);
                let nodes = shard.node_ids(&shard.membership.voters).join(", ");
                format!("{why}; shard {name} stays, on {nodes}")
            }
            _ => operation.why_undone().to_owned(),
        };
        return undo_move(cx, copy, shard, wanted, &reason).await;
    }
    cx.cluster.failpoint("migrate").await;
    let is_coming = |(_, on): (&ReplicaId, &NodeId)| {
        wanted.to.as_ref().is_some_and(|to| node_number(to) == *on)
    };
    if shard.membership.learners.iter().any(is_coming) {
        cx.cluster.failpoint("migrate-learner").await;
    }
    match move_once(cx, shard, &wanted).await? {
        None if task.kind() == TaskKind::Create => Attempt::wait("the shard's replicas spread"),
        None => {
            cx.cluster.failpoint("migrate-moved").await;
            Attempt::done()
        }
        Some(message) => Attempt::wait(message),
    }
}

/// Takes back a move, or completes it if its new replica has a vote. A removal is completed once its
/// replica has left.
pub(crate) async fn undo_move(
    cx: &Context,
    copy: &MetaState,
    shard: &ShardDescriptor,
    wanted: Move,
    reason: &str,
) -> Result<Attempt, ControlError> {
    // Without a leader what the cluster knows has to do.
    let look = cx.cluster.look(shard.group, FIND_WITHIN).await.ok();
    let members = &look.as_ref().map_or(shard, |look| &look.record).membership;
    let coming = wanted.to.as_deref().and_then(|to| members.replica_on(node_number(to)));
    match coming {
        Some(replica) if members.voters.contains_key(&replica) => {
            // Too late: it is completed.
            let message = move_once(cx, shard, &wanted).await?;
            if copy.nodes.contains_key(wanted.to.as_deref().unwrap_or_default()) {
                return match message {
                    None => Attempt::done(),
                    Some(message) => Attempt::wait(message),
                };
            }
            Attempt::wait("the shard's replicas are changing")
        }
        Some(_) => {
            let back = Move { from: wanted.to, to: None };
            match move_once(cx, shard, &back).await? {
                None => Attempt::undone(reason),
                Some(message) => Attempt::wait(message),
            }
        }
        None if is_removed(members, &wanted) => match move_once(cx, shard, &wanted).await? {
            None => Attempt::done(),
            Some(message) => Attempt::wait(message),
        },
        None => Attempt::undone(reason),
    }
}

/// Whether a move only removes a replica, and that replica is gone or among the outgoing voters only.
fn is_removed(members: &Membership, wanted: &Move) -> bool {
    let Move { from: Some(from), to: None } = wanted else { return false };
    let from = node_number(from);
    !members.voters.values().chain(members.learners.values()).any(|on| *on == from)
}

/// One step of a move at the shard's leader; what it waits for, or nothing if it is
/// done and meta has the shard's new record.
///
/// `shard` has to come from the same copy of meta as the operation. With a newer record, a deposed
/// controller could act on the replicas of a later step.
pub(crate) async fn move_once(
    cx: &Context,
    shard: &ShardDescriptor,
    wanted: &Move,
) -> Result<Option<String>, ControlError> {
    let group = shard.group;
    let order = MoveOrder {
        group: group.0,
        from: wanted.from.clone().unwrap_or_default(),
        to: wanted.to.clone().unwrap_or_default(),
        next_replica: shard.membership.next_replica.0,
    };
    let response = cx.cluster.order_leader(group, Kind::Move(order), FIND_WITHIN).await;
    let answer = response.map_err(failed)?.r#move.unwrap_or_default();
    if !answer.done {
        return Ok(Some(answer.message));
    }
    let look = cx.cluster.look(group, FIND_WITHIN).await.map_err(failed)?;
    publish_record(cx, &look.record).await?;
    Ok(None)
}

/// The next move that brings a shard's replicas to these nodes, if one is missing.
pub(crate) fn next_spread(shard: &ShardDescriptor, nodes: &[String]) -> Option<Move> {
    let wanted: BTreeSet<&str> = nodes.iter().map(String::as_str).collect();
    let there: BTreeSet<&str> = shard.nodes.values().map(String::as_str).collect();
    let is_voter = |node: &str| {
        let number = node_number(node);
        shard.membership.voters.values().any(|on| *on == number)
    };
    let owned = |node: &&str| (*node).to_owned();
    let extra = there.difference(&wanted).next().map(owned);
    let missing = wanted.difference(&there).next().map(owned);
    // One that was begun comes first.
    let begun = there.intersection(&wanted).find(|node| !is_voter(node)).map(owned);
    match (extra, begun.or(missing)) {
        (None, None) => None,
        (from, to) => Some(Move { from, to }),
    }
}
