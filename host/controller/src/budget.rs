//! The limit on the operations that the balancer, or the removal of a node, runs at once.
//!
//! A small shard's move mostly waits for round trips, so many can overlap. A large shard's move is bound
//! by disk and network, and more of them at once would only slow each other down.
//!
//! The constants describe one *share*. A cluster has a share for every five nodes that are up, and at
//! least one. No node works for more than one share.

use std::{collections::BTreeMap, time::Instant};

use raft_kv_topology::{
    ShardDescriptor,
    meta::{MetaState, Movement, Operation, OperationKind},
    node_number,
};
use raft_lite::NodeId;

use crate::observed::Observed;

/// This many operations may run at once, whatever their kind and size.
const LEAST_OPERATIONS: usize = 2;
/// A quarter of the snapshots that a node offers at a time (`most_snapshots` in raft-lite).
const MOST_MOVES: usize = 8;
/// Four seconds of snapshots at a node's default rate.
const MOST_BYTES: u64 = 256 << 20;
/// A move occupies two nodes, so the two large moves of a share leave one of these idle.
const NODES_PER_SHARE: usize = 5;

/// The operations under way, in the cluster and on each node.
pub(crate) struct Budget {
    shares: usize,
    cluster: Spent,
    nodes: BTreeMap<NodeId, Spent>,
}

/// The demands of one operation.
pub(crate) struct Cost {
    /// `None` exceeds the budget: it stands for a shard of unknown size, and for any operation but a move.
    pub(crate) bytes: Option<u64>,
    nodes: Vec<NodeId>,
}

#[derive(Default)]
struct Spent {
    operations: usize,
    bytes: u64,
}

impl Cost {
    /// A move occupies the shard's leader, which sends the snapshot, and the node that receives it.
    pub(crate) fn of_move(
        observed: &Observed,
        shard: &ShardDescriptor,
        movement: &Movement,
        now: Instant,
    ) -> Self {
        let nodes = observed.leader(shard, now).into_iter().chain(movement.to());
        Cost::new(observed.bytes_to_move(shard, now), nodes.map(node_number))
    }

    /// Any other operation occupies all nodes of its shards.
    pub(crate) fn of_other<'a>(shards: impl Iterator<Item = &'a ShardDescriptor>) -> Self {
        Cost::new(None, shards.flat_map(|shard| shard.nodes.keys().copied()))
    }

    fn new(bytes: Option<u64>, nodes: impl Iterator<Item = NodeId>) -> Self {
        let mut nodes: Vec<NodeId> = nodes.collect();
        nodes.sort_unstable();
        nodes.dedup();
        Cost { bytes, nodes }
    }
}

impl Budget {
    /// The budget while these operations run.
    pub(crate) fn of<'a>(
        running: impl Iterator<Item = &'a Operation>,
        observed: &Observed,
        copy: &MetaState,
        now: Instant,
    ) -> Self {
        let shares = (observed.usable(copy, now).len() / NODES_PER_SHARE).max(1);
        let mut budget = Budget { shares, cluster: Spent::default(), nodes: BTreeMap::new() };
        for operation in running {
            budget.add(&match &operation.kind {
                OperationKind::Move(moved) if let Some(shard) = copy.shards.get(&moved.group) => {
                    Cost::of_move(observed, shard, &moved.movement, now)
                }
                kind => Cost::of_other(kind.groups().filter_map(|group| copy.shards.get(&group))),
            });
        }
        budget
    }

    pub(crate) fn shares(&self) -> usize {
        self.shares
    }

    /// Whether the cluster as a whole admits one more operation of this size.
    pub(crate) fn admits(&self, bytes: Option<u64>) -> bool {
        self.cluster.admits(bytes, self.shares)
    }

    /// Whether a node admits one more operation of this size.
    pub(crate) fn node_admits(&self, node: NodeId, bytes: Option<u64>) -> bool {
        self.nodes.get(&node).is_none_or(|spent| spent.admits(bytes, 1))
    }

    /// Whether all nodes of an operation admit it.
    pub(crate) fn nodes_admit(&self, cost: &Cost) -> bool {
        cost.nodes.iter().all(|node| self.node_admits(*node, cost.bytes))
    }

    pub(crate) fn add(&mut self, cost: &Cost) {
        self.cluster.add(cost.bytes);
        for node in &cost.nodes {
            self.nodes.entry(*node).or_default().add(cost.bytes);
        }
    }
}

impl Spent {
    fn admits(&self, bytes: Option<u64>, shares: usize) -> bool {
        self.operations < LEAST_OPERATIONS * shares
            || (self.operations < MOST_MOVES * shares
                && self.bytes_with(bytes) <= MOST_BYTES * shares as u64)
    }

    fn add(&mut self, bytes: Option<u64>) {
        self.operations += 1;
        self.bytes = self.bytes_with(bytes);
    }

    fn bytes_with(&self, bytes: Option<u64>) -> u64 {
        self.bytes.saturating_add(bytes.unwrap_or(u64::MAX))
    }
}
