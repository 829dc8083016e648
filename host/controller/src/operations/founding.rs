//! Founding a closed shard in slots without an owner.
//!
//! Meta takes its first record, with all its voters, and each node makes its replica from that. So all
//! begin with the same state, and no step needs more than a majority of them. A voter that misses the
//! founding gets a snapshot when it returns, like one that missed a split.
//!
//! Below feature level 5 a node draws the shard's time and generation itself. The shard then begins as one
//! replica, which reports to meta.

use raft_kv_topology::{
    ShardDescriptor, first_replica,
    meta::{Create, MetaState, Operation, OperationKind},
    node_number,
};
use raft_lite::{Membership, ReplicaId};

use crate::{
    attempt::{Attempt, Next, ask, undone, wait},
    call::{ANSWER_WITHIN, Call},
    exchange::{Ask, Reply},
};

pub(crate) struct Stage {
    voters: usize,
    asked: Vec<String>,
    /// The reasons for which the other voters were not asked.
    missing: Vec<String>,
    afterwards: Next,
}

/// The nodes of a creation that needs only a majority of them. The level at its beginning decides: a lone
/// first replica may exist that meta has not heard of.
pub(crate) fn quorum_of<'a>(copy: &MetaState, operation: &'a Operation) -> Option<&'a [String]> {
    let nodes = match &operation.kind {
        OperationKind::Create(create) => &create.nodes,
        OperationKind::CreateKeyspace(creation) => &creation.terms.nodes,
        _ => return None,
    };
    (nodes.len() > 1 && copy.report_of(operation.id).is_some()).then_some(nodes)
}

/// Takes the step after which meta knows the shard.
pub(super) fn put_on_record(at: &Attempt<'_>, create: &Create) -> Next {
    let Attempt { cx, copy, operation, .. } = at;
    let Some(node) = create.nodes.first() else {
        return undone("there is no node to put it on");
    };
    let mut shard = create.first_record(copy, operation.merge(), node, cx.default_plugin);
    let Some(mut nodes) = quorum_of(copy, operation).map(<[String]>::to_vec) else {
        return ask(Call::found(node_number(node), &shard, copy.node_named(node)?.folder))
            .before(wait(format!("node {node} is making the first replica")));
    };
    // The first voter campaigns at once.
    nodes.sort_by_key(|node| !cx.is_reachable(node));
    let replicas = (first_replica(shard.group).0..).map(ReplicaId);
    let voters = replicas.zip(nodes.iter().map(|node| node_number(node)));
    shard.membership = Membership::of_voters(voters.collect());
    shard.nodes = nodes.into_iter().map(|node| (node_number(&node), node)).collect();
    ask(Call::Enroll(Box::new(shard))).before(wait("the cluster is being told of the new shard"))
}

/// Goes on with `afterwards` once enough voters of a shard on record have their replicas.
pub(super) fn make_replicas(at: &Attempt<'_>, create: &Create, afterwards: Next) -> Next {
    let known = &at.copy.shards[&create.child];
    if !known.is_closed() || quorum_of(at.copy, at.operation).is_none() {
        return afterwards;
    }
    // The slots are the only part of a closed shard's record that meta may change.
    let shard = ShardDescriptor { slots: create.slots.clone(), ..known.clone() };
    let (mut calls, mut asked, mut missing) = (Vec::new(), Vec::new(), Vec::new());
    for node in &create.nodes {
        // In an earlier data folder, the replica may have voted.
        match at.copy.nodes.get(node).filter(|entry| !entry.may_have_lost(shard.group)) {
            Some(entry) if at.cx.is_reachable(node) => {
                calls.push(Call::found(node_number(node), &shard, entry.folder));
                asked.push(node.clone());
            }
            Some(_) => missing.push(format!("node {node} is out of reach")),
            None => missing.push(format!("node {node} has lost its data")),
        }
    }
    let stage = Stage { voters: create.nodes.len(), asked, missing, afterwards };
    ask(Ask::All(calls, Some(at.cx.now + ANSWER_WITHIN))).resume(stage)
}

pub(crate) fn resume(at: &Attempt<'_>, stage: Stage, reply: Reply) -> Next {
    let Stage { voters, asked, mut missing, afterwards } = stage;
    let unasked = missing.len();
    for (node, answer) in asked.iter().zip(reply.all()) {
        missing.extend(answer.err().map(|error| format!("node {node}: {}", error.cause())));
    }
    // A node may be about to remove the slots' last owner. Asking again is faster than a snapshot.
    let asks_again = missing.len() > unasked && at.cx.since(at.since) < ANSWER_WITHIN;
    if asks_again || 2 * missing.len() >= voters {
        return wait(format!("its replicas are being made; {}", missing.join("; ")));
    }
    afterwards
}
