//! Decides which groups of which tenant are applied next. It has no thread and no clock.
//!
//! Invariants:
//! - a group is in one turn at a time, and its tasks keep their order;
//! - a tenant has one regular turn at a time, and its groups take turns;
//! - the waiting tenant that has had the least time goes first, and idleness earns no credit;
//! - an expensive tenant's turn is one entry, and such turns leave one thread to the other tenants;
//! - a busy or expensive tenant gets extra turns while cores are spare. They count towards its time, and
//!   no regular turn of another tenant waits for them. They leave one core to light tenants that are writing.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use super::{
    TENANT_THREADS,
    cores::{Cores, Load},
    threads::{BYTES_PER_BATCH, TASKS_PER_BATCH},
};
use crate::{
    applier::ApplyTask,
    proposal::RequestError,
    types::{GroupId, Tenant},
};

/// The extra turns that one queue has under way at most.
const EXTRA_TURNS: usize = 3;
/// An expensive tenant's turn is long from this time on, whatever its weight. The state machine may run such
/// entries on another thread, whose processor time the weight lacks.
const LONG_TURN: Duration = Duration::from_millis(4);

/// The waiting tasks of a group that has some, or is in a turn.
struct Backlog {
    tenant: Tenant,
    tasks: VecDeque<ApplyTask>,
}

#[derive(Default)]
struct Account {
    /// Its groups that have tasks and are in no turn.
    ready: VecDeque<GroupId>,
    /// The length of its turns so far, on the scale of its class.
    time: Duration,
    /// The tenant is expensive as long as this group is.
    expensive: Option<GroupId>,
    load: Load,
    turns: usize,
    /// Whether a light tenant's batch ran during its last long turn.
    has_neighbours: bool,
}

impl Account {
    fn is_heavy(&self) -> bool {
        self.load.is_busy() || self.expensive.is_some()
    }
}

/// The waiting tenants that are expensive, or those that are not.
#[derive(Default)]
struct Class {
    waiting: BTreeSet<(Duration, Tenant)>,
    /// The latest time at which a turn began. A tenant that joins starts no earlier.
    time: Duration,
    /// The tenants whose regular turn began in this class.
    running: Vec<Tenant>,
}

/// The right to apply some groups' tasks, to be returned to [`FairQueue::end`].
pub(super) struct Turn {
    tenant: Tenant,
    groups: Vec<GroupId>,
    is_extra: bool,
    /// [`Cores::light_batches`] when it began.
    light_batches: usize,
    /// It removes a replica, which may be the tenant's last.
    destroys: bool,
    /// Its tasks' [weight](super::cores::weigh), once they have run.
    pub(super) weight: Option<u32>,
}

#[derive(Default)]
pub(super) struct FairQueue {
    cores: Arc<Cores>,
    /// If set, an expensive group passes to this tenant, and no tenant counts as expensive.
    keeper_of_expensive: Option<Tenant>,
    backlogs: BTreeMap<GroupId, Backlog>,
    accounts: BTreeMap<Tenant, Account>,
    ordinary: Class,
    expensive: Class,
    extra_turns: usize,
}

impl FairQueue {
    pub(super) fn new(cores: Arc<Cores>, keeper_of_expensive: Option<Tenant>) -> Self {
        FairQueue { cores, keeper_of_expensive, ..FairQueue::default() }
    }

    /// Queues a task. A group that the queue [holds](Self::holds) keeps its tenant.
    pub(super) fn push(&mut self, tenant: Tenant, task: ApplyTask) {
        let group = task.group();
        if let Some(backlog) = self.backlogs.get_mut(&group) {
            if let ApplyTask::Destroy { .. } = task {
                drop_backlog(&mut backlog.tasks);
            }
            return backlog.tasks.push_back(task);
        }
        self.backlogs.insert(group, Backlog { tenant, tasks: VecDeque::from([task]) });
        self.account(tenant).0.ready.push_back(group);
        self.enlist(tenant);
    }

    /// Whether a task of the group waits or runs.
    pub(super) fn holds(&self, group: GroupId) -> bool {
        self.backlogs.contains_key(&group)
    }

    pub(super) fn load(&mut self, tenant: Tenant) -> &mut Load {
        &mut self.account(tenant).0.load
    }

    /// The turns under way.
    pub(super) fn turns(&self) -> usize {
        self.running().count() + self.extra_turns
    }

    /// Whether [`FairQueue::begin`] would give a turn.
    pub(super) fn has_turn(&self) -> bool {
        self.next_is_expensive().is_some() || self.next_extra().is_some()
    }

    fn running(&self) -> impl Iterator<Item = Tenant> {
        self.ordinary.running.iter().chain(&self.expensive.running).copied()
    }

    /// The class of the next regular turn. Each class that has work gets a thread; ordinary tenants get the rest.
    fn next_is_expensive(&self) -> Option<bool> {
        let has_ordinary = !self.ordinary.waiting.is_empty();
        let most = if has_ordinary { 1 } else { TENANT_THREADS - 1 };
        let is_expensive =
            !self.expensive.waiting.is_empty() && self.expensive.running.len() < most;
        (self.running().count() < TENANT_THREADS && (is_expensive || has_ordinary))
            .then_some(is_expensive)
    }

    fn next_extra(&self) -> Option<Tenant> {
        if self.extra_turns == EXTRA_TURNS {
            return None;
        }
        let rank = |tenant| {
            let account = self.accounts.get(&tenant)?;
            let has_core = self.cores.spare() > usize::from(account.has_neighbours);
            (has_core && account.is_heavy() && !account.ready.is_empty()).then_some((
                account.turns,
                account.time,
                tenant,
            ))
        };
        self.running().filter_map(rank).min().map(|(.., tenant)| tenant)
    }

    /// The next turn and its tasks.
    pub(super) fn begin(&mut self) -> Option<(Turn, Vec<ApplyTask>)> {
        let regular = self.next_is_expensive();
        let tenant = if let Some(is_expensive) = regular {
            let class = if is_expensive { &mut self.expensive } else { &mut self.ordinary };
            let (time, tenant) = class.waiting.pop_first()?;
            class.time = class.time.max(time);
            class.running.push(tenant);
            self.cores.take();
            tenant
        } else {
            let tenant = self.next_extra().filter(|_| self.cores.take_spare())?;
            self.extra_turns += 1;
            tenant
        };
        let (groups, tasks) = self.take_tasks(tenant);
        let destroys = tasks.iter().any(|task| matches!(task, ApplyTask::Destroy { .. }));
        let (is_extra, light_batches) = (regular.is_none(), self.cores.light_batches());
        Some((Turn { tenant, groups, is_extra, light_batches, destroys, weight: None }, tasks))
    }

    /// One entry of an expensive tenant, or else a batch. A busy tenant leaves groups to other threads.
    fn take_tasks(&mut self, tenant: Tenant) -> (Vec<GroupId>, Vec<ApplyTask>) {
        let account = self.accounts.entry(tenant).or_default();
        account.turns += 1;
        let threads = if account.load.is_busy() { self.cores.count() } else { 1 };
        let most_groups = (account.ready.len() / threads.min(1 + EXTRA_TURNS)).max(1);
        let most_tasks = if account.expensive.is_some() { 1 } else { TASKS_PER_BATCH };
        let has_room = |tasks, bytes| tasks < most_tasks && bytes < BYTES_PER_BATCH;
        let (mut groups, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
        while groups.len() < most_groups
            && has_room(batch.len(), bytes)
            && let Some(group) = account.ready.pop_front()
        {
            groups.push(group);
            let tasks = &mut self.backlogs.get_mut(&group).expect("a ready group has tasks").tasks;
            if account.expensive.is_some() {
                batch.extend(tasks.front_mut().and_then(ApplyTask::split_first));
            }
            while has_room(batch.len(), bytes)
                && let Some(next) = tasks.pop_front()
            {
                bytes += next.bytes();
                batch.push(next);
            }
        }
        (groups, batch)
    }

    /// Charges a turn to its tenant. `expensive` lists the node's expensive groups after it.
    pub(super) fn end(&mut self, turn: Turn, took: Duration, expensive: &[GroupId]) {
        let Turn { tenant, groups, is_extra, light_batches, destroys, weight } = turn;
        let account = self.accounts.entry(tenant).or_default();
        if weight > Some(0) || (account.expensive.is_some() && took >= LONG_TURN) {
            account.has_neighbours = self.cores.light_batches() != light_batches;
        }
        if weight.is_some() && !account.is_heavy() {
            self.cores.note_light_batch();
        }
        self.cores.give_back();
        if is_extra {
            self.extra_turns -= 1;
        } else {
            self.ordinary.running.retain(|other| *other != tenant);
            self.expensive.running.retain(|other| *other != tenant);
        }
        let has_classes = self.keeper_of_expensive.is_none();
        let (account, class) = self.account(tenant);
        class.waiting.remove(&(account.time, tenant));
        account.turns -= 1;
        account.load.note(weight);
        let before = account.expensive;
        account.expensive =
            before.iter().chain(&groups).copied().find(|id| has_classes && expensive.contains(id));
        let keeps_class = before.is_some() == account.expensive.is_some();
        let (account, class) = self.account(tenant);
        account.time = took + if keeps_class { account.time } else { class.time };
        groups.into_iter().for_each(|group| self.release(group, expensive));
        self.enlist(tenant);
        let account = self.account(tenant).0;
        if destroys && account.turns == 0 && account.ready.is_empty() {
            self.accounts.remove(&tenant);
        }
    }

    /// Makes a group ready again after its turn, or forgets it.
    fn release(&mut self, group: GroupId, expensive: &[GroupId]) {
        let backlog = self.backlogs.get_mut(&group).expect("a group in a turn has a backlog");
        if backlog.tasks.is_empty() {
            self.backlogs.remove(&group);
            return;
        }
        let keeper = self.keeper_of_expensive.filter(|_| expensive.contains(&group));
        let tenant = keeper.unwrap_or(backlog.tenant);
        backlog.tenant = tenant;
        self.account(tenant).0.ready.push_back(group);
        self.enlist(tenant);
    }

    /// Has a tenant wait for a regular turn, if it needs one.
    fn enlist(&mut self, tenant: Tenant) {
        let is_running = self.running().any(|other| other == tenant);
        let (account, class) = self.account(tenant);
        if !is_running && !account.ready.is_empty() {
            // No tenant that waits already is behind its class, so this keeps its place.
            account.time = account.time.max(class.time);
            class.waiting.insert((account.time, tenant));
        }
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
fn drop_backlog(tasks: &mut VecDeque<ApplyTask>) {
    const REASON: &str = "its replica here is being removed";
    if tasks.iter().any(ApplyTask::is_long) {
        return;
    }
    for task in tasks.drain(..) {
        match task {
            ApplyTask::Reads { reads, .. } => {
                for read in reads {
                    read.send(Err(RequestError::Unavailable(REASON.to_owned())));
                }
            }
            task => task.refuse(REASON),
        }
    }
}

#[cfg(test)]
mod tests;
