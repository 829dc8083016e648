//! The threads that run the turns of a [`FairQueue`].
//!
//! An entry cannot be interrupted, and its cost is not known before it runs. So each turn has a thread, and
//! the others go on however long it takes. An applier has two pools: one for its slow lane, and one for all
//! tenants but the default one.

use std::{mem, sync::Arc, thread::JoinHandle, time::Instant};

use crossbeam_channel::Sender;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{APPLIER_STACK_BYTES, cores::weigh, fair_queue::FairQueue, threads::spawn};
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
            _ => self.others.with_queue(|queue| queue.push(tenant, task)),
        }
    }
}

/// Its threads start when they are first needed.
#[derive(Clone)]
pub(super) struct TenantPool(Arc<Pool>);

struct Pool {
    thread_name: String,
    state_machine: Arc<dyn StateMachine>,
    state: Mutex<State>,
    has_turn: Condvar,
}

/// Gives a thread its applier and its sender for long tasks.
type Parts = Box<dyn Fn() -> (Applier, Sender<ApplyTask>) + Send>;

#[derive(Default)]
struct State {
    queue: FairQueue,
    /// None once the pool is stopped.
    parts: Option<Parts>,
    threads: Vec<JoinHandle<()>>,
    /// Threads that wait and have not been notified. This `Condvar` never wakes one without cause.
    sleepers: usize,
}

impl TenantPool {
    pub(super) fn new(
        thread_name: String,
        state_machine: Arc<dyn StateMachine>,
        queue: FairQueue,
        parts: Parts,
    ) -> Self {
        let state = Mutex::new(State { queue, parts: Some(parts), ..State::default() });
        TenantPool(Arc::new(Pool { thread_name, state_machine, state, has_turn: Condvar::new() }))
    }

    /// Lets `fill` queue tasks, unless the pool is stopped.
    pub(super) fn with_queue(&self, fill: impl FnOnce(&mut FairQueue)) {
        let mut state = self.0.state.lock();
        if state.parts.is_some() {
            fill(&mut state.queue);
            self.0.call_thread(&mut state);
        }
    }

    /// Drops all tasks that wait or come later, which answers them. Returns the threads, which end
    /// after their turns.
    pub(super) fn stop(&self) -> Vec<JoinHandle<()>> {
        let state = mem::take(&mut *self.0.state.lock());
        self.0.has_turn.notify_all();
        state.threads
    }
}

impl Pool {
    /// Wakes or starts a thread, if a turn can begin.
    fn call_thread(self: &Arc<Self>, state: &mut State) {
        let Some(parts) = state.parts.as_ref().filter(|_| state.queue.has_turn()) else { return };
        if state.threads.len() > state.queue.turns() {
            // A thread that is neither asleep nor in a turn is about to look at the queue.
            if state.threads.len() == state.queue.turns() + state.sleepers {
                state.sleepers -= usize::from(self.has_turn.notify_one());
            }
            return;
        }
        let (pool, (applier, aside)) = (Arc::clone(self), parts());
        let run = move || pool.run(&applier, &aside);
        match spawn(self.thread_name.clone(), Some(APPLIER_STACK_BYTES), run) {
            Ok(thread) => state.threads.push(thread),
            Err(error) => fatal::abort(&format!(
                "raft-kv: cannot start a thread: {error}; raise the limit of threads \
                 (ulimit -u, or TasksMax= in systemd) and restart the node"
            )),
        }
    }

    fn run(self: &Arc<Self>, applier: &Applier, aside: &Sender<ApplyTask>) {
        let mut state = self.state.lock();
        while state.parts.is_some() {
            let Some((mut turn, tasks)) = state.queue.begin() else {
                state.sleepers += 1;
                self.has_turn.wait(&mut state);
                continue;
            };
            self.call_thread(&mut state);
            let (took, expensive) = MutexGuard::unlocked(&mut state, || {
                let began = Instant::now();
                turn.weight =
                    weigh(tasks, |tasks| applier.run(tasks, |task| drop(aside.send(task))));
                (began.elapsed(), self.state_machine.expensive_groups())
            });
            if state.parts.is_some() {
                state.queue.end(turn, took, &expensive);
            }
        }
    }
}
