//! Migrates one forked slot for a shadow trial, as an activation would, and then finishes its gradual step.

use std::{any::Any, mem, ops::ControlFlow};

use bytes::Bytes;
use raft_kv_sandbox::{Call, FailureKind, PluginFailure, PluginModule, without_log};
use raft_kv_storage::{ApplyState, Fork, Overlay, ShardDescriptor, Slot, StorageError};
use raft_lite::Tenant;

use super::{
    AnyError, ExecutorPool, MAX_FUEL, OverlayStorage, Switch, limits_of,
    page::LATER_MS,
    plan::{Plan, layout},
    sdk_rows::{MARKER_KEY, Marker},
};

/// The fuel and the memory for the migration of one sample. A trial repeats it for each.
const MAX_SAMPLE_FUEL: u64 = MAX_FUEL / 4;
const MAX_SAMPLE_BYTES: usize = 32 << 20;

/// A switch between two versions, each with the shard as that version runs it.
pub(in crate::machine) struct ForkSwitch<'a> {
    pub(in crate::machine) from: (&'a PluginModule, &'a ShardDescriptor),
    pub(in crate::machine) to: (&'a PluginModule, &'a ShardDescriptor),
}

/// A slot after a [`ForkSwitch`].
pub(in crate::machine) enum Migrated {
    /// Both versions store the same rows.
    Unchanged,
    /// The slot in the next version's layout.
    Changed(Fork),
    TooLong,
    Failed(PluginFailure),
}

impl Migrated {
    fn of_failure(failure: PluginFailure) -> Self {
        match failure.kind {
            FailureKind::OutOfFuel => Migrated::TooLong,
            _ => Migrated::Failed(failure),
        }
    }
}

impl ForkSwitch<'_> {
    /// Migrates the slot of `next` at its time and index, as if the activation had come just before it.
    pub(in crate::machine) fn run(
        &self,
        executors: &ExecutorPool,
        fork: &Fork,
        next: &Call,
    ) -> Result<Migrated, AnyError> {
        let ((from, before), (to, record)) = (self.from, self.to);
        let Some(migration) = Plan::of(from, to).migration else { return Ok(Migrated::Unchanged) };
        let (slot, mut overlay) = (Slot(next.slot), fork.overlay());
        if has_rows(&mut overlay, slot)? {
            let state = ApplyState { time_ms: next.time_ms, ..ApplyState::INITIAL };
            let switch = Switch { record, before, from, to, state, entropy: None, force: false };
            let call =
                Call { index: next.index, ..switch.call(slot, 0, migration.request.clone()) };
            let job = (call.clone(), MAX_SAMPLE_FUEL);
            let ran = without_log(|| {
                switch.migrate_slot(executors, &migration, job, fork.view(), &mut overlay)
            })?;
            let fuel = match ran {
                Ok(fuel) => fuel,
                Err(failure) => return Ok(Migrated::of_failure(failure)),
            };
            if let Some(end) = self.finish(executors, (call, fuel), fork, &mut overlay)? {
                return Ok(end);
            }
        }
        let before = fork.overlay();
        if layout(from) == layout(to) && overlay.writes(slot).eq(before.writes(slot)) {
            return Ok(Migrated::Unchanged);
        }
        Ok(overlay.fork(slot, MAX_SAMPLE_BYTES).map_or(Migrated::TooLong, Migrated::Changed))
    }

    /// Wakes the slot until its gradual step has ended. Otherwise a sampled wake would convert rows instead of
    /// running its timer. Gives the result if the step does not end.
    fn finish(
        &self,
        executors: &ExecutorPool,
        (call, mut fuel): (Call, u64),
        fork: &Fork,
        overlay: &mut Overlay,
    ) -> Result<Option<Migrated>, AnyError> {
        let ((module, record), slot) = (self.to, Slot(call.slot));
        let (limits, time_ms) =
            (limits_of(record.allowance), call.time_ms.saturating_add(LATER_MS));
        let wake = Call { is_wake: true, payload: Bytes::new(), time_ms, ..call };
        loop {
            overlay.begin(slot);
            let marker = overlay.get(MARKER_KEY, |value| value.map(<[u8]>::to_vec))?;
            let is_advancing = |value: &Vec<u8>| Marker::of(value) == Some(Marker::Advancing);
            let Some(mut marker) = marker.filter(is_advancing) else { return Ok(None) };
            if fuel > MAX_SAMPLE_FUEL || overlay.written(slot).1 > MAX_SAMPLE_BYTES as u64 {
                return Ok(Some(Migrated::TooLong));
            }
            Marker::take_turn(&mut marker);
            overlay.put(MARKER_KEY, &marker);
            overlay.seal();
            let taken = mem::replace(overlay, Overlay::new(fork.view().clone()));
            let storage = Box::new(OverlayStorage(taken));
            let mut outcome = executors.run_for(Tenant(record.keyspace.id.0), |executor| {
                without_log(|| executor.apply(module, &limits, vec![wake.clone()], storage))
            })?;
            if let Some(Err(failure)) = outcome.results.pop() {
                return Ok(Some(Migrated::Failed(failure)));
            }
            fuel += outcome.fuel;
            let storage: Box<dyn Any> = outcome.storage;
            *overlay = storage.downcast::<OverlayStorage>().expect("the executor gives it back").0;
        }
    }
}

fn has_rows(overlay: &mut Overlay, slot: Slot) -> Result<bool, StorageError> {
    let mut is_found = false;
    overlay.begin(slot);
    overlay.scan_open(0, b"", None, false)?;
    overlay.scan_next(0, &mut |_, _| {
        is_found = true;
        ControlFlow::Break(())
    })?;
    overlay.scan_close(0);
    Ok(is_found)
}
