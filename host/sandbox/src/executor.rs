//! Runs batches: each call from the module's clean image, or on a kept instance if the module asks for that.
//!
//! The [crate's documentation](crate) argues why results cannot depend on the batching.

mod config;
mod first_turn;
mod tapped;

use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use super::engine::{Places, PluginEngine, Seat};
use super::error::{FailureKind, HostError, PluginFailure, PluginResult};
use super::events::Events;
use super::image::Image;
use super::instance::{Ended, Instance, Visit};
use super::limits::Limits;
use super::memory::MemoryStorage;
use super::module::{ModuleHash, PluginModule};
use super::origin::{Origin, reset_effort};
use super::run_ends::RunEnd;
use super::state::{Call, Entry, Job};
use super::storage::PluginStorage;
use super::tap::{Tap, TappedCall};
use super::trap_clock::TrapClock;

pub(super) use first_turn::{FirstTurn, Starter, first_turn_seed};
pub use tapped::Tapped;

/// Linear memory that kept instances may hold together between batches.
pub(super) const MAX_KEPT_BYTES: usize = 32 << 20;
/// An instance counts as at least this much, for its tables, records and place in the pool.
pub(super) const LEAST_KEPT_BYTES: usize = 1 << 20;
/// Work before the first pull recurs with each clean call. Beyond this it counts for scheduling, though
/// never for a result.
const FREE_SETUP_FUEL: u64 = 100_000;

/// The origin of a module's clean calls, and the image that kept instances are reset to, if any.
type Start<'m> = (&'m Origin, Option<&'m Image>);

/// The outcome of a batch of commands.
pub struct BatchOutcome {
    /// One result per call, in order; fewer on reaching
    /// [`MAX_OUTPUT_BYTES`](super::MAX_OUTPUT_BYTES)
    /// or [`MAX_ENTRY_COST`](super::MAX_ENTRY_COST).
    pub results: Vec<PluginResult>,
    /// The events of the commands that succeeded.
    pub events: Events,
    /// Bytes of the results, the writes and the events.
    pub output_bytes: usize,
    /// The storage, with the writes of all commands that succeeded in its batch layer.
    pub storage: Box<dyn PluginStorage>,
    /// Total fuel used. It includes reruns and the time before traps, so it differs between replicas.
    pub fuel: u64,
    /// The part of that fuel which stands for that time. A migration has none.
    pub trap_fuel: u64,
    /// The wakes' part of that fuel.
    pub wake_fuel: u64,
    /// Linear memory of the instance that is kept, in bytes; 0 if none is.
    pub memory_bytes: usize,
    /// The workflow runs that callbacks and first turns have ended.
    pub run_ends: Vec<RunEnd>,
}

/// The result of one query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryResult {
    /// It ran to completion.
    Done(PluginResult),
    /// It needs more than the inline budget: run it again elsewhere, without one.
    OverBudget,
}

/// The outcome of a batch of queries.
pub struct QueryOutcome {
    /// One result per call, in order; fewer on reaching
    /// [`MAX_OUTPUT_BYTES`](super::MAX_OUTPUT_BYTES)
    /// or [`MAX_ENTRY_COST`](super::MAX_ENTRY_COST), or the storage ran out of time.
    pub results: Vec<QueryResult>,
    /// Bytes of the results.
    pub output_bytes: usize,
    /// Whether a query asked for its context, which tells it the time.
    pub asked_context: bool,
    /// The storage as it was given.
    pub storage: Box<dyn PluginStorage>,
}

/// The outcome of a single query.
pub struct SingleOutcome {
    pub result: QueryResult,
    /// Bytes of the result.
    pub output_bytes: usize,
    /// Whether it asked for its context, which tells it the time.
    pub asked_context: bool,
    /// The storage as it was given.
    pub storage: Box<dyn PluginStorage>,
}

/// Whether instances are used for more than one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reuse {
    /// Keep them between commands and batches, and reset them unless the module asks for reuse.
    /// Nodes use this mode.
    Keep,
    /// Every command on its own fresh instance: slow, and by definition free of anything that
    /// earlier commands left behind. To find plugins whose results depend on that.
    Never,
}

/// Runs plugins on one thread at a time.
pub struct Executor {
    seat: Seat,
    reuse: Reuse,
    /// Least recently used first. An instance that trapped stays only if it is reset for each call.
    kept: Vec<(ModuleHash, Instance)>,
    /// Empty lists for a single query, kept for their allocations.
    spare: (Vec<Call>, Vec<PluginResult>),
}

impl Executor {
    /// An executor without any instances, for modules compiled by `engine`.
    ///
    /// # Errors
    /// If there are already as many as `engine` was made for.
    pub fn new(engine: &PluginEngine, reuse: Reuse) -> Result<Executor, HostError> {
        let spare = (Vec::new(), Vec::new());
        Ok(Executor { seat: engine.take_seat()?, reuse, kept: Vec::new(), spare })
    }

    /// Runs commands in order. Each sees the writes of those before it. The point at which a log
    /// entry is cut off for exceeding its limits does not depend on the batching.
    ///
    /// # Errors
    /// If this node failed. The storage is gone then, and so are its unwritten changes: the caller
    /// stops the replica without advancing it.
    pub fn apply(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
        calls: Vec<Call>,
        storage: Box<dyn PluginStorage>,
    ) -> Result<BatchOutcome, HostError> {
        let ran = self.untapped().apply_traced(module, limits, (calls, Vec::new()), storage);
        ran.map(|(outcome, _)| outcome)
    }

    /// Runs a message's handler or a callback. `origin` has the bytes of that import, and the hops of the
    /// messages that it sends. Also gives its part of [`MAX_ENTRY_COST`](super::MAX_ENTRY_COST).
    ///
    /// # Errors
    /// If this node failed.
    pub fn apply_mail(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
        call: Call,
        origin: (Bytes, u32),
        storage: Box<dyn PluginStorage>,
    ) -> Result<(BatchOutcome, u64), HostError> {
        self.untapped().apply_mail_for(module, limits, call, (origin, Default::default()), storage)
    }

    /// Runs one command, and also gives its part of [`MAX_ENTRY_COST`](super::MAX_ENTRY_COST).
    ///
    /// # Errors
    /// If this node failed.
    pub fn apply_one(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
        call: Call,
        storage: Box<dyn PluginStorage>,
    ) -> Result<(BatchOutcome, u64), HostError> {
        self.untapped().run_costed(module, limits, Job::new(Entry::Apply, vec![call], storage))
    }

    #[inline]
    fn outcome_of(&self, module: &PluginModule, mut job: Job) -> BatchOutcome {
        job.run_ends.extend(job.run_end.take());
        let kept = self.kept.last().filter(|(hash, _)| *hash == module.hash());
        let memory_bytes = kept.map_or(0, |(_, instance)| instance.memory_bytes());
        BatchOutcome {
            results: job.results,
            events: job.events,
            output_bytes: job.output_bytes,
            storage: job.storage,
            fuel: job.fuel,
            trap_fuel: job.trap_fuel,
            wake_fuel: job.wake_fuel,
            run_ends: job.run_ends,
            memory_bytes,
        }
    }

    /// Answers queries. With `inline_fuel`, the first that needs more fuel than that is given up,
    /// and those after it get no result.
    ///
    /// # Errors
    /// If this node failed.
    pub fn query(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
        inline_fuel: Option<u64>,
        calls: Vec<Call>,
        storage: Box<dyn PluginStorage>,
    ) -> Result<QueryOutcome, HostError> {
        self.untapped().query(module, limits, inline_fuel, calls, storage)
    }

    /// [`query`](Self::query) for a single call. It allocates nothing but the response.
    ///
    /// # Errors
    /// If this node failed.
    pub fn query_one(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
        inline_fuel: Option<u64>,
        call: Call,
        storage: Box<dyn PluginStorage>,
    ) -> Result<SingleOutcome, HostError> {
        self.untapped().query_one(module, limits, inline_fuel, call, storage)
    }

    /// Migrates one slot's state atomically. It runs on a fresh instance, so its fuel use is the
    /// same on every replica. It may use `fuel`, while `fuel_limit` still reports a command's
    /// limit.
    ///
    /// # Errors
    /// If this node failed.
    pub fn migrate(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
        fuel: u64,
        call: Call,
        storage: Box<dyn PluginStorage>,
    ) -> Result<BatchOutcome, HostError> {
        let mut job = Job::new(Entry::Migrate, vec![call], storage);
        job.fuel_limit = limits.fuel_per_command;
        run_alone(
            module,
            &mut Budget::full(&Limits { fuel_per_command: fuel, ..*limits }),
            &mut job,
        )?;
        let Job { results, events, output_bytes, storage, fuel, .. } = job;
        Ok(BatchOutcome {
            results,
            events,
            output_bytes,
            storage,
            fuel,
            trap_fuel: 0,
            wake_fuel: 0,
            run_ends: Vec::new(),
            memory_bytes: 0,
        })
    }

    /// Whether an instance can start within these limits.
    ///
    /// # Errors
    /// If this node failed.
    pub fn try_start(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
    ) -> Result<Result<(), PluginFailure>, HostError> {
        match Instance::alone(module, *limits) {
            Ok(_) => Ok(Ok(())),
            Err(Ended::Plugin(failure)) => Ok(Err(failure)),
            Err(Ended::Host(error)) => Err(error),
        }
    }

    /// The failure of an `apply` that cannot even ask for a command within these limits, for lack of
    /// fuel, of memory or of a valid buffer. Every command would fail in that way. None is run here.
    ///
    /// # Errors
    /// If this node failed.
    pub fn try_first_call(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
    ) -> Result<Option<PluginFailure>, HostError> {
        let mut job = Job::new(Entry::Apply, Vec::new(), Box::new(MemoryStorage::default()));
        let visit = match Instance::alone(module, *limits) {
            Ok(mut instance) => instance.visit(&mut job)?,
            // That is for `try_start` to report.
            Err(Ended::Plugin(_)) => return Ok(None),
            Err(Ended::Host(error)) => return Err(error),
        };
        let Visit::Trapped(failure) = visit else { return Ok(None) };
        let causes = [FailureKind::OutOfFuel, FailureKind::MemoryLimit, FailureKind::BadCall];
        Ok(causes.contains(&failure.kind).then_some(failure))
    }

    /// The exports among `apply` and `query` that return without pulling `call`, each on a fresh
    /// instance over empty storage.
    ///
    /// # Errors
    /// If this node failed.
    pub fn idle_exports(
        &mut self,
        module: &PluginModule,
        limits: &Limits,
        call: &Call,
    ) -> Result<Vec<&'static str>, HostError> {
        let mut idle = Vec::new();
        for (entry, export) in [(Entry::Apply, "apply"), (Entry::Query, "query")] {
            let mut job = Job::new(entry, vec![call.clone()], Box::new(MemoryStorage::default()));
            let visit = match Instance::alone(module, *limits) {
                Ok(mut instance) => instance.visit(&mut job)?,
                Err(Ended::Plugin(failure)) => Visit::Trapped(failure),
                Err(Ended::Host(error)) => return Err(error),
            };
            if job.results.is_empty() && !matches!(visit, Visit::Trapped(_)) {
                idle.push(export);
            }
        }
        Ok(idle)
    }

    /// Drops all kept instances. For a thread that has been idle for a while.
    pub fn release(&mut self) {
        self.kept.clear();
    }

    /// Drops the kept instances of all other modules. An instance holds its module's code.
    #[doc(hidden)]
    pub fn retain(&mut self, stays: &dyn Fn(ModuleHash) -> bool) {
        self.kept.retain(|(hash, _)| stays(*hash));
    }

    /// Linear memory of all kept instances, in bytes.
    pub fn kept_memory_bytes(&self) -> usize {
        self.kept.iter().map(|(_, instance)| instance.memory_bytes()).sum()
    }

    pub(super) fn places(&self) -> Arc<Places> {
        self.seat.places()
    }

    fn run(
        &mut self,
        module: &PluginModule,
        budget: &mut Budget,
        job: &mut Job,
        mut tap: Option<&mut dyn Tap>,
    ) -> Result<(), HostError> {
        job.fuel_limit = budget.limits.fuel_per_command;
        if let Some(stand_in) = module.stand_in() {
            stand_in.run(job);
            return Ok(());
        }
        if !job.is_done() && budget.inline_fuel.is_some_and(|fuel| module.is_slow_to_start(fuel)) {
            budget.exceed(job);
            return Ok(());
        }
        budget.clock = Some(TrapClock::start());
        let is_fresh = self.reuse == Reuse::Never || budget.limits.fresh_instances;
        let start = match !is_fresh && module.reuses_instances() {
            true => None,
            false => {
                let origin = module.origin()?;
                Some((origin, origin.image(&budget.limits).filter(|_| !is_fresh)))
            }
        };
        let is_armed = tap.as_mut().is_some_and(|tap| tap.is_armed());
        let is_counted = is_armed
            && !module.log().has_objects
            && job.calls.len() > job.results.len() + 1
            && !job.calls.iter().any(|call| call.is_wake)
            && tap.as_mut().is_some_and(|tap| tap.only_counts(&TappedCall::next_of(module, job)));
        let is_armed = is_armed && !is_counted;
        // An object's fault may be a refusal, after which a kept instance would go on to the next call.
        let is_single = is_armed || (tap.is_some() && module.log().has_objects);
        while !job.is_done() {
            let (results_before, events_before) = (job.results.len(), job.events.as_bytes().len());
            if is_armed && let Some(tap) = &mut tap {
                tap.before(&TappedCall::next_of(module, job));
            }
            match start {
                Some(start) => self.run_offering_turn(module, start, budget, job)?,
                None => self.run_reused(module, is_single, budget, job)?,
            }
            // A call that exceeds the budget has no real result.
            let ended = budget.exceeded.unwrap_or(job.results.len()).saturating_sub(results_before);
            if is_counted
                && ended > 0
                && let Some(tap) = &mut tap
            {
                tap.count(&TappedCall::last_of(module, job, events_before), ended as u64);
            }
            let has_ended = ended > 0 && budget.exceeded.is_none();
            if has_ended && let Some(tap) = &mut tap {
                let last = TappedCall::last_of(module, job, events_before);
                if is_armed || last.fault().is_some() {
                    tap.after(&last);
                }
            }
        }
        Ok(())
    }

    /// Runs the next commands on a kept instance, or just one if `is_single`. A command that traps is the last.
    fn run_reused(
        &mut self,
        module: &PluginModule,
        is_single: bool,
        budget: &mut Budget,
        job: &mut Job,
    ) -> Result<(), HostError> {
        if is_single {
            job.offer_one();
        }
        let has_run = self.run_kept(module, budget, job)?;
        job.offer_all();
        if has_run { Ok(()) } else { run_alone(module, budget, job) }
    }

    /// Runs the next command on a clean instance, with its run's first turn if it may take one.
    fn run_offering_turn(
        &mut self,
        module: &PluginModule,
        start: Start<'_>,
        budget: &mut Budget,
        job: &mut Job,
    ) -> Result<(), HostError> {
        // A module that asks for reuse gets the offer on no replica, whichever instance runs it.
        let is_offered = job.calls[job.results.len()].may_take_turn && !module.reuses_instances();
        if is_offered && self.run_with_turn(module, start, budget, job)? {
            return Ok(());
        }
        self.run_next(module, start, budget, job)
    }

    /// Runs the next command on a clean instance.
    fn run_next(
        &mut self,
        module: &PluginModule,
        (origin, image): Start<'_>,
        budget: &mut Budget,
        job: &mut Job,
    ) -> Result<(), HostError> {
        match image {
            Some(image) => self.run_clean(module, image, budget, job)?,
            None => {
                job.fuel += origin.effort();
                run_alone(module, budget, job)?;
            }
        }
        job.fuel += mem::take(&mut job.setup_fuel).saturating_sub(FREE_SETUP_FUEL);
        Ok(())
    }

    /// Resets a kept instance to the image, and runs the next command on it.
    fn run_clean(
        &mut self,
        module: &PluginModule,
        image: &Image,
        budget: &mut Budget,
        job: &mut Job,
    ) -> Result<(), HostError> {
        let mut restored_bytes = 0;
        run_one(module, budget, job, |limits, job| {
            let instance = self.ready(module, limits, Instance::bare)?;
            let visit = instance.restore(image).and_then(|bytes| {
                restored_bytes = bytes;
                instance.visit(job).map_err(Ended::Host)
            });
            if visit.is_err() || instance.memory_bytes() > image.memory_bytes() {
                self.kept.pop();
            }
            self.trim();
            visit
        })?;
        // It differs between replicas, so `run_one` must not count it as the cost of a failure.
        job.fuel += reset_effort(restored_bytes);
        Ok(())
    }

    /// Enters a kept instance once. False if the next command has to run alone.
    fn run_kept(
        &mut self,
        module: &PluginModule,
        budget: &mut Budget,
        job: &mut Job,
    ) -> Result<bool, HostError> {
        let limits = budget.kept();
        let instance = match self.ready(module, limits, Instance::to_keep) {
            Ok(instance) => instance,
            Err(Ended::Plugin(_)) => return Ok(false),
            Err(Ended::Host(error)) => return Err(error),
        };
        let before = job.results.len();
        let visit = instance.visit(job);
        budget.count_lost_fuel(job);
        if !matches!(visit, Ok(Visit::Returned)) {
            self.kept.pop();
        }
        self.trim();
        match visit? {
            Visit::Returned => Ok(job.results.len() > before),
            Visit::TrappedAfterTheEnd => Ok(true),
            Visit::Trapped(failure) => Ok(budget.give_up(limits, &failure, job)),
        }
    }

    /// Finds or creates an instance of `module` within `limits`, and marks it most recently used.
    fn ready(
        &mut self,
        module: &PluginModule,
        limits: Limits,
        create: fn(&PluginModule, Limits) -> Result<Instance, Ended>,
    ) -> Result<&mut Instance, Ended> {
        let hash = module.hash();
        // Limits are per shard, and the instance may have grown under higher ones.
        let fits = |(of, instance): &(ModuleHash, Instance)| {
            *of == hash && instance.memory_bytes() <= limits.memory_bytes
        };
        if !self.kept.last().is_some_and(fits) {
            let found = self.kept.iter().position(|kept| kept.0 == hash);
            match found.map(|position| self.kept.remove(position)).filter(fits) {
                Some(kept) => self.kept.push(kept),
                None => self.kept.push((hash, create(module, limits)?)),
            }
        }
        let (_, instance) = self.kept.last_mut().expect("one was there or has been added");
        instance.set_limits(limits);
        Ok(instance)
    }

    /// Drops the least recently used instances until the rest are within their bounds.
    fn trim(&mut self) {
        let bytes = |kept: &(ModuleHash, Instance)| kept.1.memory_bytes().max(LEAST_KEPT_BYTES);
        // Drop an oversized instance first, so that it does not evict those of other keyspaces.
        self.kept.pop_if(|last| bytes(last) > MAX_KEPT_BYTES);
        while self.kept.len() > self.seat.kept_instances()
            || self.kept.iter().map(bytes).sum::<usize>() > MAX_KEPT_BYTES
        {
            self.kept.remove(0);
        }
    }
}

/// Runs the next command on a fresh instance of its own.
fn run_alone(module: &PluginModule, budget: &mut Budget, job: &mut Job) -> Result<(), HostError> {
    run_one(module, budget, job, |limits, job| {
        Instance::alone(module, limits)?.visit(job).map_err(Ended::Host)
    })
}

/// Runs the next command as a batch of one, with the full limits. The result is final.
fn run_one(
    module: &PluginModule,
    budget: &mut Budget,
    job: &mut Job,
    visit: impl FnOnce(Limits, &mut Job) -> Result<Visit, Ended>,
) -> Result<(), HostError> {
    let limits = budget.alone();
    let before = job.results.len();
    let fuel_before = job.fuel;
    job.offer_one();
    let visit = match visit(limits, job) {
        Ok(visit) => visit,
        Err(Ended::Plugin(failure)) => Visit::Trapped(failure),
        Err(Ended::Host(error)) => return Err(error),
    };
    job.offer_all();
    // Only this is the same on all replicas.
    let counted_fuel = job.fuel - fuel_before;
    budget.count_lost_fuel(job);
    match visit {
        Visit::Trapped(failure) => {
            if !budget.give_up(limits, &failure, job) {
                let cost = match failure.kind {
                    FailureKind::OutOfFuel => limits.fuel_per_command,
                    _ => counted_fuel,
                };
                module.log().fault(&failure, job.calls.get(before).map(|call| (&*job, call)));
                job.charge_entry(cost);
                job.push(Err(failure), 0);
            }
        }
        Visit::Returned | Visit::TrappedAfterTheEnd
            if job.results.len() > before || matches!(job.first_turn, FirstTurn::Due(_)) => {}
        Visit::Returned | Visit::TrappedAfterTheEnd => {
            let message = "it returned before it took a command";
            job.push(Err(PluginFailure::of(FailureKind::BadCall, message)), 0);
        }
    }
    Ok(())
}

/// The fuel that the calls of one job get, and the calls that an inline budget was too small for.
struct Budget {
    limits: Limits,
    inline_fuel: Option<u64>,
    exceeded: Option<usize>,
    /// None for a migration, whose fuel is part of a replicated result.
    clock: Option<TrapClock>,
}

impl Budget {
    fn full(limits: &Limits) -> Budget {
        Budget::inline(limits, None)
    }

    /// An inline budget at or above the fuel limit is ignored.
    fn inline(limits: &Limits, fuel: Option<u64>) -> Budget {
        let inline_fuel = fuel.filter(|fuel| *fuel < limits.fuel_per_command);
        Budget { limits: *limits, inline_fuel, exceeded: None, clock: None }
    }

    /// After a trap that may have lost fuel, raises the job's fuel to its time so far.
    fn count_lost_fuel(&self, job: &mut Job) {
        if mem::take(&mut job.has_lost_fuel)
            && let Some(clock) = &self.clock
        {
            let lost = clock.fuel().saturating_sub(job.fuel);
            job.fuel += lost;
            job.trap_fuel += lost;
        }
    }

    /// The limits for a command on a kept instance.
    fn kept(&self) -> Limits {
        self.cut(self.limits.halved())
    }

    /// The limits for a command alone on a fresh instance.
    fn alone(&self) -> Limits {
        self.cut(self.limits)
    }

    fn cut(&self, limits: Limits) -> Limits {
        let inline = self.inline_fuel.unwrap_or(u64::MAX);
        Limits { fuel_per_command: limits.fuel_per_command.min(inline), ..limits }
    }

    /// Whether the next call failed by exceeding the inline budget. If so, ends the job.
    fn give_up(&mut self, limits: Limits, failure: &PluginFailure, job: &mut Job) -> bool {
        let over = failure.kind == FailureKind::OutOfFuel
            && self.inline_fuel == Some(limits.fuel_per_command);
        if over {
            self.exceed(job);
        }
        over
    }

    /// Ends the job with its next call, whose result is a placeholder.
    fn exceed(&mut self, job: &mut Job) {
        self.exceeded = Some(job.results.len());
        job.push(Err(PluginFailure::of(FailureKind::OutOfFuel, "")), 0);
        job.end_here();
    }
}
