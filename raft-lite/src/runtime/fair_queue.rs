//! Decides which tenant is applied next. It has no thread and no clock.
//!
//! Invariants:
//! - a tenant has one turn at a time, and its tasks keep their order;
//! - the waiting tenant that has had the least time goes first, and idleness earns no credit;
//! - an expensive tenant's turn is one entry, and such turns leave one thread to the other tenants.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use super::{
    TENANT_THREADS,
    threads::{BYTES_PER_BATCH, TASKS_PER_BATCH},
};
use crate::{
    applier::ApplyTask,
    proposal::RequestError,
    types::{GroupId, Tenant},
};

/// An idle tenant keeps memory for this many tasks.
const KEPT_TASKS: usize = 16;

#[derive(Default)]
struct Account {
    tasks: VecDeque<ApplyTask>,
    /// The length of its turns so far, on the scale of its class.
    time: Duration,
    /// It waits for a turn, or has one.
    is_active: bool,
    /// The tenant is expensive as long as this group is.
    expensive: Option<GroupId>,
}

/// The waiting tenants that are expensive, or those that are not.
#[derive(Default)]
struct Class {
    waiting: BTreeSet<(Duration, Tenant)>,
    /// The latest time at which a turn began. A tenant that joins starts no earlier.
    time: Duration,
    turns: usize,
}

/// The right to apply a tenant's tasks, to be returned to [`FairQueue::end`].
pub(super) struct Turn {
    tenant: Tenant,
    groups: Vec<GroupId>,
    /// It removes a replica, which may be the tenant's last.
    destroys: bool,
}

#[derive(Default)]
pub(super) struct FairQueue {
    accounts: BTreeMap<Tenant, Account>,
    ordinary: Class,
    expensive: Class,
}

impl FairQueue {
    /// Queues a task. Returns whether its tenant was idle.
    pub(super) fn push(&mut self, tenant: Tenant, task: ApplyTask) -> bool {
        let account = self.accounts.entry(tenant).or_default();
        if let ApplyTask::Destroy { group, .. } = task {
            drop_backlog(&mut account.tasks, group);
        }
        account.tasks.push_back(task);
        let was_idle = !account.is_active;
        if was_idle {
            self.enlist(tenant);
        }
        was_idle
    }

    /// Whether [`FairQueue::begin`] would give a turn.
    pub(super) fn has_turn(&self) -> bool {
        !self.ordinary.waiting.is_empty() || self.has_expensive_turn()
    }

    fn has_expensive_turn(&self) -> bool {
        !self.expensive.waiting.is_empty() && self.expensive.turns < TENANT_THREADS - 1
    }

    /// The next turn and its tasks. Each class that has work gets a thread; ordinary tenants get the rest.
    pub(super) fn begin(&mut self) -> Option<(Turn, Vec<ApplyTask>)> {
        let is_expensive = self.has_expensive_turn()
            && (self.expensive.turns == 0 || self.ordinary.waiting.is_empty());
        let class = if is_expensive { &mut self.expensive } else { &mut self.ordinary };
        let (time, tenant) = class.waiting.pop_first()?;
        class.time = class.time.max(time);
        class.turns += 1;
        let queued = &mut self.account(tenant).0.tasks;
        let tasks = if is_expensive { take_entry(queued) } else { take_batch(queued) };
        let groups = tasks.iter().map(ApplyTask::group).collect();
        let destroys = tasks.iter().any(|task| matches!(task, ApplyTask::Destroy { .. }));
        Some((Turn { tenant, groups, destroys }, tasks))
    }

    /// Charges a turn to its tenant. `expensive` lists the node's expensive groups after it.
    pub(super) fn end(&mut self, turn: Turn, took: Duration, expensive: &[GroupId]) {
        let (account, class) = self.account(turn.tenant);
        class.turns -= 1;
        let before = account.expensive;
        account.expensive = before.into_iter().chain(turn.groups).find(|id| expensive.contains(id));
        let keeps_class = before.is_some() == account.expensive.is_some();
        let (account, class) = self.account(turn.tenant);
        account.time = took + if keeps_class { account.time } else { class.time };
        account.is_active = false;
        if !account.tasks.is_empty() {
            self.enlist(turn.tenant);
        } else if turn.destroys {
            self.accounts.remove(&turn.tenant);
        } else {
            account.tasks.shrink_to(KEPT_TASKS);
        }
    }

    fn enlist(&mut self, tenant: Tenant) {
        let (account, class) = self.account(tenant);
        account.is_active = true;
        account.time = account.time.max(class.time);
        class.waiting.insert((account.time, tenant));
    }

    fn account(&mut self, tenant: Tenant) -> (&mut Account, &mut Class) {
        let account = self.accounts.entry(tenant).or_default();
        match account.expensive {
            Some(_) => (account, &mut self.expensive),
            None => (account, &mut self.ordinary),
        }
    }
}

/// Refuses the waiting tasks of a replica that is being removed: its successor would have to wait for them.
/// They all stay if a change is among them, which may concern other groups.
fn drop_backlog(tasks: &mut VecDeque<ApplyTask>, group: GroupId) {
    const REASON: &str = "its replica here is being removed";
    if tasks.iter().any(|task| task.group() == group && task.is_long()) {
        return;
    }
    for task in std::mem::take(tasks) {
        match task {
            task if task.group() != group => tasks.push_back(task),
            ApplyTask::Reads { reads, .. } => {
                for read in reads {
                    read.send(Err(RequestError::Unavailable(REASON.to_owned())));
                }
            }
            task => task.refuse(REASON),
        }
    }
}

fn take_entry(tasks: &mut VecDeque<ApplyTask>) -> Vec<ApplyTask> {
    let part = tasks.front_mut().and_then(ApplyTask::split_first);
    part.or_else(|| tasks.pop_front()).into_iter().collect()
}

fn take_batch(tasks: &mut VecDeque<ApplyTask>) -> Vec<ApplyTask> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while batch.len() < TASKS_PER_BATCH
        && bytes < BYTES_PER_BATCH
        && let Some(next) = tasks.pop_front()
    {
        bytes += next.bytes();
        batch.push(next);
    }
    batch
}

#[cfg(test)]
mod tests;
