//! Operations of which nothing comes. A replica that is to come to a node which is gone, or full, never
//! does: the operation is undone then, so that it holds up neither its shard nor any other.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raft_kv_topology::{
    meta::{MetaState, Operation, OperationStep, TaskKind},
    node_number,
};
use raft_lite::{Epoch, GroupId, ReplicaId};

use crate::{migrate::next_spread, observed::Observed};

/// How long an operation may wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// For a node that is out of reach.
    pub(crate) silence: Duration,
    /// For any progress at all. Data that comes, however slowly, is progress.
    pub(crate) idle: Duration,
}

/// How an operation stands: it gets on as long as this changes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Mark {
    step: i32,
    attempt: u64,
    left: usize,
    epochs: Vec<Option<Epoch>>,
    arrived: (u64, u64),
}

/// Since when each operation under way has stood where it stands.
#[derive(Debug, Default)]
pub(crate) struct Waits(BTreeMap<u64, (Mark, Instant)>);

impl Waits {
    /// For how long nothing has come of an operation.
    pub(crate) fn idle(&self, operation: u64, now: Instant) -> Duration {
        self.0.get(&operation).map_or(Duration::ZERO, |(_, at)| now.saturating_duration_since(*at))
    }

    /// Operations of which nothing has come for so long.
    pub(crate) fn stuck(&self, least: Duration, now: Instant) -> usize {
        self.0.keys().filter(|operation| self.idle(**operation, now) >= least).count()
    }
}

impl Observed {
    /// Takes note of how the operations under way stand.
    pub(crate) fn note_operations(&mut self, copy: &MetaState, now: Instant) {
        let running = copy.operations.values().filter(|operation| operation.is_running());
        let before = std::mem::take(&mut self.waits.0);
        let waits = running.filter(|o| o.step() != OperationStep::Watch).map(|operation| {
            let mark = self.mark(copy, operation);
            let same = before.get(&operation.id).filter(|(known, _)| *known == mark);
            (operation.id, (mark, same.map_or(now, |(_, at)| *at)))
        });
        self.waits = Waits(waits.collect());
    }

    fn mark(&self, copy: &MetaState, operation: &Operation) -> Mark {
        let epoch = |group: GroupId| copy.shards.get(&group).map(|shard| shard.epoch);
        let group = moved(operation);
        Mark {
            step: operation.step,
            attempt: operation.attempt,
            left: operation.sources.len()
                + operation.switched.values().filter(|switch| switch.index == 0).count()
                + copy.shards_on(&operation.task.from).count(),
            epochs: operation.groups().map(epoch).collect(),
            arrived: coming(copy, operation).map_or((0, 0), |node| self.progress(&node, group)),
        }
    }

    /// Why nothing will come of an operation, if so, and it can be undone.
    pub(crate) fn hopeless(
        &self,
        copy: &MetaState,
        operation: &Operation,
        patience: Patience,
        now: Instant,
    ) -> Option<String> {
        use OperationStep::{Align, Expel, Found, Move, Readmit, Refound, Respread};
        let may_end = [Found, Move, Align, Expel, Readmit, Refound, Respread];
        if !may_end.contains(&operation.step()) {
            return None;
        }
        if operation.step() == Respread && !copy.shards.contains_key(&moved(operation)) {
            // It is being opened: nobody but its node knows whether it has taken writes.
            return None;
        }
        if let Some(node) = coming(copy, operation) {
            let entry = copy.nodes.get(&node);
            let silence = self.silence(&node, now);
            let replica = self.replica(&node, moved(operation), now);
            let known = copy.shards.get(&moved(operation));
            let own = known.and_then(|shard| shard.membership.replica_on(node_number(&node)));
            // The one that a replica is rebuilt for may still be known: the new one is a learner.
            let is_meant = |own: &ReplicaId| {
                operation.step() != Readmit
                    || known.is_some_and(|shard| shard.membership.learners.contains_key(own))
            };
            let own = own.filter(is_meant);
            let halted = replica.filter(|r| Some(r.replica) == own && !r.halted.is_empty());
            if entry.is_none() {
                return Some(format!("node {node} does not belong to the cluster any more"));
            } else if entry.is_some_and(|entry| entry.draining) {
                return Some(format!("node {node} is being removed"));
            } else if silence >= patience.silence {
                let seconds = silence.as_secs();
                return Some(format!("node {node} has been out of reach for {seconds} s"));
            } else if self.is_full(&node) {
                return Some(format!("the disk of node {node} is nearly full"));
            } else if let Some(replica) = halted {
                return Some(format!("the replica on {node} does not work: {}", replica.halted));
            }
        }
        let idle = self.waits.idle(operation.id, now);
        (idle >= patience.idle).then(|| {
            let (minutes, reason) = (idle.as_secs() / 60, &operation.message);
            format!("nothing has come of it for {minutes} min: {reason}")
        })
    }
}

/// The group whose replicas an operation moves.
fn moved(operation: &Operation) -> GroupId {
    GroupId(match (operation.task.kind(), operation.sources.first()) {
        (TaskKind::Create | TaskKind::RebuildShard, _) => operation.child,
        (TaskKind::Merge, Some(source)) => *source,
        _ => operation.group,
    })
}

/// The node that an operation is about to bring a replica to.
fn coming(copy: &MetaState, operation: &Operation) -> Option<String> {
    let task = &operation.task;
    let shard = copy.shards.get(&moved(operation));
    match operation.step() {
        OperationStep::Found => task.nodes.first().cloned(),
        OperationStep::Move if task.kind() == TaskKind::Create => {
            next_spread(shard?, &task.nodes)?.to
        }
        OperationStep::Align => {
            let target = copy.shards.get(&GroupId(operation.group))?;
            let nodes: Vec<String> = target.nodes.values().cloned().collect();
            next_spread(shard?, &nodes)?.to
        }
        OperationStep::Readmit => Some(task.from.clone()),
        // Nodes that can not be reached get none there: only one that was begun is waited for.
        OperationStep::Respread => {
            let shard = shard?;
            shard.node_ids(&shard.membership.learners).into_iter().next()
        }
        _ => Some(task.to.clone()).filter(|node| !node.is_empty()),
    }
}
