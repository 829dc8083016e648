//! Rebuilding a shard from one of its replicas.

use std::fmt;

use raft_lite::GroupId;

use super::{Request, number};
use crate::meta::{
    MetaError, MetaState, StoredOperation, StoredRequest,
    begin::{check_has_replica, user_shard},
    operation::Kind,
    request::RequestKind,
};

/// Rebuilds a shard that can have no leader from its replica on `from`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildShardRequest {
    pub shard: String,
    pub from: String,
    pub force: bool,
}

/// Replaces the group of a shard that can have no leader by a new one, from the replica on `from`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildShard {
    pub shard: String,
    pub group: GroupId,
    pub child: GroupId,
    pub from: String,
    /// Whether unreachable nodes count as gone for good.
    pub force: bool,
    /// The nodes of the old group.
    pub nodes: Vec<String>,
    pub step: RebuildShardStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildShardStep {
    /// Founds the new group, closed.
    Refound,
    /// Opens it, and brings it to the other nodes.
    Respread,
}

// The stored numbers of its steps.
const REFOUND: i32 = 18;
const RESPREAD: i32 = 19;

impl fmt::Display for RebuildShardRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rebuild {} from its replica on {}", self.shard, self.from)
    }
}

impl RequestKind for RebuildShardRequest {
    type Running = RebuildShard;

    fn name(&self) -> &'static str {
        "rebuild_shard"
    }

    fn shard(&self) -> Option<&str> {
        Some(&self.shard)
    }

    fn check(self, state: &MetaState) -> Result<RebuildShard, MetaError> {
        let Self { shard, from, force } = self;
        let record = user_shard(state, &shard)?;
        state.node_named(&from)?;
        check_has_replica(record, &from)?;
        let (group, child) = (record.group, state.next_group);
        let (nodes, step) = (record.nodes.values().cloned().collect(), RebuildShardStep::Refound);
        Ok(RebuildShard { shard, group, child, from, force, nodes, step })
    }

    fn store(self) -> StoredRequest {
        let Self { shard, from, force } = self;
        StoredRequest { shard, from, force, ..StoredRequest::of(number::REBUILD_SHARD) }
    }

    fn read(stored: StoredRequest) -> Self {
        Self { shard: stored.shard, from: stored.from, force: stored.force }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<RebuildShard> {
        let Self { shard, from, force } = self;
        let (group, child) = (GroupId(stored.group), GroupId(stored.child));
        let step = match stored.step {
            RESPREAD => RebuildShardStep::Respread,
            _ => RebuildShardStep::Refound,
        };
        let nodes = stored.request.nodes.clone();
        Some(RebuildShard { shard, group, child, from, force, nodes, step })
    }
}

impl Kind for RebuildShard {
    fn request(&self) -> Request {
        let (shard, from) = (self.shard.clone(), self.from.clone());
        Request::RebuildShard(RebuildShardRequest { shard, from, force: self.force })
    }

    fn step(&self) -> (i32, &'static str) {
        match self.step {
            RebuildShardStep::Refound => (REFOUND, "found anew"),
            RebuildShardStep::Respread => (RESPREAD, "spread"),
        }
    }

    fn group(&self) -> Option<GroupId> {
        Some(self.group)
    }

    fn child(&self) -> Option<GroupId> {
        Some(self.child)
    }

    fn source_node(&self) -> Option<&str> {
        Some(&self.from)
    }

    fn advance(&mut self, after: Self) {
        self.step = after.step;
    }

    fn store(&self, stored: &mut StoredOperation) {
        stored.request.nodes = self.nodes.clone();
    }
}
