//! Runs an expensive keyspace's plugin at low priority while other keyspaces use the node.
//!
//! A *job* is one use of an executor: a batch of commands, some long queries, or a slice of a workflow's turn.
//! The thread that was given the job starts a thread of low priority for it, and waits. So the order of jobs stays
//! that of the queues, and no result depends on this module.
//!
//! Invariants:
//! - only the plugin, its reads and its tap run at low priority: the write to the database, and the locks around
//!   that write, stay with the waiting thread. A job takes shared locks only briefly, never across a call;
//! - a job does not see the waiting thread's thread-locals, so `without_log` and `log_if` belong inside the job;
//! - a job cannot be interrupted, and an unprivileged thread cannot regain its priority. So the priority is
//!   chosen by the length of the keyspace's last jobs, and a longer job is lowered less;
//! - a keyspace that was starved, that is cheap again, or that has no neighbours runs at normal priority.

use std::{
    collections::BTreeMap,
    panic::resume_unwind,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use raft_kv_common::clock::{add_thread_cpu_time, thread_cpu_time};
use raft_lite::Tenant;

use super::applying::{EXPENSIVE_FOR, coarse_now, is_expensive};

/// A keyspace has neighbours for this long after two keyspaces have used the node in turn.
const SHARED_FOR: Duration = Duration::from_secs(10);
/// A keyspace is cheap again after this many cheap jobs in a row.
const CHEAP_JOBS: u32 = 16;
/// On busy cores, low priority stretches a job by this factor, but to no less and no more than these times. The
/// most is below the 10 s after which a leader that applies nothing hands over.
const STRETCH: u32 = 5;
const LEAST_STRETCHED: Duration = Duration::from_secs(2);
const MOST_STRETCHED: Duration = Duration::from_secs(8);
/// A job was starved if it has waited this long, and this many times as long as it has run. A job that only shares
/// the spare cores with a few others waits less.
const STARVED_AFTER: Duration = Duration::from_secs(1);
const STARVED_FACTOR: u32 = 8;
/// Its keyspace then has normal priority for this long.
const SPARED_FOR: Duration = Duration::from_secs(30);
/// Linux divides a thread's weight by this for each step of niceness (sched(7)).
const WEIGHT_STEP: f64 = 1.25;
const MOST_NICENESS: i32 = 19;
/// A job gets as much stack as on an applier.
const STACK_BYTES: usize = 8 << 20;

/// A keyspace's commands and its reads are judged apart, so that long queries do not delay cheap commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    Commands(Tenant),
    /// Long queries and workflow turns.
    Reads(Tenant),
}

/// A job that has ended.
#[derive(Clone, Copy)]
struct Ran {
    calls: usize,
    niceness: i32,
    cpu_time: Duration,
    elapsed: Duration,
}

impl Ran {
    /// An estimate of the time that it would have taken at normal priority, on cores as busy as they were.
    fn length(&self) -> Duration {
        self.cpu_time.max(self.elapsed.div_f64(WEIGHT_STEP.powi(self.niceness)))
    }

    fn was_starved(&self) -> bool {
        let waited = self.elapsed.saturating_sub(self.cpu_time);
        self.niceness > 0 && waited >= STARVED_AFTER.max(self.cpu_time * STARVED_FACTOR)
    }
}

/// The recent jobs of one expensive kind of work. Its times are those of [`coarse_now`].
#[derive(Default)]
struct Record {
    /// The length that its next job is expected to have.
    length: Duration,
    cheap_jobs: u32,
    expensive_until: Duration,
    spared_until: Duration,
}

/// Decides the niceness of jobs. It has no thread and no clock.
#[derive(Default)]
struct Records(BTreeMap<Work, Record>);

impl Records {
    fn niceness(&self, work: Work, now: Duration) -> i32 {
        let is_low = |record: &&Record| {
            record.cheap_jobs < CHEAP_JOBS
                && (record.spared_until..record.expensive_until).contains(&now)
        };
        let Some(Record { length, .. }) = self.0.get(&work).filter(is_low) else { return 0 };
        let stretched = (*length * STRETCH).clamp(LEAST_STRETCHED, MOST_STRETCHED);
        (stretched.div_duration_f64(*length).log(WEIGHT_STEP) as i32).clamp(0, MOST_NICENESS)
    }

    fn note(&mut self, work: Work, ran: Ran, now: Duration) {
        // A nanosecond counts as a unit of fuel.
        if is_expensive(ran.cpu_time.as_nanos() as u64, ran.calls) {
            self.0.retain(|_, record| now < record.expensive_until);
            let record = self.0.entry(work).or_default();
            record.length = ran.length().max(record.length / 2);
            (record.cheap_jobs, record.expensive_until) = (0, now + EXPENSIVE_FOR);
        } else if let Some(record) = self.0.get_mut(&work) {
            record.cheap_jobs = record.cheap_jobs.saturating_add(1);
        }
        if let Some(record) = self.0.get_mut(&work).filter(|_| ran.was_starved()) {
            record.spared_until = now + SPARED_FOR;
        }
    }
}

/// The priorities of a node's keyspaces.
pub(super) struct Priorities {
    is_enabled: bool,
    /// One more than the keyspace that has used the node last; 0 at first.
    last_user: AtomicU64,
    /// In seconds of [`coarse_now`].
    shared_until: AtomicU64,
    records: Mutex<Records>,
}

impl Priorities {
    /// `has_room` tells whether the address space has room for more threads with a plugin's stack.
    pub(super) fn new(has_room: bool) -> Self {
        // Elsewhere, niceness belongs to the whole process.
        let is_enabled = has_room && cfg!(target_os = "linux");
        let (last_user, shared_until, records) = Default::default();
        Priorities { is_enabled, last_user, shared_until, records }
    }

    /// Notes that a keyspace uses the node. It writes nothing while only one keyspace does.
    #[inline]
    pub(super) fn note_use(&self, tenant: Tenant) {
        let (before, user) = (self.last_user.load(Relaxed), tenant.0.wrapping_add(1));
        if before != user {
            self.last_user.store(user, Relaxed);
            if before != 0 {
                self.shared_until.store((coarse_now() + SHARED_FOR).as_secs(), Relaxed);
            }
        }
    }

    /// Runs a job of this many calls at its keyspace's priority.
    pub(super) fn run<T: Send>(
        &self,
        work: Work,
        calls: usize,
        job: impl FnOnce() -> T + Send,
    ) -> T {
        let (Work::Commands(tenant) | Work::Reads(tenant)) = work;
        self.note_use(tenant);
        // The default keyspace shares its appliers with meta, which must not wait for a thread of low priority.
        if !self.is_enabled || work == Work::Commands(Tenant::DEFAULT) {
            return job();
        }
        let (began, cpu_before) = (coarse_now(), thread_cpu_time());
        let niceness = self.niceness(work, began);
        let result = if niceness > 0 { run_lowered(niceness, job) } else { job() };
        let (now, cpu_time) = (coarse_now(), thread_cpu_time().saturating_sub(cpu_before));
        let ran = Ran { calls, niceness, cpu_time, elapsed: now.saturating_sub(began) };
        self.records.lock().note(work, ran, now);
        result
    }

    /// Repeats a call of this work at the work's priority. A rerun changes no priority.
    pub(super) fn rerun<T: Send>(&self, work: Work, job: impl FnOnce() -> T + Send) -> T {
        match self.niceness(work, coarse_now()) {
            0 => job(),
            niceness => run_lowered(niceness, job),
        }
    }

    fn niceness(&self, work: Work, now: Duration) -> i32 {
        let has_neighbours = now.as_secs() < self.shared_until.load(Relaxed);
        if has_neighbours { self.records.lock().niceness(work, now) } else { 0 }
    }
}

/// Runs a job on a new thread, whose processor time counts as the caller's. If no thread can be started, the caller
/// runs the job.
fn run_lowered<T: Send>(niceness: i32, job: impl FnOnce() -> T + Send) -> T {
    let (mut job, cpu_before) = (Some(job), thread_cpu_time());
    let mut run = || job.take().expect("a job runs once")();
    let lowered = || {
        // If the system refuses, the job keeps the normal priority.
        let _ = rustix::process::nice(niceness);
        add_thread_cpu_time(cpu_before);
        let result = run();
        (result, thread_cpu_time().saturating_sub(cpu_before))
    };
    let ended = thread::scope(|scope| {
        let builder = thread::Builder::new().name("plugin-low".to_owned()).stack_size(STACK_BYTES);
        builder.spawn_scoped(scope, lowered).ok().map(thread::ScopedJoinHandle::join)
    });
    let Some(ended) = ended else { return run() };
    let (result, cpu_time) = ended.unwrap_or_else(|panic| resume_unwind(panic));
    add_thread_cpu_time(cpu_time);
    result
}

#[cfg(test)]
mod tests;
