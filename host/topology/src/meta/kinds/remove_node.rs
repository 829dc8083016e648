//! Removing a node.

use std::{fmt, num::NonZeroU32};

use super::{Request, number};
use crate::meta::{
    MetaError, MetaState, Operation, OperationKind, StoredOperation, StoredRequest,
    begin::{conflict, running},
    operation::Kind,
    request::RequestKind,
};

/// Moves all replicas off a node, and removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoveNodeRequest {
    pub node: String,
    /// The fewest replicas that a shard may be left with; `None` for [`REPLICAS`](crate::meta::REPLICAS).
    pub replicas: Option<NonZeroU32>,
}

/// Moves all replicas off a node, and removes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoveNode {
    pub node: String,
    pub step: RemoveNodeStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoveNodeStep {
    Drain,
    Leave,
}

// The stored numbers of its steps.
const DRAIN: i32 = 10;
const LEAVE: i32 = 11;

impl fmt::Display for RemoveNodeRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "remove {}", self.node)
    }
}

impl RequestKind for RemoveNodeRequest {
    type Running = RemoveNode;

    fn name(&self) -> &'static str {
        "remove_node"
    }

    fn check(self, state: &MetaState) -> Result<RemoveNode, MetaError> {
        let Self { node, .. } = self;
        state.node_named(&node)?;
        if state.nodes.values().filter(|node| !node.draining).count() < 2 {
            return conflict(format!("node {node} is the last one"));
        }
        let is_same = |other: &&Operation| matches!(&other.kind, OperationKind::RemoveNode(same) if same.node == node);
        if let Some(other) = running(state).find(is_same) {
            return conflict(format!("operation {} is removing node {node}", other.id));
        }
        Ok(RemoveNode { node, step: RemoveNodeStep::Drain })
    }

    fn store(self) -> StoredRequest {
        let replicas = self.replicas.map_or(0, NonZeroU32::get);
        StoredRequest { from: self.node, replicas, ..StoredRequest::of(number::REMOVE_NODE) }
    }

    fn read(stored: StoredRequest) -> Self {
        Self { node: stored.from, replicas: NonZeroU32::new(stored.replicas) }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<RemoveNode> {
        let step = if stored.step == LEAVE { RemoveNodeStep::Leave } else { RemoveNodeStep::Drain };
        Some(RemoveNode { node: self.node, step })
    }
}

impl Kind for RemoveNode {
    fn request(&self) -> Request {
        Request::RemoveNode(RemoveNodeRequest { node: self.node.clone(), replicas: None })
    }

    fn step(&self) -> (i32, &'static str) {
        match self.step {
            RemoveNodeStep::Drain => (DRAIN, "drain"),
            RemoveNodeStep::Leave => (LEAVE, "leave"),
        }
    }

    fn source_node(&self) -> Option<&str> {
        Some(&self.node)
    }

    fn advance(&mut self, after: Self) {
        self.step = after.step;
    }
}
