//! The threads that apply the groups of all tenants but the default one.
//!
//! An entry cannot be interrupted, and its cost is not known before it runs. So a tenant is applied by
//! one thread at a time, and the other threads go on however long that takes. The default tenant has
//! threads of its own, so that a node without other tenants pays nothing for them.

use std::{mem, sync::Arc, thread::JoinHandle, time::Instant};

use crossbeam_channel::Sender;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{APPLIER_STACK_BYTES, fair_queue::FairQueue, threads::spawn};
use crate::{
    applier::{Applier, ApplyTask},
    fatal,
    registry::Registry,
    state_machine::StateMachine,
    types::Tenant,
};

/// Threads for each applier that the other tenants share: one that a tenant may occupy for long, one for
/// the other expensive tenants, and one for the rest.
pub const TENANT_THREADS: usize = 3;

/// The queues from the workers to one applier's threads.
#[derive(Clone)]
pub(super) struct ApplyQueue {
    pub(super) default: Sender<ApplyTask>,
    pub(super) others: TenantPool,
    pub(super) registry: Arc<Registry>,
}

impl ApplyQueue {
    pub(super) fn send(&self, task: ApplyTask) {
        let tenant = match &task {
            ApplyTask::Entries { group, .. } | ApplyTask::Reads { group, .. } => group.tenant(),
            // A replica that is not registered has no earlier task that this one must follow.
            ApplyTask::Install { group, .. } | ApplyTask::Destroy { group, .. } => {
                self.registry.with(*group, |shared| shared.tenant()).unwrap_or_default()
            }
        };
        match tenant {
            // Fails only if the applier is gone; dropping answers.
            Tenant::DEFAULT => drop(self.default.send(task)),
            _ => self.others.push(tenant, task),
        }
    }
}

/// Its threads start with the first task.
#[derive(Clone)]
pub(super) struct TenantPool(Arc<Pool>);

struct Pool {
    index: usize,
    state_machine: Arc<dyn StateMachine>,
    state: Mutex<State>,
    has_turn: Condvar,
}

#[derive(Default)]
struct State {
    queue: FairQueue,
    /// The parts of each thread that has not started.
    unstarted: Vec<(Applier, Sender<ApplyTask>)>,
    threads: Vec<JoinHandle<()>>,
    is_stopped: bool,
}

impl TenantPool {
    /// `parts` gives each thread its applier and its sender for long tasks.
    pub(super) fn new(
        index: usize,
        state_machine: Arc<dyn StateMachine>,
        parts: impl Fn() -> (Applier, Sender<ApplyTask>),
    ) -> Self {
        let unstarted = (0..TENANT_THREADS).map(|_| parts()).collect();
        let state = Mutex::new(State { unstarted, ..State::default() });
        TenantPool(Arc::new(Pool { index, state_machine, state, has_turn: Condvar::new() }))
    }

    fn push(&self, tenant: Tenant, task: ApplyTask) {
        let mut state = self.0.state.lock();
        if state.is_stopped {
            return;
        }
        while let Some((applier, aside)) = state.unstarted.pop() {
            let (pool, name) = (Arc::clone(&self.0), format!("apply-fair-{}", self.0.index));
            match spawn(name, Some(APPLIER_STACK_BYTES), move || pool.run(&applier, &aside)) {
                Ok(thread) => state.threads.push(thread),
                Err(error) => fatal::abort(&format!(
                    "raft-kv: cannot start a thread: {error}; raise the limit of threads \
                     (ulimit -u, or TasksMax= in systemd) and restart the node"
                )),
            }
        }
        if state.queue.push(tenant, task) {
            drop(state);
            self.0.has_turn.notify_one();
        }
    }

    /// Drops all tasks that wait or come later, which answers them. Returns the threads, which end
    /// after their turns.
    pub(super) fn stop(&self) -> Vec<JoinHandle<()>> {
        let stopped = State { is_stopped: true, ..State::default() };
        let state = mem::replace(&mut *self.0.state.lock(), stopped);
        self.0.has_turn.notify_all();
        state.threads
    }
}

impl Pool {
    fn run(&self, applier: &Applier, aside: &Sender<ApplyTask>) {
        let mut state = self.state.lock();
        while !state.is_stopped {
            let Some((turn, tasks)) = state.queue.begin() else {
                self.has_turn.wait(&mut state);
                continue;
            };
            if state.queue.has_turn() {
                self.has_turn.notify_one();
            }
            let (took, expensive) = MutexGuard::unlocked(&mut state, || {
                let began = Instant::now();
                applier.run(tasks, |task| drop(aside.send(task)));
                (began.elapsed(), self.state_machine.expensive_groups())
            });
            if !state.is_stopped {
                state.queue.end(turn, took, &expensive);
            }
        }
    }
}
