//! A fixed number of plugin executors, shared by the threads of one kind.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use raft_kv_sandbox::{Executor, HostError, PluginEngine, Reuse};
use raft_lite::Tenant;

/// No keyspace gets all executors for this long after two have asked in turn. A scan asks many times, and
/// would otherwise wait for another keyspace's query each time.
const SHARED_FOR: Duration = Duration::from_secs(10);

/// Executors made as needed, up to a limit. Keyspaces that wait for one take turns, however many
/// threads each has waiting.
pub(super) struct ExecutorPool {
    engine: PluginEngine,
    state: Mutex<PoolState>,
}

#[derive(Default)]
struct PoolState {
    idle: Vec<Executor>,
    /// Executors that may still be created.
    unmade: usize,
    /// The keyspace of each executor in use.
    holders: Vec<Tenant>,
    last_asker: Tenant,
    shared_until: Option<Instant>,
    /// Whether no keyspace ever gets all executors.
    has_reserve: bool,
    /// In the order of their turns.
    waiting: VecDeque<Waiters>,
}

/// The waiting threads of one keyspace.
struct Waiters {
    tenant: Tenant,
    count: usize,
    turn: Arc<Condvar>,
}

impl PoolState {
    fn has_place(&self, tenant: Tenant) -> bool {
        match self.idle.len() + self.unmade {
            0 => false,
            1 if self.has_reserve || self.shared_until.is_some() => {
                self.holders.is_empty() || self.holders.iter().any(|holder| *holder != tenant)
            }
            _ => true,
        }
    }

    fn next(&self) -> Option<usize> {
        self.waiting.iter().position(|waiters| self.has_place(waiters.tenant))
    }

    fn join(&mut self, tenant: Tenant) -> Arc<Condvar> {
        if let Some(waiters) = self.waiting.iter_mut().find(|waiters| waiters.tenant == tenant) {
            waiters.count += 1;
            return Arc::clone(&waiters.turn);
        }
        let turn = Arc::default();
        self.waiting.push_back(Waiters { tenant, count: 1, turn: Arc::clone(&turn) });
        turn
    }

    /// Ends the wait of one thread, if its keyspace is next and a place is free.
    fn leave(&mut self, tenant: Tenant) -> bool {
        let next = self.next().filter(|next| self.waiting[*next].tenant == tenant);
        let Some(next) = next.and_then(|next| self.waiting.remove(next)) else { return false };
        if next.count > 1 {
            self.waiting.push_back(Waiters { count: next.count - 1, ..next });
        }
        true
    }

    fn wake_next(&self) {
        if let Some(next) = self.next() {
            self.waiting[next].turn.notify_one();
        }
    }
}

impl ExecutorPool {
    /// A pool of at most `max` executors.
    pub(super) fn new(engine: PluginEngine, max: usize) -> Self {
        let state = Mutex::new(PoolState { unmade: max, ..PoolState::default() });
        ExecutorPool { engine, state }
    }

    /// Adds an executor for a second keyspace, so that a busy one can keep all the others.
    pub(super) fn with_reserve(mut self) -> Self {
        let state = self.state.get_mut();
        state.unmade += 1;
        state.has_reserve = true;
        self
    }

    /// [`ExecutorPool::run_for`] the default keyspace.
    pub(super) fn run<T>(
        &self,
        work: impl FnOnce(&mut Executor) -> Result<T, HostError>,
    ) -> Result<T, HostError> {
        self.run_for(Tenant::DEFAULT, work)
    }

    /// Runs `work` with an executor. One that is in use when `work` panics is not
    /// used again.
    pub(super) fn run_for<T>(
        &self,
        tenant: Tenant,
        work: impl FnOnce(&mut Executor) -> Result<T, HostError>,
    ) -> Result<T, HostError> {
        let mut place = self.take(tenant);
        let mut executor = match place.executor.take() {
            Some(executor) => executor,
            None => Executor::new(&self.engine, Reuse::Keep)?,
        };
        let result = work(&mut executor);
        place.executor = Some(executor);
        result
    }

    /// Visits the executors that are not in use.
    pub(super) fn each_idle(&self, visit: impl FnMut(&mut Executor)) {
        self.state.lock().idle.iter_mut().for_each(visit);
    }

    /// Waits for a permit to use an executor.
    fn take(&self, tenant: Tenant) -> Place<'_> {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.last_asker, tenant) != tenant {
            state.shared_until = Some(Instant::now() + SHARED_FOR);
            // That may change whose turn it is.
            state.wake_next();
        }
        if !state.has_place(tenant) || !state.waiting.is_empty() {
            let turn = state.join(tenant);
            while !state.leave(tenant) {
                turn.wait(&mut state);
            }
        }
        state.holders.push(tenant);
        let executor = state.idle.pop();
        if executor.is_none() {
            state.unmade -= 1;
        }
        state.wake_next();
        Place { pool: self, tenant, executor }
    }
}

/// A permit to use one executor. Dropping it returns it to the pool, with the executor if that is
/// still usable.
struct Place<'a> {
    pool: &'a ExecutorPool,
    tenant: Tenant,
    executor: Option<Executor>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        if let Some(own) = state.holders.iter().position(|holder| *holder == self.tenant) {
            state.holders.swap_remove(own);
        }
        state.shared_until.take_if(|until| Instant::now() >= *until);
        match self.executor.take() {
            Some(executor) => state.idle.push(executor),
            None => state.unmade += 1,
        }
        state.wake_next();
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn the_last_executor_is_left_to_others_only_while_the_pool_is_shared() {
        let mut state = PoolState { unmade: 1, holders: vec![Tenant(1)], ..PoolState::default() };
        assert!(state.has_place(Tenant(1)));
        state.shared_until = Some(Instant::now());
        state.join(Tenant(1));
        assert!(!state.leave(Tenant(1)));
        state.join(Tenant(2));
        assert!(state.leave(Tenant(2)));
    }

    #[test]
    fn with_a_reserve_a_keyspace_keeps_its_executors_beside_another() {
        let pool = ExecutorPool::new(PluginEngine::for_compiling().unwrap(), 2).with_reserve();
        let has_place = |tenant| pool.state.lock().has_place(Tenant(tenant));
        drop(pool.take(Tenant(2)));
        let _first = pool.take(Tenant(1));
        assert!(has_place(1));
        let _second = pool.take(Tenant(1));
        assert!(!has_place(1) && has_place(2));
    }

    #[test]
    fn keyspaces_take_turns_however_many_threads_each_has_waiting() {
        let pool = &ExecutorPool::new(PluginEngine::for_compiling().unwrap(), 1);
        let order = &Mutex::new(Vec::new());
        let waiting = || pool.state.lock().waiting.iter().map(|one| one.count).sum::<usize>();
        thread::scope(|scope| {
            let _only = pool.take(Tenant(1));
            for (before, tenant) in [1, 1, 1, 2, 2, 3].into_iter().enumerate() {
                scope.spawn(move || {
                    let _place = pool.take(Tenant(tenant));
                    order.lock().push(tenant);
                });
                while waiting() == before {
                    thread::yield_now();
                }
            }
        });
        assert_eq!(*order.lock(), [1, 2, 3, 1, 2, 1]);
    }
}
