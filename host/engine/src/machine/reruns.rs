//! Keeps failing calls, records calls, and tries a candidate on live calls, all by running calls again.
//!
//! A *sample* is a call with a fork of its slot from just before the call. The `tap` takes samples on the threads
//! that run plugins, and one `worker` reruns them on overlays that are thrown away.
//!
//! Invariants:
//! - No result, state hash or stored row depends on this module. Its state is in memory.
//! - A thread that applies entries or answers queries never waits for a rerun. The `queue` drops samples instead.

mod bookkeeping;
mod compare;
mod kept;
mod queue;
mod record;
mod sample;
mod tap;
mod terms;
mod worker;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    hash::{BuildHasher, RandomState},
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Instant,
};

use parking_lot::{Condvar, Mutex};
use raft_kv_sandbox::{PluginEngine, PluginModule};

pub(super) use self::tap::ShardTap;
pub use self::terms::*;
use self::{kept::Kept, queue::Queue, sample::Sample, worker::Worker};
use super::{Machine, Shard, executors::ExecutorPool, priorities::Priorities, replicas::Replicas};

/// The samples, leases and kept calls of a node, and the thread that reruns the samples.
pub(super) struct Reruns {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    /// Held only briefly, and never during a rerun.
    state: Mutex<State>,
    /// Tells the worker of a sample, a lease or the end.
    changed: Condvar,
    /// Whether any keyspace has a lease. Otherwise a call that succeeds takes no lock.
    has_leases: AtomicBool,
}

#[derive(Default)]
struct State {
    /// By keyspace and id.
    leases: BTreeMap<(u64, u64), Lease>,
    queue: Queue,
    kept: Kept,
    /// The keyspace and purpose of the sample that the worker has. Its result counts only if this is still set.
    running: Option<(u64, KeptFor)>,
    is_stopped: bool,
}

struct Lease {
    terms: SamplingLease,
    candidate: Option<PluginModule>,
    series: u64,
    until: Instant,
    methods: BTreeMap<String, MethodCounts>,
}

impl Lease {
    fn counts(&mut self, method: &str) -> &mut MethodCounts {
        if !self.methods.contains_key(method) {
            self.methods.insert(method.to_owned(), MethodCounts::default());
        }
        self.methods.get_mut(method).expect("it was there or has been added")
    }
}

impl State {
    fn leases_of(&mut self, keyspace: u64) -> impl Iterator<Item = &mut Lease> {
        self.leases.range_mut((keyspace, 0)..=(keyspace, u64::MAX)).map(|(_, lease)| lease)
    }

    fn lease_for(&mut self, keyspace: u64, kept_for: KeptFor) -> Option<&mut Lease> {
        let KeptFor::Lease(id) = kept_for else { return None };
        self.leases.get_mut(&(keyspace, id))
    }

    /// Drops some of a keyspace's samples and kept calls, and the result of such a rerun under way.
    fn drop_calls(&mut self, keyspace: u64, is_meant: impl Fn(KeptFor) -> bool) {
        self.queue.remove(keyspace, &is_meant);
        self.kept.remove(keyspace, &is_meant);
        self.running.take_if(|(of, kept_for)| *of == keyspace && is_meant(*kept_for));
    }

    fn end_lease(&mut self, keyspace: u64, id: u64) {
        self.leases.remove(&(keyspace, id));
        self.drop_calls(keyspace, |kept_for| kept_for == KeptFor::Lease(id));
    }

    /// Ends lapsed leases, and drops old samples.
    fn expire(&mut self, now: Instant) {
        let lapsed = self.leases.iter().filter(|(_, lease)| lease.until <= now);
        for (keyspace, id) in Vec::from_iter(lapsed.map(|(key, _)| *key)) {
            self.end_lease(keyspace, id);
        }
        let old = self.queue.expire(now);
        self.list_dropped(old);
    }

    /// Lists the faults among samples that will not be rerun.
    fn list_dropped(&mut self, samples: Vec<Sample>) {
        for sample in samples.into_iter().filter(|it| it.listed.kept_for == KeptFor::Fault) {
            let record = Err("the node was too busy with other calls to run it again".to_owned());
            self.kept.add(sample.keyspace(), KeptCall { record, ..sample.listed });
        }
    }

    fn renew(
        &mut self,
        terms: SamplingLease,
        candidate: Option<PluginModule>,
    ) -> Result<SamplingReport, SamplingError> {
        let (keyspace, id, until) = (terms.keyspace, terms.id, Instant::now() + SAMPLING_LEASE);
        let is_full = self.leases.len() >= MAX_LEASES
            || self.leases_of(keyspace).count() >= MAX_KEYSPACE_LEASES;
        let lease = match self.leases.entry((keyspace, id)) {
            Entry::Vacant(_) if is_full => return Err(SamplingError::TooMany),
            Entry::Vacant(free) => {
                let (series, methods) = (RandomState::new().hash_one(id), BTreeMap::new());
                free.insert(Lease { terms, candidate, series, until, methods })
            }
            Entry::Occupied(held) if held.get().terms.purpose != terms.purpose => {
                return Err(SamplingError::OtherPurpose);
            }
            Entry::Occupied(held) => {
                let lease = held.into_mut();
                (lease.terms, lease.until) = (terms, until);
                lease
            }
        };
        let own = KeptFor::Lease(id);
        let is_running = self.running == Some((keyspace, own));
        Ok(SamplingReport {
            series: lease.series,
            methods: lease.methods.clone(),
            pending: (self.queue.count(keyspace, own) + usize::from(is_running)) as u64,
            calls: self.kept.of(keyspace, own),
        })
    }
}

impl Shared {
    /// Required after a change of the leases.
    fn note_leases(&self, state: &State) {
        self.has_leases.store(!state.leases.is_empty(), Relaxed);
    }
}

impl Reruns {
    /// Starts the worker, which borrows an executor for each rerun.
    pub(super) fn start(
        engine: &PluginEngine,
        executors: &Arc<ExecutorPool>,
        replicas: &Arc<Replicas>,
        priorities: &Arc<Priorities>,
    ) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let worker = Worker::new(
            engine.clone(),
            Arc::clone(executors),
            Arc::clone(replicas),
            Arc::clone(priorities),
        );
        let own = Arc::clone(&shared);
        let thread = thread::Builder::new().name("reruns".to_owned());
        Ok(Reruns { shared, thread: Some(thread.spawn(move || worker.run(&own))?) })
    }
}

/// Samples hold the database, which must be closed when the machine is gone.
impl Drop for Reruns {
    fn drop(&mut self) {
        self.shared.state.lock().is_stopped = true;
        self.shared.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            // The thread has reported its own panic.
            _ = thread.join();
        }
    }
}

impl Machine {
    /// The recent faults of a keyspace's plugin on this node, the oldest first.
    pub fn faults(&self, keyspace: u64) -> Vec<Arc<KeptCall>> {
        self.reruns.shared.state.lock().kept.of(keyspace, KeptFor::Fault)
    }

    /// Begins or renews a lease, and reports its results so far. This blocks while a candidate is compiled.
    ///
    /// # Errors
    /// If the lease is refused.
    pub fn sample(&self, lease: SamplingLease) -> Result<SamplingReport, SamplingError> {
        let candidate = match &lease.purpose {
            SamplingPurpose::Shadow(candidate) => Some(self.plugins.module(&candidate.plugin)?),
            SamplingPurpose::Recording { .. } => None,
        };
        let shared = &self.reruns.shared;
        let mut state = shared.state.lock();
        state.expire(Instant::now());
        let report = state.renew(lease, candidate);
        shared.note_leases(&state);
        shared.changed.notify_one();
        report
    }

    /// Ends a lease, if this node has it, and drops its calls.
    pub fn end_sampling(&self, keyspace: u64, id: u64) {
        let mut state = self.reruns.shared.state.lock();
        state.end_lease(keyspace, id);
        self.reruns.shared.note_leases(&state);
    }

    /// Drops all kept calls and samples of a keyspace. Its leases go on.
    pub fn forget_calls(&self, keyspace: u64) {
        self.reruns.shared.state.lock().drop_calls(keyspace, |_| true);
    }

    /// The same, if the node has no replica of the keyspace left.
    pub(super) fn forget_calls_if_gone(&self, keyspace: u64) {
        let is_its =
            |shard: &Shard| shard.plugin.is_some() && shard.record.keyspace.id.0 == keyspace;
        if self.replicas.matching(is_its).is_empty() {
            self.forget_calls(keyspace);
        }
    }
}
