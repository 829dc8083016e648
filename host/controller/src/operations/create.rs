//! Creating a shard. In slots without an owner it is founded closed, put on record, and then opened;
//! otherwise it is split off another shard. Then its replicas move to their nodes.

use raft_kv_topology::{
    ShardChange,
    meta::{Create, CreateStep, OperationKind},
    node_number, overlap,
};

use crate::{
    attempt::{Attempt, Next, ask, ask_each, done, done_with, undone, wait},
    call::Call,
    exchange::Reply,
    operations::{
        migrate::{finish_spread, migrate, next_spread, undo_move},
        split::{self, Cut},
    },
    shortfall::creation_warning,
};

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

/// Ends a creation, with a warning if its replicas are too few or not spread.
pub(super) fn created(at: &Attempt<'_>, create: &Create, subject: &str) -> Next {
    let warning = creation_warning(at.copy, &at.cx.observed.zones, subject, &create.nodes);
    let end = warning.map_or_else(done, done_with);
    match at.copy.shards.get(&create.child) {
        Some(shard) => finish_spread(at, shard, end),
        None => end,
    }
}

/// Creates the first replica. It serves no requests until meta has recorded it.
fn found(at: &Attempt<'_>, create: &Create, afterwards: Next) -> Next {
    let Attempt { copy, operation, .. } = at;
    let known = copy.shards.get(&create.child);
    if known.is_some_and(|known| !known.is_closed() || !operation.is_undone()) {
        // The step is on record before the shard is opened: after a write there is no rollback.
        return afterwards;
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
    order_founding(at, create)
}

pub(super) fn order_founding(at: &Attempt<'_>, create: &Create) -> Next {
    let Attempt { cx, copy, operation, .. } = at;
    let Some(node) = create.nodes.first() else {
        return undone("there is no node to put it on");
    };
    let folder = copy.node_named(node)?.folder;
    let shard = create.first_record(copy, operation.merge(), node, cx.default_plugin);
    ask(Call::found(node_number(node), &shard, folder))
        .before(wait(format!("node {node} is making the first replica")))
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
    let Some(wanted) = next_spread(shard, &create.nodes, &at.cx.observed.zones) else {
        return afterwards;
    };
    if at.operation.is_undone() {
        let (why, name) = (at.operation.why_undone(), &shard.name);
        let nodes = shard.node_ids(&shard.membership.voters).join(", ");
        return undo_move(shard, wanted, format!("{why}; shard {name} stays, on {nodes}"), done());
    }
    migrate(shard, &wanted, wait("the shard's replicas spread"))
}
