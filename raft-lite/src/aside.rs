//! Runs the long tasks of all groups in sequence: structural and membership changes, snapshot
//! installs and replica removals. It also applies each replica's first entry, which may change its
//! record; first entries are quick, so they have priority.
//!
//! Changes that wait together are applied as one batch, so that they share a flush. The first one
//! never waits for company. A change joins it only if no task before it involves one of its groups
//! ([`ChangeScope`]), so the tasks of a group keep their order.
//!
//! A task whose prerequisite may still arrive, such as a plugin that is being compiled, is *parked*
//! and retried: its group waits, and the others continue. A group has at most one entry here, since
//! its worker hands over nothing more meanwhile. A later snapshot or removal overtakes that entry,
//! because it may end the wait.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
};

use crate::{
    applier::{Applier, ApplyTask},
    state_machine::ChangeScope,
    types::GroupId,
};

/// The most changes in a batch. This bounds the work that its first change, and a new replica's first
/// entry, wait for besides the flush.
const MOST_CHANGES: usize = 128;

/// The queues of the long-task thread.
pub(crate) struct Aside {
    applier: Applier,
    waiting: VecDeque<ApplyTask>,
    parked: Vec<ApplyTask>,
}

impl Aside {
    pub(crate) fn new(applier: Applier) -> Self {
        Aside { applier, waiting: VecDeque::new(), parked: Vec::new() }
    }

    /// Whether a task is ready to run.
    pub(crate) fn has_work(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn has_parked(&self) -> bool {
        !self.parked.is_empty()
    }

    pub(crate) fn put(&mut self, task: ApplyTask) {
        self.waiting.push_back(task);
    }

    /// Does one task, or parks it. A change takes along those that may share its batch.
    pub(crate) fn work(&mut self) {
        let place = self.waiting.iter().position(ApplyTask::is_first).unwrap_or(0);
        let Some(task) = self.waiting.remove(place) else { return };
        let Some(task) = self.unless_parked(task) else { return };
        let mut involved = BTreeSet::new();
        if !self.may_share(&task, &mut involved) {
            return self.finish(task);
        }
        let mut batch = vec![task];
        for task in mem::take(&mut self.waiting) {
            if batch.len() < MOST_CHANGES && self.may_share(&task, &mut involved) {
                batch.extend(self.unless_parked(task));
            } else {
                self.waiting.push_back(task);
            }
        }
        self.applier.run_batch(batch);
    }

    /// Whether a task may share a batch after tasks that involve these groups. Adds its own groups
    /// either way, so that no later task of theirs overtakes it.
    fn may_share(&self, task: &ApplyTask, involved: &mut BTreeSet<GroupId>) -> bool {
        let is_free = involved.insert(task.group());
        match self.applier.scope(task) {
            ChangeScope::Own => is_free,
            ChangeScope::With(other) => involved.insert(other) && is_free,
            ChangeScope::Alone => false,
        }
    }

    /// Parks a task that lacks something, and gives any other back.
    fn unless_parked(&mut self, task: ApplyTask) -> Option<ApplyTask> {
        let Some(lacks) = self.applier.lacks(&task) else { return Some(task) };
        tracing::warn!(group = task.group().0, "the replica waits: {lacks}");
        self.parked.push(task);
        None
    }

    /// Retries the parked tasks.
    pub(crate) fn ask_again(&mut self) {
        let mut place = 0;
        while let Some(task) = self.parked.get(place) {
            if self.applier.lacks(task).is_some() {
                place += 1;
            } else {
                let task = self.parked.remove(place);
                self.finish(task);
            }
        }
    }

    fn finish(&mut self, task: ApplyTask) {
        let group = task.group();
        if self.applier.run_long(task) {
            self.drop_parked(group);
        }
    }

    /// Drops the parked tasks of a replica that was replaced or removed: the snapshot covers them,
    /// or they are obsolete.
    fn drop_parked(&mut self, group: GroupId) {
        for task in self.parked.extract_if(.., |task| task.group() == group) {
            task.refuse("its replica was replaced or removed meanwhile");
        }
    }
}
