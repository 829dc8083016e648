//! Creating a shard. In slots without an owner it is founded closed (`founding`), and then opened;
//! otherwise it is split off another shard. Then its replicas move to their nodes.

use std::time::Duration;

use raft_kv_topology::{
    ShardChange, ShardDescriptor,
    meta::{Create, CreateStep, OperationKind},
    overlap,
};

use crate::{
    attempt::{Attempt, Next, ask, ask_each, done, done_with, undone, wait},
    call::Call,
    exchange::Reply,
    operations::{
        founding::{make_replicas, put_on_record, quorum_of},
        migrate::{finish_spread, migrate, next_spread, undo_move, void_orders},
        split::{self, Cut},
    },
    shortfall::creation_warning,
};

/// The wait for an unreachable node. The node that took the request may have reconnected to it first.
const GIVE_UP_AFTER: Duration = Duration::from_secs(2);

pub(crate) enum Stage {
    Opening,
}

pub(crate) fn begin(at: &Attempt<'_>, create: &Create) -> Next {
    let to_move =
        || at.step(OperationKind::Create(Create { step: CreateStep::Move, ..create.clone() }));
    match (create.step, Cut::of_creation(create)) {
        (CreateStep::Make, Some(cut)) => split::begin(at, cut, to_move()),
        (CreateStep::Make, None) => found(at, create, to_move()),
        (CreateStep::Move, _) => place(at, create, created(at, create, &create.shard)),
    }
}

pub(crate) fn resume(at: &Attempt<'_>, stage: Stage, reply: Reply) -> Next {
    match stage {
        Stage::Opening => {
            let shard = reply.look()?.record;
            let open = ShardChange::Unfreeze { merge: at.operation.merge() };
            ask_each(shard.is_closed().then(|| Call::change(&shard, open)))
                .before(wait("the cluster is being told of the new shard"))
        }
    }
}

/// Ends a creation, with a warning if its replicas are too few, not spread or on other nodes.
pub(super) fn created(at: &Attempt<'_>, create: &Create, subject: &str) -> Next {
    let Some(shard) = at.copy.shards.get(&create.child) else {
        return undone("the shard is gone");
    };
    let nodes = destination(at, create, shard);
    let is_awaited = |node: &&String| {
        !at.cx.is_reachable(node)
            && at.cx.since(at.since) < GIVE_UP_AFTER
            && at.cx.observed.silence(node, at.cx.now) < at.cx.balancer.patience().silence
    };
    if let Some(node) = nodes.iter().find(is_awaited) {
        return wait(format!("node {node} is out of reach"));
    }
    let present = Vec::from_iter(nodes.iter().filter(|node| at.cx.is_reachable(node)).cloned());
    let warning = creation_warning(at.copy, &at.cx.observed.zones, subject, &present);
    let Some(skipped) = create.nodes.iter().find(|node| !nodes.contains(node)) else {
        return finish_spread(at, shard, warning.map_or_else(done, done_with));
    };
    let warning = warning.unwrap_or_else(|| format!("{subject} is on {}", nodes.join(", ")));
    let end = done_with(format!("node {skipped} is out of reach, so {warning}"));
    finish_spread(at, shard, void_orders(shard, end))
}

/// Founds the shard. It serves no requests until meta has recorded it.
fn found(at: &Attempt<'_>, create: &Create, afterwards: Next) -> Next {
    let Attempt { copy, operation, .. } = at;
    let known = copy.shards.get(&create.child);
    if known.is_some_and(|known| !known.is_closed() || !operation.is_undone()) {
        // The step is on record before the shard is opened: after a write there is no rollback.
        return make_replicas(at, create, afterwards);
    }
    if operation.is_undone() {
        // The rollback ends the group, wherever it is.
        return undone(operation.why_undone());
    }
    for other in copy.shards_of(create.keyspace) {
        if overlap(&other.slots, &create.slots) {
            return undone(format!("its slots belong to shard {}: create it again", other.name));
        }
        at.check_child_known(other)?;
    }
    put_on_record(at, create)
}

/// The nodes that a shard ends up on. Its present voters stand in for a minority that it cannot move to.
fn destination(at: &Attempt<'_>, create: &Create, shard: &ShardDescriptor) -> Vec<String> {
    let (cx, mut voters) = (at.cx, shard.node_ids(&shard.membership.voters));
    let waited = |node: &str| cx.observed.silence(node, cx.now).min(cx.since(at.since));
    let is_away = |node: &str| !cx.is_reachable(node) && waited(node) >= GIVE_UP_AFTER;
    let (mut nodes, wanted) = (create.nodes.clone(), create.nodes.len());
    let away = nodes.iter().filter(|node| is_away(node)).count();
    if quorum_of(at.copy, at.operation).is_some() && 2 * away < wanted {
        nodes.retain(|node| voters.contains(node) || !is_away(node));
        voters.retain(|node| !nodes.contains(node));
        voters.sort_by_key(|node| (is_away(node), cx.observed.zones.sharing(node, &nodes)));
        nodes.extend(voters);
        nodes.truncate(wanted);
    }
    nodes
}

/// Opens the shard, and moves its replicas to their nodes.
pub(super) fn place(at: &Attempt<'_>, create: &Create, afterwards: Next) -> Next {
    let Some(shard) = at.copy.shards.get(&create.child) else {
        return undone("the shard is gone");
    };
    if shard.is_closed() {
        return ask(Call::Failpoint("create-open"))
            .then(Call::look(shard.group))
            .resume(Stage::Opening);
    }
    let Some(wanted) = next_spread(shard, &destination(at, create, shard), &at.cx.observed.zones)
    else {
        return afterwards;
    };
    if at.operation.is_undone() {
        let (why, name) = (at.operation.why_undone(), &shard.name);
        let nodes = shard.node_ids(&shard.membership.voters).join(", ");
        return undo_move(shard, wanted, format!("{why}; shard {name} stays, on {nodes}"), done());
    }
    migrate(shard, &wanted, wait("the shard's replicas spread"))
}
