//! Splitting a shard.

use std::fmt;

use raft_lite::GroupId;

use super::{Request, number};
use crate::{
    SlotRange, count,
    meta::{
        MetaError, MetaState, StoredOperation, StoredRequest,
        begin::{check_new_name, conflict, upper_half, user_shard},
        operation::Kind,
        request::RequestKind,
    },
};

/// Gives half of a shard's slots to a new shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitRequest {
    pub shard: String,
    pub new_shard: String,
}

/// Gives `slots` to a new shard on the same nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    pub shard: String,
    pub new_shard: String,
    pub parent: GroupId,
    pub child: GroupId,
    pub slots: Vec<SlotRange>,
}

/// The stored number of its step.
const SPLIT: i32 = 2;

impl fmt::Display for SplitRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shard, new_shard } = self;
        write!(f, "split {shard} into {shard} and {new_shard}")
    }
}

impl RequestKind for SplitRequest {
    type Running = Split;

    fn name(&self) -> &'static str {
        "split"
    }

    fn shard(&self) -> Option<&str> {
        Some(&self.shard)
    }

    fn check(self, state: &MetaState) -> Result<Split, MetaError> {
        let Self { shard, new_shard } = self;
        let parent = user_shard(state, &shard)?;
        check_new_name(state, "new_shards", &new_shard)?;
        if count(&parent.slots) < 2 {
            return conflict(format!("shard {shard} has one slot, which can not be split"));
        }
        let (child, slots) = (state.next_group, upper_half(parent));
        Ok(Split { shard, new_shard, parent: parent.group, child, slots })
    }

    fn store(self) -> StoredRequest {
        let Self { shard, new_shard } = self;
        StoredRequest { shard, new_shard, ..StoredRequest::of(number::SPLIT) }
    }

    fn read(stored: StoredRequest) -> Self {
        Self { shard: stored.shard, new_shard: stored.new_shard }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<Split> {
        let Self { shard, new_shard } = self;
        let (parent, child) = (GroupId(stored.group), GroupId(stored.child));
        Some(Split { shard, new_shard, parent, child, slots: stored.slot_ranges() })
    }
}

impl Kind for Split {
    fn request(&self) -> Request {
        let (shard, new_shard) = (self.shard.clone(), self.new_shard.clone());
        Request::Split(SplitRequest { shard, new_shard })
    }

    fn step(&self) -> (i32, &'static str) {
        (SPLIT, "split")
    }

    fn group(&self) -> Option<GroupId> {
        Some(self.parent)
    }

    fn child(&self) -> Option<GroupId> {
        Some(self.child)
    }

    fn new_shard(&self) -> Option<(&str, &[SlotRange])> {
        Some((&self.new_shard, &self.slots))
    }
}
