//! Deleting a shard.

use std::fmt;

use raft_lite::GroupId;

use super::{Request, number};
use crate::{
    ShardChange,
    meta::{
        MetaError, MetaState, Operation, StoredOperation, StoredRequest, begin::user_shard,
        operation::Kind, request::RequestKind,
    },
};

/// Deletes a shard. One with data requires `force`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteRequest {
    pub shard: String,
    pub force: bool,
}

/// Retires a shard and ends its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delete {
    pub shard: String,
    pub group: GroupId,
    /// Whether data may be lost.
    pub force: bool,
}

/// The stored number of its step.
const RETIRE: i32 = 9;

impl fmt::Display for DeleteRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.force {
            true => write!(f, "delete {} with its data", self.shard),
            false => write!(f, "delete {}", self.shard),
        }
    }
}

impl RequestKind for DeleteRequest {
    type Running = Delete;

    fn name(&self) -> &'static str {
        "delete"
    }

    fn shard(&self) -> Option<&str> {
        Some(&self.shard)
    }

    fn check(self, state: &MetaState) -> Result<Delete, MetaError> {
        let Self { shard, force } = self;
        Ok(Delete { group: user_shard(state, &shard)?.group, shard, force })
    }

    fn store(self) -> StoredRequest {
        let Self { shard, force } = self;
        StoredRequest { shard, force, ..StoredRequest::of(number::DELETE) }
    }

    fn read(stored: StoredRequest) -> Self {
        Self { shard: stored.shard, force: stored.force }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<Delete> {
        Some(Delete { shard: self.shard, group: GroupId(stored.group), force: self.force })
    }
}

impl Kind for Delete {
    fn request(&self) -> Request {
        Request::Delete(DeleteRequest { shard: self.shard.clone(), force: self.force })
    }

    fn step(&self) -> (i32, &'static str) {
        (RETIRE, "retire")
    }

    fn group(&self) -> Option<GroupId> {
        Some(self.group)
    }
}

impl Delete {
    /// The change that its operation asks of the shard. After a cancellation, that change voids any
    /// `Retire` of a controller that lags behind.
    pub fn retirement(&self, operation: &Operation) -> ShardChange {
        match operation.cancelled {
            true => ShardChange::Unfreeze { merge: operation.merge() },
            false => ShardChange::Retire { deletion: operation.merge(), force: self.force },
        }
    }
}
