//! The replicas on this node, by their groups.
//!
//! A [`Shard`] never changes its record: another one takes its place. It is marked as outdated then, so
//! a batch or a query that holds it learns without a lookup that it is still the present one.

use std::{
    collections::BTreeMap,
    ops::Deref,
    sync::{Arc, atomic::Ordering},
};

use raft_lite::GroupId;

use super::Shard;

/// Invariant: a shard that has left the map is outdated.
#[derive(Default)]
pub(super) struct ShardMap(BTreeMap<GroupId, Arc<Shard>>);

impl ShardMap {
    pub(super) fn insert(&mut self, group: GroupId, shard: Arc<Shard>) {
        outdate(self.0.insert(group, shard));
    }

    pub(super) fn remove(&mut self, group: &GroupId) {
        outdate(self.0.remove(group));
    }
}

impl Deref for ShardMap {
    type Target = BTreeMap<GroupId, Arc<Shard>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

fn outdate(left: Option<Arc<Shard>>) {
    if let Some(shard) = left {
        shard.outdated.store(true, Ordering::Release);
    }
}
