//! The calls that a node makes for its shards, which a [`Tap`] may observe.

use std::mem;

use bytes::Bytes;

use super::{BatchOutcome, Budget, Executor, QueryOutcome, QueryResult, SingleOutcome};
use crate::state::{Call, Entry, Job};
use crate::{HostError, Limits, PluginModule, PluginStorage, Tap};

/// An executor for one job, with or without a tap.
pub struct Tapped<'a> {
    executor: &'a mut Executor,
    tap: Option<&'a mut dyn Tap>,
}

impl Executor {
    /// Shows the calls of the next job to `tap`.
    #[inline]
    pub fn tapped<'a>(&'a mut self, tap: &'a mut dyn Tap) -> Tapped<'a> {
        Tapped { executor: self, tap: Some(tap) }
    }

    /// Runs the next job without a tap.
    #[inline]
    pub fn untapped(&mut self) -> Tapped<'_> {
        Tapped { executor: self, tap: None }
    }
}

impl Tapped<'_> {
    /// [`Executor::apply`] with the trace contexts of some calls, by rising position, for the messages that they send.
    /// Also gives the last entry's part of [`MAX_ENTRY_COST`](crate::MAX_ENTRY_COST).
    ///
    /// # Errors
    /// If this node failed.
    pub fn apply_traced(
        self,
        module: &PluginModule,
        limits: &Limits,
        (calls, traces): (Vec<Call>, Vec<(usize, Bytes)>),
        storage: Box<dyn PluginStorage>,
    ) -> Result<(BatchOutcome, u64), HostError> {
        let mut job = Job::new(Entry::Apply, calls, storage);
        job.traces = traces;
        if module.info().emits {
            job.expect_events();
        }
        self.run_costed(module, limits, job)
    }

    /// [`Executor::apply_mail`] with the cause of what it sends without one, the token of a workflow's step, and its
    /// trace context.
    ///
    /// # Errors
    /// If this node failed.
    pub fn apply_mail_for(
        self,
        module: &PluginModule,
        limits: &Limits,
        call: Call,
        (origin, [cause, token, trace]): ((Bytes, u32), [Bytes; 3]),
        storage: Box<dyn PluginStorage>,
    ) -> Result<(BatchOutcome, u64), HostError> {
        let mut job = Job::new(Entry::Apply, vec![call], storage);
        (job.origin, job.cause, job.token) = (Some(origin), cause, token);
        job.traces.extend((!trace.is_empty()).then_some((0, trace)));
        self.run_costed(module, limits, job)
    }

    /// Runs a query on whose result replicas must agree, and also gives its part of
    /// [`MAX_ENTRY_COST`](crate::MAX_ENTRY_COST). `is_audited` says that the module is known, by its hash, to answer
    /// queries without regard to earlier calls.
    ///
    /// # Errors
    /// If this node failed.
    pub fn query_replicated(
        self,
        (module, is_audited): (&PluginModule, bool),
        limits: &Limits,
        call: Call,
        storage: Box<dyn PluginStorage>,
    ) -> Result<(BatchOutcome, u64), HostError> {
        // Other queries never share an instance with commands, so a module may well keep a cache for them.
        let fresh_instances = limits.fresh_instances || (module.reuses_instances() && !is_audited);
        let job = Job::new(Entry::Query, vec![call], storage);
        self.run_costed(module, &Limits { fresh_instances, ..*limits }, job)
    }

    /// See [`Executor::query`].
    ///
    /// # Errors
    /// If this node failed.
    pub fn query(
        self,
        module: &PluginModule,
        limits: &Limits,
        inline_fuel: Option<u64>,
        calls: Vec<Call>,
        storage: Box<dyn PluginStorage>,
    ) -> Result<QueryOutcome, HostError> {
        let mut job = Job::new(Entry::Query, calls, storage);
        let mut budget = Budget::inline(limits, inline_fuel);
        self.executor.run(module, &mut budget, &mut job, self.tap)?;
        let mut results: Vec<_> = job.results.into_iter().map(QueryResult::Done).collect();
        if let Some(position) = budget.exceeded {
            results[position] = QueryResult::OverBudget;
        }
        let Job { output_bytes, asked_context, storage, .. } = job;
        Ok(QueryOutcome { results, output_bytes, asked_context, storage })
    }

    /// See [`Executor::query_one`].
    ///
    /// # Errors
    /// If this node failed.
    pub fn query_one(
        self,
        module: &PluginModule,
        limits: &Limits,
        inline_fuel: Option<u64>,
        call: Call,
        storage: Box<dyn PluginStorage>,
    ) -> Result<SingleOutcome, HostError> {
        let (mut calls, results) = mem::take(&mut self.executor.spare);
        calls.push(call);
        let mut job = Job::with_results(Entry::Query, calls, results, storage);
        let mut budget = Budget::inline(limits, inline_fuel);
        self.executor.run(module, &mut budget, &mut job, self.tap)?;
        let Job { mut calls, mut results, output_bytes, asked_context, storage, .. } = job;
        let result = results.pop().expect("a job ends no earlier than with its first call");
        calls.clear();
        self.executor.spare = (calls, results);
        let result = match budget.exceeded {
            Some(_) => QueryResult::OverBudget,
            None => QueryResult::Done(result),
        };
        Ok(SingleOutcome { result, output_bytes, asked_context, storage })
    }

    pub(crate) fn run_costed(
        self,
        module: &PluginModule,
        limits: &Limits,
        mut job: Job,
    ) -> Result<(BatchOutcome, u64), HostError> {
        self.executor.run(module, &mut Budget::full(limits), &mut job, self.tap)?;
        let cost = job.entry_cost;
        Ok((self.executor.outcome_of(module, job), cost))
    }
}
