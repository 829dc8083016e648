//! Removing a node: first its replicas move to others, each by an operation of its own. A replica goes
//! without a successor only if its group keeps [`MetaState::replicas_kept`] voters.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use raft_kv_topology::{
    ShardDescriptor,
    meta::{
        Begin, Change, MetaState, MoveRequest, Movement, Operation, OperationKind, Origin, Outcome,
        RemoveNode, RemoveNodeStep, Request,
    },
    node_number,
};
use raft_lite::GroupId;

use crate::{
    attempt::{Asks, Attempt, Next, ask, done, undone, wait},
    budget::{Budget, Cost},
    call::Call,
    error::ControlError,
    exchange::Reply,
    observed::Observed,
    placement::Placement,
};

/// The pause before a move that was rolled back is begun again.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

pub(crate) enum Stage {
    /// Meta lists no replica on the node; its own report is asked for.
    Checking,
    Leaving,
}

pub(crate) fn begin(at: &Attempt<'_>, removal: &RemoveNode) -> Next {
    let node = &removal.node;
    match removal.step {
        RemoveNodeStep::Leave if !at.copy.nodes.contains_key(node) => done(),
        _ if at.operation.cancelled => undone("it was cancelled"),
        RemoveNodeStep::Drain => drain(at, node),
        RemoveNodeStep::Leave => {
            ask(Call::TellMeta(Change::DropNode(node.clone()))).resume(Stage::Leaving)
        }
    }
}

pub(crate) fn resume(at: &Attempt<'_>, removal: &RemoveNode, stage: Stage, reply: Reply) -> Next {
    let node = &removal.node;
    let go_to = |step| at.step(OperationKind::RemoveNode(RemoveNode { node: node.clone(), step }));
    match stage {
        // A removed node gets no further orders to delete its replicas.
        Stage::Checking => match reply.response().ok().and_then(|answer| answer.report) {
            Some(report) if !report.replicas.is_empty() => {
                wait(format!("node {node} is removing its replicas"))
            }
            _ => go_to(RemoveNodeStep::Leave),
        },
        Stage::Leaving => match reply.one() {
            Ok(_) => done(),
            // An earlier operation gave it a replica meanwhile.
            Err(ControlError::Conflict(_)) => go_to(RemoveNodeStep::Drain),
            Err(error) => Err(error),
        },
    }
}

/// Begins the next moves off the node.
fn drain(at: &Attempt<'_>, node: &str) -> Next {
    let Attempt { cx, copy, .. } = at;
    let left = copy.shards_on(node).count();
    if left == 0 {
        let report = Call::report(node_number(node));
        return ask(Call::Failpoint("drain-leave")).then(report).resume(Stage::Checking);
    }
    let (requests, obstacle) =
        cx.observed.next_drains(copy, node, cx.balancer.patience().silence, cx.now);
    let origin = Origin::Removal(node.to_owned());
    let mut asks = Asks::default();
    for request in requests {
        if let Some(failure) = undone_lately(copy, &request, &origin, cx.unix_ms) {
            return asks.before(wait(failure));
        }
        asks = asks.then(Call::TellMeta(Change::Begin(Begin::new(request, 0, &origin))));
    }
    let obstacle = obstacle.or_else(|| other_operation(at, node));
    let obstacle = obstacle.map(|obstacle| format!(": {obstacle}")).unwrap_or_default();
    asks.before(wait(format!("{left} replicas are left on node {node}{obstacle}")))
}

/// Names an operation of another origin that holds one of the node's shards.
fn other_operation(at: &Attempt<'_>, node: &str) -> Option<String> {
    let is_here = |group| {
        at.copy.shards.get(&group).is_some_and(|shard| shard.nodes.values().any(|on| on == node))
    };
    let other = at.copy.operations.values().find(|other| {
        other.is_running() && !at.operation.is_parent_of(other) && other.kind.groups().any(is_here)
    })?;
    Some(format!("it waits for operation {}: {}", other.id, other.description()))
}

/// The reason for which a recent operation of this origin on the same shard was rolled back. The request
/// would fare no better.
fn undone_lately(
    copy: &MetaState,
    request: &Request,
    origin: &Origin,
    now_ms: u64,
) -> Option<String> {
    let is_meant = |operation: &&Operation| {
        operation.outcome == Outcome::RolledBack
            && operation.origin == *origin
            && operation.kind.request().shard() == request.shard()
            && operation.ended_ms + AGAIN_AFTER.as_millis() as u64 > now_ms
    };
    let undone = copy.operations.values().rfind(is_meant)?;
    Some(format!("{}: {}", undone.description(), undone.message))
}

/// Whether a node's replica votes, and the group has fewer than `kept` other voters.
fn falls_below(shard: &ShardDescriptor, node: &str, kept: usize) -> bool {
    let voters = &shard.membership.voters;
    voters.len() <= kept && voters.values().any(|on| *on == node_number(node))
}

impl Observed {
    /// The moves off a node to begin now, and the obstacle to the others, if there is one. A move that is
    /// stuck does not count against the limit.
    pub(crate) fn next_drains(
        &self,
        copy: &MetaState,
        node: &str,
        stuck_after: Duration,
        now: Instant,
    ) -> (Vec<Request>, Option<String>) {
        let is_under_way = |o: &&Operation| {
            let is_removal = matches!(o.kind, OperationKind::RemoveNode(_));
            let is_other = !is_removal && o.kind.source_node() == Some(node);
            is_other && o.is_running() && self.waits.idle(o.id, now) < stuck_after
        };
        let under_way = copy.operations.values().filter(is_under_way);
        let mut budget = Budget::of(under_way, self, copy, now);
        let running = copy.operations.values().filter(|operation| operation.is_running());
        let held: BTreeSet<GroupId> = running.flat_map(|o| o.kind.groups()).collect();
        let free = copy.shards_on(node).filter(|shard| !held.contains(&shard.group));
        let (mut requests, mut obstacle) = (Vec::new(), None);
        let mut placement = Placement::new(self, copy, now);
        let kept = copy.replicas_kept();
        for shard in free {
            if !budget.admits(Some(0)) {
                break;
            }
            let best = |is_suitable: &dyn Fn(&str) -> bool| {
                placement.best_node(shard, Some(node), &budget, is_suitable)
            };
            let to =
                best(&|to| self.keeps_zones(copy, shard, node, to)).or_else(|| best(&|_| true));
            let movement = match self.drain_of(copy, shard, node, to, now) {
                Ok(Movement::Remove { .. }) if falls_below(shard, node, kept) => {
                    obstacle = Some(format!(
                        "{} must keep {kept} replicas, and no other node is up and has room for one: \
                         start or add a node, or remove those that are gone for good",
                        shard.name
                    ));
                    continue;
                }
                Ok(movement) => movement,
                Err(reason) => {
                    obstacle = Some(reason);
                    continue;
                }
            };
            let cost = Cost::of_move(self, shard, &movement, now);
            if !budget.admits(cost.bytes) {
                break;
            }
            if budget.nodes_admit(&cost) {
                budget.add(&cost);
                placement.plan(shard, &movement);
                requests.push(Request::Move(MoveRequest::new(&shard.name, movement)));
            }
        }
        (requests, obstacle)
    }

    fn keeps_zones(&self, copy: &MetaState, shard: &ShardDescriptor, from: &str, to: &str) -> bool {
        self.zones.is_empty()
            || !self.exposes(
                copy,
                shard,
                &Movement::Migrate { from: from.to_owned(), to: to.to_owned() },
            )
    }

    /// How a shard's replica leaves a node, or why it can not.
    fn drain_of(
        &self,
        copy: &MetaState,
        shard: &ShardDescriptor,
        node: &str,
        best_node: Option<&str>,
        now: Instant,
    ) -> Result<Movement, String> {
        let name = &shard.name;
        if !self.is_led(shard, now) {
            return Err(format!("{name} has no leader"));
        }
        if let Some(to) = best_node {
            let keeps_zones = |to: &str| self.keeps_zones(copy, shard, node, to);
            if !keeps_zones(to) {
                if self.may_shrink(copy, shard, node) {
                    return Ok(Movement::Remove { from: node.to_owned() });
                }
                if !self.is_down(node, now) && self.may_take_later(copy, shard, keeps_zones, now) {
                    return Err(format!(
                        "no node in a suitable zone has room for a replica of {name}"
                    ));
                }
            }
            return Ok(Movement::Migrate { from: node.to_owned(), to: to.to_owned() });
        }
        // A spare replica on a node that is down is not worth waiting for.
        if !self.is_down(node, now) && self.may_take_later(copy, shard, |_| true, now) {
            return Err(format!("no other node has room for a replica of {name}"));
        }
        match shard.membership.voters.len() {
            0 | 1 => Err(format!("no other node could take the only replica of {name}")),
            _ => Ok(Movement::Remove { from: node.to_owned() }),
        }
    }
}
