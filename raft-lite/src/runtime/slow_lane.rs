//! Moves the default tenant's expensive groups to a second apply thread, so that they delay no other group.
//!
//! All tasks still pass through the group's own applier, which has finished the earlier ones when it passes
//! one on. A group returns only after the second thread has finished all of its tasks. So its order is kept.

use std::{collections::BTreeMap, sync::Arc};

use crossbeam_channel::Sender;

use crate::{applier::ApplyTask, state_machine::StateMachine, types::GroupId};

/// Keeps a group in the slow lane until it is dropped.
pub(super) type Ticket = Arc<()>;

/// One applier's queue to its second thread.
pub(super) struct SlowLane {
    state_machine: Arc<dyn StateMachine>,
    queue: Sender<(ApplyTask, Ticket)>,
    groups: BTreeMap<GroupId, Ticket>,
}

impl SlowLane {
    pub(super) fn new(
        state_machine: Arc<dyn StateMachine>,
        queue: Sender<(ApplyTask, Ticket)>,
    ) -> Self {
        SlowLane { state_machine, queue, groups: BTreeMap::new() }
    }

    /// Takes the tasks of expensive groups out of a batch, and passes them on.
    pub(super) fn divert(&mut self, batch: &mut Vec<ApplyTask>) {
        self.groups.retain(|_, ticket| Arc::get_mut(ticket).is_none());
        for group in self.state_machine.expensive_groups() {
            self.groups.entry(group).or_default();
        }
        for task in batch.extract_if(.., |task| self.groups.contains_key(&task.group())) {
            let ticket = Arc::clone(&self.groups[&task.group()]);
            // Fails only if the thread is gone; dropping answers.
            let _ = self.queue.send((task, ticket));
        }
    }
}
