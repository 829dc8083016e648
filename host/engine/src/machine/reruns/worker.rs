//! The thread that reruns samples, within a twentieth of a core.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::MutexGuard;
use raft_kv_common::clock::thread_cpu_time;
use raft_kv_sandbox::{Backtrace, HostError, PluginEngine, Rerun, Tracer};
use raft_kv_sdk::record::{Differences, Ending};

use super::{
    KeptCall, KeptFor, MethodCounts, NotCompared, Shared, State,
    record::Draft,
    sample::{Attempt, Sample},
};
use crate::machine::{
    Shard, executors::ExecutorPool, priorities::Priorities, replicas::Replicas, steps::AnyError,
};

/// A rerun is paid for by this many times its processor time.
const TIME_FACTOR: u32 = 20;
/// Reruns may be this far ahead of their payment, which is one second of work after a rest.
const CREDIT: Duration = Duration::from_secs(20);
/// The pause between two looks at the leases, the queue and the budget.
const TICK: Duration = Duration::from_millis(100);

const NOT_DETERMINISTIC: &str = "the plugin is not deterministic: a second run had another outcome";

/// The result of a sample.
pub(super) enum Finding {
    /// A fault or a recorded call.
    Recorded {
        call: Box<KeptCall>,
        is_deterministic: bool,
    },
    Compared {
        differences: Differences,
        /// Whether only the running version faults. That is a difference in answers.
        is_mended: bool,
        skips_writes: bool,
        example: Option<Box<KeptCall>>,
    },
    NotDeterministic,
    NotCompared(NotCompared),
}

pub(super) struct Worker {
    engine: PluginEngine,
    pub(super) executors: Arc<ExecutorPool>,
    replicas: Arc<Replicas>,
    pub(super) priorities: Arc<Priorities>,
    /// Made at the first fault, and dropped when there is nothing to do.
    tracer: Option<Tracer>,
    /// The reruns so far are paid for at this time.
    paid_at: Instant,
}

impl Worker {
    pub(super) fn new(
        engine: PluginEngine,
        executors: Arc<ExecutorPool>,
        replicas: Arc<Replicas>,
        priorities: Arc<Priorities>,
    ) -> Self {
        Worker { engine, executors, replicas, priorities, tracer: None, paid_at: Instant::now() }
    }

    /// Works until the machine is dropped.
    pub(super) fn run(mut self, shared: &Shared) {
        while let Some((sample, earlier)) = self.next(shared) {
            let began = thread_cpu_time();
            let finding = match self.examine(&sample, &earlier) {
                _ if !self.has_kept_slots(&sample.shard) => {
                    Finding::NotCompared(NotCompared::ShardChanged)
                }
                Ok(finding) => finding,
                Err(error) => {
                    let group = sample.listed.group.0;
                    tracing::warn!(group, "a call of the plugin could not be run again: {error}");
                    Finding::NotCompared(NotCompared::NodeFailed)
                }
            };
            let spent = thread_cpu_time().saturating_sub(began);
            self.paid_at = self.paid_at.max(Instant::now()) + spent * TIME_FACTOR;
            let mut state = shared.state.lock();
            state.queue.charge(sample.keyspace(), spent);
            if state.running.take().is_some() {
                state.note(&sample, finding);
            }
        }
    }

    /// Waits for a sample and for the budget to rerun it. Also gives its lease's counts for its method.
    fn next(&mut self, shared: &Shared) -> Option<(Sample, MethodCounts)> {
        let mut state = shared.state.lock();
        while !state.is_stopped {
            let now = Instant::now();
            state.expire(now);
            shared.note_leases(&state);
            if self.paid_at <= now + CREDIT
                && let Some(sample) = state.queue.pop()
            {
                let (keyspace, kept_for) = (sample.keyspace(), sample.listed.kept_for);
                state.running = Some((keyspace, kept_for));
                let lease = state.lease_for(keyspace, kept_for);
                let earlier = lease.map(|lease| lease.counts(&sample.listed.method).clone());
                return Some((sample, earlier.unwrap_or_default()));
            }
            if !state.leases.is_empty() || !state.queue.is_idle() {
                shared.changed.wait_for(&mut state, TICK);
            } else if let Some(tracer) = self.tracer.take() {
                MutexGuard::unlocked(&mut state, || drop(tracer));
            } else {
                shared.changed.wait(&mut state);
            }
        }
        None
    }

    /// Call after reading. A replica that loses slots deletes their files from under its snapshots.
    fn has_kept_slots(&self, shard: &Shard) -> bool {
        self.replicas.get(shard.record.group).is_some_and(|now| now.kept_slots(shard))
    }

    fn examine(&mut self, sample: &Sample, earlier: &MethodCounts) -> Result<Finding, AnyError> {
        let rerun = sample.original().run(&self.executors, &self.priorities)?;
        match &sample.candidate {
            _ if rerun.is_unfinished => Ok(Finding::NotCompared(NotCompared::LongRun)),
            None => self.record(sample, rerun),
            Some(_) if !sample.is_repeated_by(&rerun) => Ok(Finding::NotDeterministic),
            Some(candidate) => self.compare(sample, candidate, rerun, earlier),
        }
    }

    fn record(&mut self, sample: &Sample, rerun: Rerun) -> Result<Finding, AnyError> {
        let (mut call, is_deterministic) =
            (Box::new(sample.listed.clone()), sample.is_repeated_by(&rerun));
        let outcome = &rerun.outcome;
        let has_failed = outcome.is_fault() || matches!(outcome.ending, Ending::Refusal { .. });
        if !is_deterministic {
            call.record = Err(NOT_DETERMINISTIC.to_owned());
        } else if sample.fault.is_some() && !has_failed {
            call.record =
                Err("the query did not fail again, since its rows have changed".to_owned());
        } else {
            let mut draft = Draft::of(sample, rerun);
            if let Some(fault) = &sample.fault {
                let backtrace = self.backtrace(sample.original());
                if call.kept_for == KeptFor::Fault {
                    sample.original().module.log_backtrace(
                        &sample.invocation.call,
                        fault,
                        &backtrace,
                    );
                }
                call.backtrace = backtrace.lines();
                call.backtrace.extend(draft.record.outcome.held_at());
                draft.record.backtrace.clone_from(&call.backtrace);
            }
            call.record = draft.finish(&sample.fork)?;
        }
        Ok(Finding::Recorded { call, is_deterministic })
    }

    /// The frames at a call's fault. A record is of use without them, so an error gives none.
    pub(super) fn backtrace(&mut self, attempt: Attempt<'_>) -> Backtrace {
        self.trace(attempt).unwrap_or_else(|error| {
            tracing::warn!("cannot take the backtrace of a call of {}: {error}", attempt.module);
            Backtrace::default()
        })
    }

    fn trace(&mut self, attempt: Attempt<'_>) -> Result<Backtrace, HostError> {
        let tracer = match self.tracer.take() {
            Some(tracer) => tracer,
            None => Tracer::new(&self.engine)?,
        };
        self.tracer.insert(tracer).backtrace(attempt.module, |executor, module| {
            Attempt { module, ..attempt }.run_on(executor, &self.priorities)
        })
    }
}

impl State {
    /// Counts a finding for its lease, and keeps its call.
    fn note(&mut self, sample: &Sample, finding: Finding) {
        let (keyspace, listed) = (sample.keyspace(), &sample.listed);
        if let Some(lease) = self.lease_for(keyspace, listed.kept_for) {
            lease.counts(&listed.method).count(&finding);
        }
        let call = match finding {
            Finding::Recorded { call, .. } => Some(*call),
            Finding::Compared { example, .. } => example.map(|call| *call),
            Finding::NotCompared(reason) if sample.candidate.is_none() => {
                // The keyspace may have been deleted, and its calls forgotten.
                let is_listed = reason != NotCompared::ShardChanged;
                is_listed.then(|| KeptCall { record: Err(reason.to_string()), ..listed.clone() })
            }
            Finding::NotCompared(_) | Finding::NotDeterministic => None,
        };
        if let Some(call) = call {
            self.kept.add(keyspace, call);
        }
    }
}

impl MethodCounts {
    fn count(&mut self, finding: &Finding) {
        match finding {
            Finding::Recorded { is_deterministic: true, .. } => self.compared += 1,
            Finding::Recorded { .. } | Finding::NotDeterministic => self.not_deterministic += 1,
            Finding::NotCompared(reason) => self.count_not_compared(*reason),
            Finding::Compared { differences, is_mended, skips_writes, .. } => {
                self.compared += 1;
                self.differing += u64::from(!differences.is_empty());
                self.answers += u64::from(differences.answers);
                self.writes += u64::from(differences.writes);
                self.events += u64::from(differences.events);
                self.messages += u64::from(differences.messages);
                self.faults += u64::from(differences.faults);
                self.mended += u64::from(*is_mended);
                self.writes_not_compared += u64::from(*skips_writes);
            }
        }
    }

    pub(super) fn count_not_compared(&mut self, reason: NotCompared) {
        *self.not_compared.entry(reason).or_default() += 1;
    }
}
