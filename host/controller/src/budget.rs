//! The limit on the operations that the balancer, or the removal of a node, runs at once.
//!
//! A small shard's move mostly waits for round trips, so many can overlap. A large shard's move is bound
//! by disk and network, and more of them at once would only slow each other down.

use std::time::Instant;

use raft_kv_topology::meta::{MetaState, Operation, OperationKind};

use crate::observed::Observed;

/// This many operations may run at once, whatever their kind and size.
const LEAST_OPERATIONS: usize = 2;
/// A quarter of the snapshots that a node offers at a time (`most_snapshots` in raft-lite).
const MOST_MOVES: usize = 8;
/// Four seconds of snapshots at a node's default rate.
const MOST_BYTES: u64 = 256 << 20;

/// The operations under way. A size of `None` exceeds the budget: it stands for a shard of unknown
/// size, and for any operation but a move.
#[derive(Default)]
pub(crate) struct Budget {
    operations: usize,
    bytes: u64,
}

impl Budget {
    /// The budget while these operations run.
    pub(crate) fn of<'a>(
        running: impl Iterator<Item = &'a Operation>,
        observed: &Observed,
        copy: &MetaState,
        now: Instant,
    ) -> Self {
        let mut budget = Budget::default();
        for operation in running {
            let shard = match &operation.kind {
                OperationKind::Move(moved) => copy.shards.get(&moved.group),
                _ => None,
            };
            budget.add(shard.and_then(|shard| observed.bytes_to_move(shard, now)));
        }
        budget
    }

    /// Whether one more operation of this size may begin.
    pub(crate) fn admits(&self, bytes: Option<u64>) -> bool {
        self.operations < LEAST_OPERATIONS
            || (self.operations < MOST_MOVES && self.bytes_with(bytes) <= MOST_BYTES)
    }

    pub(crate) fn add(&mut self, bytes: Option<u64>) {
        self.operations += 1;
        self.bytes = self.bytes_with(bytes);
    }

    fn bytes_with(&self, bytes: Option<u64>) -> u64 {
        self.bytes.saturating_add(bytes.unwrap_or(u64::MAX))
    }
}
