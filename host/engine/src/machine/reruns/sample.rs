//! A call with the state that it read, on its way to a rerun.

use std::{any::Any, sync::Arc, time::Instant};

use raft_kv_sandbox::{
    Executor, HostError, Invocation, InvocationKind, Limits, PluginFailure, PluginModule,
    PluginStorage, Rerun, without_log,
};
use raft_kv_storage::{Fork, Slot};
use raft_lite::Tenant;

use super::{Candidate, KeptCall};
use crate::machine::{
    OverlayStorage, Shard, ShardPlugin,
    executors::ExecutorPool,
    priorities::{Priorities, Work},
};

pub(super) struct Sample {
    /// Its entry in a list of calls, still without a record.
    pub(super) listed: KeptCall,
    pub(super) shard: Arc<Shard>,
    pub(super) invocation: Invocation,
    pub(super) fork: Fork,
    /// None for a query, which may have read an earlier state than its fork has.
    pub(super) witness: Option<Witness>,
    pub(super) fault: Option<PluginFailure>,
    /// Set if it belongs to a trial.
    pub(super) candidate: Option<(PluginModule, Candidate)>,
    pub(super) taken: Instant,
}

/// Hashes of a command's outcome.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Witness {
    /// Of its result and its events.
    digest: u64,
    /// Of its writes, which include its messages and its wake time. None if it has failed.
    writes: Option<u64>,
}

impl Witness {
    /// The witness of the last command on a storage.
    pub(super) fn of(digest: u64, has_succeeded: bool, storage: &dyn PluginStorage) -> Self {
        let storage: &dyn Any = storage;
        let overlay = storage.downcast_ref::<OverlayStorage>().filter(|_| has_succeeded);
        Witness { digest, writes: overlay.and_then(|it| it.0.write_hashes().last().copied()) }
    }
}

/// One version's run of a call.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) module: &'a PluginModule,
    pub(super) limits: Limits,
    pub(super) invocation: &'a Invocation,
    pub(super) fork: &'a Fork,
}

impl Attempt<'_> {
    /// A new overlay with the state before the call.
    pub(super) fn storage(&self) -> Box<OverlayStorage> {
        Box::new(OverlayStorage(self.fork.overlay()))
    }

    /// Runs the call without any effect.
    pub(super) fn run(
        &self,
        executors: &ExecutorPool,
        priorities: &Priorities,
    ) -> Result<Rerun, HostError> {
        executors.run_for(self.tenant(), |executor| self.run_on(executor, priorities))
    }

    /// The same on this executor. The call has the priority that its original would have now.
    pub(super) fn run_on(
        &self,
        executor: &mut Executor,
        priorities: &Priorities,
    ) -> Result<Rerun, HostError> {
        let work = match self.invocation.kind {
            InvocationKind::Command | InvocationKind::Migration => Work::Commands(self.tenant()),
            InvocationKind::Query | InvocationKind::Turn => Work::Reads(self.tenant()),
        };
        priorities.rerun(work, || {
            without_log(|| {
                executor.rerun(self.module, &self.limits, self.invocation, self.storage())
            })
        })
    }

    fn tenant(&self) -> Tenant {
        Tenant(self.invocation.call.environment.keyspace)
    }
}

impl Sample {
    pub(super) fn keyspace(&self) -> u64 {
        self.invocation.call.environment.keyspace
    }

    pub(super) fn slot(&self) -> Slot {
        Slot(self.invocation.call.slot)
    }

    /// The memory of its call and its rows.
    pub(super) fn bytes(&self) -> usize {
        self.invocation.bytes() + self.fork.bytes()
    }

    /// The call as the shard ran it.
    pub(super) fn original(&self) -> Attempt<'_> {
        let ShardPlugin { module, limits, .. } =
            self.shard.plugin.as_ref().expect("the shard has run the call");
        Attempt { module, limits: *limits, invocation: &self.invocation, fork: &self.fork }
    }

    /// Whether a rerun of the original has the real outcome, as far as that is known.
    pub(super) fn is_repeated_by(&self, rerun: &Rerun) -> bool {
        // The rerun's overlay has sealed nothing else, so it has a hash only after a success.
        self.witness.is_none_or(|real| real == Witness::of(rerun.digest, true, &*rerun.storage))
    }
}
