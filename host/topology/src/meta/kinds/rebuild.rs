//! Rebuilding a replica from the others.

use std::fmt;

use raft_lite::{GroupId, NodeId};

use super::{Request, number};
use crate::{
    meta::{
        MetaError, MetaState, StoredOperation, StoredRequest,
        begin::{check_has_replica, conflict},
        operation::Kind,
        request::RequestKind,
    },
    node_number,
};

/// Rebuilds a node's replica from the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildRequest {
    pub shard: String,
    pub node: String,
}

/// Removes a node's replica, and gives the node a new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebuild {
    pub shard: String,
    pub group: GroupId,
    pub node: String,
    pub step: RebuildStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildStep {
    /// Removes the node's replica.
    Expel,
    /// Adds a new one.
    Readmit,
}

// The stored numbers of its steps.
const EXPEL: i32 = 16;
const READMIT: i32 = 17;

impl fmt::Display for RebuildRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rebuild the replica of {} on {}", self.shard, self.node)
    }
}

impl RequestKind for RebuildRequest {
    type Running = Rebuild;

    fn name(&self) -> &'static str {
        "rebuild"
    }

    fn shard(&self) -> Option<&str> {
        Some(&self.shard)
    }

    fn check(self, state: &MetaState) -> Result<Rebuild, MetaError> {
        let Self { shard, node } = self;
        let record = state.shard_named(&shard)?;
        check_has_replica(record, &node)?;
        let is_elsewhere = |on: &NodeId| *on != node_number(&node);
        if !record.membership.voters.values().any(is_elsewhere) {
            return conflict(format!(
                "it is the last replica of shard {shard}: there is nothing to rebuild it from"
            ));
        }
        Ok(Rebuild { shard, group: record.group, node, step: RebuildStep::Expel })
    }

    fn store(self) -> StoredRequest {
        StoredRequest { shard: self.shard, from: self.node, ..StoredRequest::of(number::REBUILD) }
    }

    fn read(stored: StoredRequest) -> Self {
        Self { shard: stored.shard, node: stored.from }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<Rebuild> {
        let step = if stored.step == READMIT { RebuildStep::Readmit } else { RebuildStep::Expel };
        Some(Rebuild { shard: self.shard, group: GroupId(stored.group), node: self.node, step })
    }
}

impl Kind for Rebuild {
    fn request(&self) -> Request {
        Request::Rebuild(RebuildRequest { shard: self.shard.clone(), node: self.node.clone() })
    }

    fn step(&self) -> (i32, &'static str) {
        match self.step {
            RebuildStep::Expel => (EXPEL, "expel"),
            RebuildStep::Readmit => (READMIT, "readmit"),
        }
    }

    fn group(&self) -> Option<GroupId> {
        Some(self.group)
    }

    fn source_node(&self) -> Option<&str> {
        Some(&self.node)
    }

    fn advance(&mut self, after: Self) {
        self.step = after.step;
    }
}
