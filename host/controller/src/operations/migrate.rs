//! Adding, moving and removing replicas. The shard's leader takes each step (`moves`); this module asks
//! for steps until the move is done, or takes it back.
//!
//! An order is valid at one epoch, and a rollback raises the epoch before it ends: an order that arrives
//! later changes nothing.
//!
//! A move ends with an empty entry. Until a follower learns that the last change is committed, it needs the
//! old voters to elect a leader. It syncs the commit index with that entry, so a majority then knows for good.

use std::collections::BTreeSet;

use raft_kv_formats::peer::{MoveOrder, order::Kind};
use raft_kv_topology::{
    ShardDescriptor, Zones,
    meta::{META_GROUP, MoveReplica, Movement},
    node_number,
};
use raft_lite::{GroupId, Membership, planted};

use crate::{
    attempt::{Attempt, Next, ask, ask_each, done, done_with, stop_changes, undone, wait},
    call::{Call, ChangeOutcome, FIND_WITHIN},
    exchange::Reply,
    leaderless::is_given_up,
    moves::Move,
    shortfall::zone_warning,
    zones::{Partner, voters_after},
};

/// Each stage holds the rest of the attempt for the case that the move is complete.
pub(crate) enum Stage {
    /// `waiting` replaces the leader's reason for a move that is not complete.
    Moving {
        group: GroupId,
        moved: Next,
        waiting: Option<&'static str>,
    },
    Publishing {
        moved: Next,
    },
    Undoing {
        group: GroupId,
        wanted: Move,
        reason: String,
        moved: Next,
    },
    Voiding {
        afterwards: Next,
    },
}

pub(crate) fn begin(at: &Attempt<'_>, moved: &MoveReplica) -> Next {
    let Some(shard) = at.copy.shards.get(&moved.group) else {
        return undone("the shard is gone");
    };
    let (from, to) = (moved.movement.from(), moved.movement.to());
    let wanted = Move { from: from.map(str::to_owned), to: to.map(str::to_owned) };
    if at.operation.is_undone() {
        return undo_move(shard, wanted, at.operation.why_undone().to_owned(), done());
    }
    let (observed, movement) = (&at.cx.observed, &moved.movement);
    if let Partner::Node(partner) = observed.partner(at.copy, shard, movement) {
        return order_move(MoveOrder { partner, ..order_for(shard, &wanted) }, done(), None);
    }
    let grows_meta = shard.group == META_GROUP && matches!(movement, Movement::Add { .. });
    if grows_meta && observed.exposes(at.copy, shard, movement) {
        let reason = "no second node can join with it, which its spread over zones requires";
        return undo_move(shard, wanted, reason.to_owned(), done());
    }
    let end = done_on(at, &shard.name, &voters_after(shard, movement));
    migrate(shard, &wanted, ask(Call::Failpoint("migrate-moved")).before(end))
}

/// Ends an operation that leaves a shard on these voters, with a warning if it then depends on one of
/// several zones.
pub(crate) fn done_on(at: &Attempt<'_>, shard: &str, voters: &[String]) -> Next {
    zone_warning(&at.cx.observed.zones, shard, voters).map_or_else(done, done_with)
}

pub(crate) fn resume(at: &Attempt<'_>, stage: Stage, reply: Reply) -> Next {
    match stage {
        Stage::Moving { group, moved, waiting } => {
            let answer = reply.response()?.r#move.unwrap_or_default();
            if !answer.done {
                return wait(waiting.map_or(answer.message, str::to_owned));
            }
            // In meta, the entry that ends the operation has the same effect.
            let needs_entry = group != META_GROUP && !planted("move ends before a majority knows");
            ask_each(needs_entry.then_some(Call::MoveTimeOn(group)))
                .then(Call::look(group))
                .resume(Stage::Publishing { moved })
        }
        Stage::Publishing { moved } => ask_each(at.publish(&reply.look()?.record)).before(moved),
        Stage::Undoing { group, wanted, reason, moved } => {
            let (shard, look) = (&at.copy.shards[&group], reply.look().ok());
            // Without a leader, meta's descriptor has to do.
            let newest = look.as_ref().map_or(shard, |look| &look.record);
            let members = &newest.membership;
            let to = wanted.to.as_deref();
            match to.and_then(|to| members.replica_on(node_number(to))) {
                Some(replica) if !members.voters.contains_key(&replica) => {
                    move_once(shard, &Move { from: wanted.to, to: None }, undone(reason))
                }
                Some(_) if !to.is_some_and(|to| at.copy.nodes.contains_key(to)) => {
                    let waiting = "the shard's replicas are changing";
                    order_move(order_for(shard, &wanted), wait(waiting), Some(waiting))
                }
                // It is too late to take the move back.
                Some(_) => move_once(shard, &wanted, moved),
                None if is_removed(members, &wanted) => move_once(shard, &wanted, moved),
                None => void_orders(newest, undone(reason)),
            }
        }
        Stage::Voiding { afterwards } => match reply.outcome()? {
            ChangeOutcome::StaleEpoch => wait("the shard changed meanwhile"),
            _ => afterwards,
        },
    }
}

/// [`move_once`], after the failpoints of a migration.
pub(crate) fn migrate(shard: &ShardDescriptor, wanted: &Move, moved: Next) -> Next {
    let to = wanted.to.as_deref().map(node_number);
    let is_learning = shard.membership.learners.values().any(|on| Some(*on) == to);
    ask(Call::Failpoint("migrate"))
        .then_each(is_learning.then_some(Call::Failpoint("migrate-learner")))
        .before(move_once(shard, wanted, moved))
}

/// Takes a move back, and then rolls the operation back for `reason`. A move whose new replica has a
/// vote, or a removal whose replica has left, is completed instead and goes on with `moved`.
pub(crate) fn undo_move(
    shard: &ShardDescriptor,
    wanted: Move,
    reason: String,
    moved: Next,
) -> Next {
    let group = shard.group;
    ask(Call::look(group)).resume(Stage::Undoing { group, wanted, reason, moved })
}

/// Voids the orders that may still be on their way, and goes on if the shard was still as described.
pub(crate) fn void_orders(shard: &ShardDescriptor, afterwards: Next) -> Next {
    if shard.group == META_GROUP {
        // Meta takes no structural entries. The balancer mends the effect of a late order there.
        return afterwards;
    }
    ask(stop_changes(shard)).resume(Stage::Voiding { afterwards })
}

/// Whether a move only removes a replica, and that replica is gone or among the outgoing voters only.
fn is_removed(members: &Membership, wanted: &Move) -> bool {
    let Move { from: Some(from), to: None } = wanted else { return false };
    let from = node_number(from);
    !members.voters.values().chain(members.learners.values()).any(|on| *on == from)
}

/// Has the shard's leader take one step of a move. Goes on with `moved` if the move is complete, once
/// meta has the new descriptor; waits otherwise.
///
/// `shard` has to come from the same copy of meta as the operation. With a newer descriptor, a deposed
/// controller could act on the replicas of a later step.
pub(crate) fn move_once(shard: &ShardDescriptor, wanted: &Move, moved: Next) -> Next {
    order_move(order_for(shard, wanted), moved, None)
}

/// Completes the last of the moves that [`next_spread`] gave. Meta may show the new voters before that.
pub(crate) fn finish_spread(at: &Attempt<'_>, shard: &ShardDescriptor, afterwards: Next) -> Next {
    if is_given_up(at) || planted("move ends before a majority knows") {
        return afterwards;
    }
    move_once(shard, &Move { from: None, to: None }, afterwards)
}

/// Waits for a shard of the operation to have only voters, and removes a learner that an earlier one has
/// left. The balancer cannot do that while this operation holds the shard.
pub(crate) fn settle(at: &Attempt<'_>, group: GroupId) -> Next {
    let waiting = wait("the shard's replicas are changing");
    let Some(shard) = at.copy.shards.get(&group) else { return waiting };
    match shard.node_ids(&shard.membership.learners).pop() {
        Some(node) => move_once(shard, &Move { from: Some(node), to: None }, waiting),
        None => waiting,
    }
}

fn order_for(shard: &ShardDescriptor, wanted: &Move) -> MoveOrder {
    MoveOrder {
        group: shard.group.0,
        from: wanted.from.clone().unwrap_or_default(),
        to: wanted.to.clone().unwrap_or_default(),
        epoch: shard.epoch.0,
        partner: String::new(),
    }
}

fn order_move(order: MoveOrder, moved: Next, waiting: Option<&'static str>) -> Next {
    let (group, kind) = (GroupId(order.group), Kind::Move(order));
    let order = Call::OrderLeader { group, kind, within: FIND_WITHIN };
    ask(order).resume(Stage::Moving { group, moved, waiting })
}

/// The next move that brings a shard's replicas to these nodes, if one is missing. A new replica
/// replaces one of its own zone, so that no zone gets two on the way.
pub(crate) fn next_spread(
    shard: &ShardDescriptor,
    nodes: &[String],
    zones: &Zones,
) -> Option<Move> {
    let wanted: BTreeSet<&str> = nodes.iter().map(String::as_str).collect();
    let there: BTreeSet<&str> = shard.nodes.values().map(String::as_str).collect();
    let is_voter = |node: &str| {
        let number = node_number(node);
        shard.membership.voters.values().any(|on| *on == number)
    };
    let owned = |node: &&str| (*node).to_owned();
    let missing = wanted.difference(&there).next().map(owned);
    // Finish a move in progress first.
    let begun = there.intersection(&wanted).find(|node| !is_voter(node)).map(owned);
    let to = begun.or(missing);
    let extra = there.difference(&wanted).min_by_key(|node| zones.sharing(node, &to) == 0);
    match (extra.map(owned), to) {
        (None, None) => None,
        (from, to) => Some(Move { from, to }),
    }
}
