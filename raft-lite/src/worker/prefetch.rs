//! Visits groups in runs, and has each run loaded into the processor's cache first
//! (`group/prefetch.rs`).

use super::Worker;
use crate::{
    group::{Group, prefetch_fields, prefetch_heap},
    message::RaftMessage,
    proposal::Proposal,
    types::GroupId,
};

/// Groups that are loaded together. At about 2 KiB each, they fit the first-level cache.
const RUN_GROUPS: usize = 12;
/// Fewer groups than this stay in the cache anyway.
const LEAST_GROUPS: usize = 64;

/// An item of work for one group.
pub(super) trait ForGroup {
    fn group_id(&self) -> GroupId;
}

impl ForGroup for GroupId {
    fn group_id(&self) -> GroupId {
        *self
    }
}

impl ForGroup for Proposal {
    fn group_id(&self) -> GroupId {
        self.group
    }
}

impl ForGroup for RaftMessage {
    fn group_id(&self) -> GroupId {
        self.group()
    }
}

/// Calls `visit` for each item, in order.
pub(super) fn visit_all<T: ForGroup>(
    worker: &mut Worker,
    items: Vec<T>,
    mut visit: impl FnMut(&mut Worker, T),
) {
    let mut rest = items.into_iter();
    while !rest.as_slice().is_empty() {
        if worker.groups.len() >= LEAST_GROUPS {
            prefetch_run(worker, rest.as_slice());
        }
        for item in rest.by_ref().take(RUN_GROUPS) {
            visit(worker, item);
        }
    }
}

/// Loads the groups of the first run. Each pass needs the addresses that the one before has loaded.
fn prefetch_run(worker: &Worker, items: &[impl ForGroup]) {
    let mut run: [Option<&Group>; RUN_GROUPS] = [None; RUN_GROUPS];
    for (group, item) in run.iter_mut().zip(items) {
        *group = worker.groups.get(&item.group_id()).map(|slot| &*slot.group);
    }
    run.into_iter().flatten().for_each(prefetch_fields);
    run.into_iter().flatten().for_each(prefetch_heap);
}
