//! Operations that make no progress. A replica never arrives at a node that is gone or full: its operation
//! is rolled back, so that it holds up neither its shard nor any other.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raft_kv_topology::{
    ShardDescriptor, Zones,
    meta::{
        Activate, ActivateStep, CreateStep, MergeStep, MetaState, Operation, OperationId,
        OperationKind, RebuildShardStep, RebuildStep,
    },
    node_number,
};
use raft_lite::{Epoch, GroupId, NodeId, ReplicaId};

use crate::{
    observed::Observed,
    operations::{founding::quorum_of, may_be_given_up, migrate::next_spread},
};

/// How long an operation may wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Patience {
    /// For a node that is out of reach.
    pub(crate) silence: Duration,
    /// For any progress at all. Data that comes, however slowly, is progress.
    pub(crate) idle: Duration,
}

/// An operation makes progress as long as this changes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Mark {
    step: &'static str,
    attempt: u64,
    left: usize,
    epochs: Vec<Option<Epoch>>,
    arrived: (u64, u64),
}

/// The mark of each running operation, and the time of its last change.
#[derive(Debug, Default)]
pub(crate) struct Waits(BTreeMap<OperationId, (Mark, Instant)>);

impl Waits {
    /// The time since an operation's last progress.
    pub(crate) fn idle(&self, operation: OperationId, now: Instant) -> Duration {
        self.0.get(&operation).map_or(Duration::ZERO, |(_, at)| now.saturating_duration_since(*at))
    }

    /// The same, but zero if one of its shards has changed since the last review.
    pub(crate) fn idle_at(
        &self,
        copy: &MetaState,
        operation: &Operation,
        now: Instant,
    ) -> Duration {
        match self.0.get(&operation.id) {
            Some((mark, _)) if mark.epochs == epochs(copy, &operation.kind) => {
                self.idle(operation.id, now)
            }
            _ => Duration::ZERO,
        }
    }

    /// The number of operations without progress for this long.
    pub(crate) fn stuck(&self, least: Duration, now: Instant) -> usize {
        self.0.keys().filter(|operation| self.idle(**operation, now) >= least).count()
    }
}

impl Observed {
    /// Records the progress of the running operations.
    pub(crate) fn note_operations(&mut self, copy: &MetaState, now: Instant) {
        let running = copy.operations.values().filter(|operation| operation.is_running());
        let before = std::mem::take(&mut self.waits.0);
        let is_watched = |operation: &Operation| {
            matches!(
                operation.kind,
                OperationKind::Activate(Activate { step: ActivateStep::Watch { .. }, .. })
            )
        };
        let left = replicas_on_sources(copy);
        let waits = running.filter(|operation| !is_watched(operation)).map(|operation| {
            let mark = self.mark(copy, operation, &left);
            let same = before.get(&operation.id).filter(|(known, _)| *known == mark);
            (operation.id, (mark, same.map_or(now, |(_, at)| *at)))
        });
        self.waits = Waits(waits.collect());
    }

    fn mark(
        &self,
        copy: &MetaState,
        operation: &Operation,
        left: &BTreeMap<NodeId, usize>,
    ) -> Mark {
        let kind = &operation.kind;
        let (attempt, left) = match kind {
            OperationKind::Merge(merge) => (merge.attempt, merge.sources.len()),
            OperationKind::Activate(activate) => {
                (0, activate.switched.values().filter(|switch| switch.index.is_none()).count())
            }
            _ => (0, kind.source_node().map_or(0, |node| left[&node_number(node)])),
        };
        Mark {
            step: kind.step_name(),
            attempt,
            left,
            epochs: epochs(copy, kind),
            arrived: coming(copy, kind).map_or((0, 0), |(group, node)| self.progress(&node, group)),
        }
    }

    /// The replicas that an operation waits for. A creation does not wait for unreachable nodes, and fails
    /// once it has lost the majority.
    fn needed(
        &self,
        copy: &MetaState,
        operation: &Operation,
        patience: Patience,
        now: Instant,
    ) -> Result<Vec<(GroupId, String)>, String> {
        let mut needed = Vec::from_iter(coming(copy, &operation.kind));
        let Some((nodes, group)) = quorum_of(copy, operation).zip(operation.kind.child()) else {
            return Ok(needed);
        };
        let is_founding = copy.shards.get(&group).is_none_or(ShardDescriptor::is_closed);
        let is_lost = |node: &str| {
            self.silence(node, now) >= patience.silence
                || is_founding && copy.nodes.get(node).is_none_or(|it| it.may_have_lost(group))
        };
        let lost = Vec::from_iter(nodes.iter().map(String::as_str).filter(|node| is_lost(node)));
        if 2 * lost.len() >= nodes.len() {
            let lost = lost.join(", ");
            return Err(format!(
                "too many of its nodes are out of reach or lost their data: {lost}"
            ));
        }
        if is_founding {
            needed = nodes.iter().map(|node| (group, node.clone())).collect();
        }
        needed.retain(|(_, node)| self.is_connected(node) && !is_lost(node));
        Ok(needed)
    }

    /// Why an operation can not succeed, if so, and if it can be rolled back.
    pub(crate) fn hopeless(
        &self,
        copy: &MetaState,
        operation: &Operation,
        patience: Patience,
        now: Instant,
    ) -> Option<String> {
        if !may_be_given_up(copy, &operation.kind) {
            return None;
        }
        let needed = match self.needed(copy, operation, patience, now) {
            Ok(needed) => needed,
            Err(reason) => return Some(reason),
        };
        for (group, node) in needed {
            let entry = copy.nodes.get(&node);
            let silence = self.silence(&node, now);
            let replica = self.replica(&node, group, now);
            let known = copy.shards.get(&group);
            let own = known.and_then(|shard| shard.membership.replica_on(node_number(&node)));
            // In a rebuild the old replica may still be on record; the new one is a learner.
            let is_meant = |own: &ReplicaId| {
                !matches!(operation.kind, OperationKind::Rebuild(_))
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
            } else if let Some(why) =
                known.zip(own).and_then(|(shard, own)| self.why_no_snapshot(shard, own, now))
            {
                return Some(why);
            }
        }
        let idle = self.waits.idle(operation.id, now);
        (idle >= patience.idle).then(|| {
            let (minutes, reason) = (idle.as_secs() / 60, &operation.message);
            format!("nothing has come of it for {minutes} min: {reason}")
        })
    }
}

fn epochs(copy: &MetaState, kind: &OperationKind) -> Vec<Option<Epoch>> {
    kind.groups().map(|group| copy.shards.get(&group).map(|shard| shard.epoch)).collect()
}

/// The number of replicas on the source node of each running operation, in one walk over the shards.
fn replicas_on_sources(copy: &MetaState) -> BTreeMap<NodeId, usize> {
    let running = copy.operations.values().filter(|operation| operation.is_running());
    let sources = running.filter_map(|operation| operation.kind.source_node());
    let mut counts: BTreeMap<NodeId, usize> = sources.map(|node| (node_number(node), 0)).collect();
    if !counts.is_empty() {
        for node in copy.shards.values().flat_map(|shard| shard.nodes.keys()) {
            counts.entry(*node).and_modify(|count| *count += 1);
        }
    }
    counts
}

/// The group that an operation is about to give a replica, and the node of that replica.
fn coming(copy: &MetaState, kind: &OperationKind) -> Option<(GroupId, String)> {
    // Zones decide only which replica leaves.
    let zones = Zones::default();
    let towards = |group, nodes: &[String]| {
        Some((group, next_spread(copy.shards.get(&group)?, nodes, &zones)?.to?))
    };
    match kind {
        OperationKind::Create(create) if create.is_founding() => {
            Some((create.child, create.nodes.first()?.clone()))
        }
        OperationKind::Create(create) if create.step == CreateStep::Move => {
            towards(create.child, &create.nodes)
        }
        OperationKind::CreateKeyspace(create) => match copy.shards.contains_key(&create.first) {
            true => towards(create.first, &create.terms.nodes),
            false => Some((create.first, create.terms.nodes.first()?.clone())),
        },
        OperationKind::Move(moved) => Some((moved.group, moved.movement.to()?.to_owned())),
        OperationKind::Merge(merge) if merge.step == MergeStep::Align => {
            let nodes: Vec<String> =
                copy.shards.get(&merge.target)?.nodes.values().cloned().collect();
            towards(*merge.sources.first()?, &nodes)
        }
        OperationKind::Rebuild(rebuild) if rebuild.step == RebuildStep::Readmit => {
            Some((rebuild.group, rebuild.node.clone()))
        }
        // Unreachable nodes get no replica in this step: it only waits for one that was begun.
        OperationKind::RebuildShard(rebuild) if rebuild.step == RebuildShardStep::Respread => {
            let shard = copy.shards.get(&rebuild.child)?;
            Some((rebuild.child, shard.node_ids(&shard.membership.learners).into_iter().next()?))
        }
        _ => None,
    }
}
