//! Moves groups of the default tenant from their applier to a pool: the expensive ones, so that they delay
//! no other group, and all of them while the applier is busy, so that they can use spare cores.
//!
//! All tasks still pass through the group's own applier, which has finished the earlier ones when it passes
//! one on. A group returns only after the pool has finished all of its tasks. So its order is kept.

use std::{mem, sync::Arc};

use super::{
    cores::{Cores, Load},
    tenant_pool::TenantPool,
};
use crate::{applier::ApplyTask, state_machine::StateMachine, types::Tenant};

/// The pool schedules the two kinds of groups as two tenants, so that neither waits for the other.
pub(super) const EXPENSIVE: Tenant = Tenant(1);
const ORDINARY: Tenant = Tenant(2);

/// One applier's way to its pool.
pub(super) struct SlowLane {
    pub(super) state_machine: Arc<dyn StateMachine>,
    pub(super) pool: TenantPool,
    pub(super) cores: Arc<Cores>,
    /// Of the batches that the applier runs itself.
    pub(super) load: Load,
}

impl SlowLane {
    /// Takes the tasks that belong in the pool out of a batch, and passes them on.
    pub(super) fn divert(&mut self, batch: &mut Vec<ApplyTask>) {
        let mut expensive = self.state_machine.expensive_groups();
        expensive.sort_unstable();
        self.pool.with_queue(|queue| {
            if self.load.is_busy() && self.cores.count() > 1 {
                (self.load, *queue.load(ORDINARY)) = (Load::default(), Load::FULL);
            }
            let is_busy = queue.load(ORDINARY).is_busy();
            for task in mem::replace(batch, Vec::with_capacity(batch.len())) {
                match task.group() {
                    group if expensive.binary_search(&group).is_ok() => queue.push(EXPENSIVE, task),
                    group if is_busy || queue.holds(group) => queue.push(ORDINARY, task),
                    _ => batch.push(task),
                }
            }
        });
    }
}
