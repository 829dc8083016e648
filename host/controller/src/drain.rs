//! Removing a node: first its replicas move to others, each by an operation of its own.

use std::time::{Duration, Instant};

use raft_kv_topology::{
    ShardDescriptor,
    meta::{Begin, Change, MetaState, Operation, OperationStep, Outcome, Task, TaskKind},
    node_number,
};

use crate::{
    balance::task, context::Context, error::ControlError, observed::Observed, orders,
    steps::Attempt,
};

/// Operations that empty a node at once.
const AT_ONCE: usize = 2;
/// Before one that was undone is begun again.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// Has a node's replicas moved away.
pub(crate) async fn drain(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let node = &operation.task.from;
    if operation.cancelled {
        return Attempt::undone("it was cancelled");
    }
    let left = copy.shards_on(node).count();
    if left == 0 {
        cx.cluster.failpoint("drain-leave").await;
        // Once it is forgotten nobody tells it that its replicas are to go.
        if let Ok(answer) = cx.cluster.order(node_number(node), orders::report()).await
            && answer.report.is_some_and(|report| !report.replicas.is_empty())
        {
            return Attempt::wait(format!("node {node} is removing its replicas"));
        }
        return Ok(Attempt::Next(OperationStep::Leave));
    }
    let (tasks, obstacle) =
        cx.observed.read().next_drains(copy, operation, cx.balancer.patience().silence, cx.now());
    let reason = format!("node {node} is to be removed");
    for task in tasks {
        if let Some(failure) = undone_lately(copy, &task.shard, &reason, cx.cluster.unix_ms()) {
            return Attempt::wait(failure);
        }
        let begin = Begin { task, request_id: 0, reason: reason.clone() };
        cx.cluster.tell_meta(Change::Begin(begin)).await?;
    }
    let obstacle = obstacle.map(|obstacle| format!(": {obstacle}")).unwrap_or_default();
    Attempt::wait(format!("{left} replicas are left on node {node}{obstacle}"))
}

/// Has a node without replicas forgotten.
pub(crate) async fn leave(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let node = &operation.task.from;
    if !copy.nodes.contains_key(node) {
        return Attempt::done();
    }
    if operation.cancelled {
        return Attempt::undone("it was cancelled");
    }
    match cx.cluster.tell_meta(Change::DropNode(node.clone())).await {
        Ok(()) => Attempt::done(),
        // An operation begun before gave it a replica meanwhile.
        Err(ControlError::Conflict(_)) => Ok(Attempt::Next(OperationStep::Drain)),
        Err(error) => Err(error),
    }
}

/// Why an operation on a shard that was begun for this reason was undone, if that is not long ago:
/// it would be again.
fn undone_lately(copy: &MetaState, shard: &str, reason: &str, now_ms: u64) -> Option<String> {
    let is_meant = |operation: &&Operation| {
        operation.outcome() == Outcome::RolledBack
            && (operation.task.shard.as_str(), operation.reason.as_str()) == (shard, reason)
            && operation.ended_ms + AGAIN_AFTER.as_millis() as u64 > now_ms
    };
    let undone = copy.operations.values().rfind(is_meant)?;
    Some(format!("{}: {}", undone.description(), undone.message))
}

impl Observed {
    /// What is to be begun now to empty a node, and what keeps the other replicas there, if
    /// anything does. An operation of which nothing has come for so long takes up no other's place.
    pub(crate) fn next_drains(
        &self,
        copy: &MetaState,
        removal: &Operation,
        stuck_after: Duration,
        now: Instant,
    ) -> (Vec<Task>, Option<String>) {
        let node = &removal.task.from;
        let is_under_way = |o: &&Operation| {
            let is_other = o.id != removal.id && o.task.from == *node;
            is_other && o.is_running() && self.waits.idle(o.id, now) < stuck_after
        };
        let under_way = copy.operations.values().filter(is_under_way).count();
        let free = copy.shards_on(node).filter(|shard| copy.operation_on(shard.group).is_none());
        let (mut tasks, mut obstacle) = (Vec::new(), None);
        for shard in free {
            if under_way + tasks.len() >= AT_ONCE {
                break;
            }
            match self.drain_of(copy, shard, node, now) {
                Ok(task) => tasks.push(task),
                Err(reason) => obstacle = Some(reason),
            }
        }
        (tasks, obstacle)
    }

    /// How a shard's replica leaves a node, or why it can not.
    fn drain_of(
        &self,
        copy: &MetaState,
        shard: &ShardDescriptor,
        node: &str,
        now: Instant,
    ) -> Result<Task, String> {
        let name = &shard.name;
        if !self.is_led(shard, now) {
            return Err(format!("{name} has no leader"));
        }
        if let Some(to) = self.best_node(copy, shard, now) {
            return Ok(task(TaskKind::Migrate, name, node, &to));
        }
        // What a node has that is down is worth nothing.
        if !self.is_down(node, now) && self.may_take_later(copy, shard, now) {
            return Err(format!("no other node has room for a replica of {name}"));
        }
        match shard.membership.voters.len() {
            0 | 1 => Err(format!("no other node could take the only replica of {name}")),
            _ => Ok(task(TaskKind::RemoveReplica, name, node, "")),
        }
    }
}
