//! The runner: takes the turns that workflow runs ask for, on one state of a shard that this node leads.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use bytes::Bytes;
use prometheus::IntCounter;
use raft_kv_sandbox::{Residents, Taken, Turn};
use raft_kv_storage::{Overlay, Slot};
use raft_kv_topology::mail::Letter;

use super::{
    Machine, OverlayStorage, Query, QueryError, ShardPlugin, ShardReader, priorities::Work,
    query::call_of, reruns::ShardTap,
};

/// After this time a turn lets other keyspaces have its executor.
const SLICE: Duration = Duration::from_millis(10);
/// The first byte of the SDK's row for a request that a cancellation has stopped. Its token follows.
const RECALLED: u8 = 14;

static REPLAYS: LazyLock<IntCounter> = LazyLock::new(|| {
    let help =
        "Turns of workflow runs that began on a clean instance, and so replayed their journal";
    prometheus::register_int_counter!("raftkv_workflow_replays_total", help).expect("it is new")
});
static TURNS: LazyLock<IntCounter> = LazyLock::new(|| {
    let help = "Turns of workflow runs on the shards that this node leads";
    prometheus::register_int_counter!("raftkv_workflow_turns_total", help).expect("it is new")
});

pub(super) fn register() {
    LazyLock::force(&REPLAYS);
    LazyLock::force(&TURNS);
}

impl Machine {
    /// The instances of workflow runs.
    #[doc(hidden)]
    pub fn residents(&self) -> &Residents {
        &self.residents
    }
}

impl ShardReader {
    /// The hash of the module of this state.
    #[doc(hidden)]
    pub fn module(&self) -> Bytes {
        Bytes::copy_from_slice(&self.shard.record.plugin)
    }

    /// Takes the turn that a letter asks for, unless `is_wanted` turns false meanwhile.
    #[doc(hidden)]
    pub fn take_turn(
        &self,
        (slot, letter): (Slot, &Letter),
        nonce: u64,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Option<Taken>, QueryError> {
        let gone = QueryError::NoShard(self.shard.record.group);
        let plugin = self.shard.plugin.as_ref().filter(|_| self.owns(slot));
        let ShardPlugin { module, limits, meter, .. } = plugin.ok_or(gone)?;
        let (key, caller) = (Some(Bytes::new()), Some(Bytes::new()));
        let query = Query { slot, request: letter.payload.clone(), key, caller };
        // After a restore, an instance may be ahead of its run's journal.
        let generation = self.shard.record.lineage.generation.0.to_be_bytes();
        let run = [&generation[..], &slot.0.to_be_bytes()[..], &query.request[..]].concat();
        let residents = &self.machine.residents;
        let storage = Box::new(OverlayStorage(Overlay::new(self.view.clone())));
        let mut turn = Turn::new(
            (module, *limits),
            call_of(&self.shard, &self.applied, query),
            nonce,
            storage,
        )
        .named(&letter.from, &letter.key, letter.token.clone())
        .on(residents.take(&run, module, *limits));
        let mut taken = None;
        while taken.is_none() && is_wanted() {
            taken = self.machine.long_readers.run_for(self.tenant(), |executor| {
                let started = Instant::now();
                // The slice begins when its thread does, which may have to wait for a core.
                let job = || turn.advance(executor, Some(Instant::now() + SLICE));
                let taken = self.machine.priorities.run(Work::Reads(self.tenant()), 1, job);
                meter.count_queries(0, started.elapsed());
                taken
            })?;
        }
        // A replica that loses slots deletes their files from under its snapshots.
        self.check_present()?;
        if taken.is_some() {
            turn.show_to(&mut ShardTap::new(&self.machine, &self.shard));
        }
        let (_, resident, is_replay) = turn.finish();
        resident
            .filter(|_| taken.is_some())
            .into_iter()
            .for_each(|it| residents.keep(run.clone(), it));
        TURNS.inc();
        REPLAYS.inc_by(is_replay.into());
        Ok(taken)
    }

    /// Whether the run that has sent a request wants no further attempt.
    #[doc(hidden)]
    pub fn is_recalled(&self, slot: Slot, letter: &Letter) -> Result<bool, QueryError> {
        if !letter.is_step {
            return Ok(false);
        }
        let mut overlay = Overlay::new(self.view.clone());
        overlay.begin(slot);
        Ok(overlay.get(&[&[RECALLED], &*letter.token].concat(), |row| row.is_some())?)
    }
}
