//! Runs a file's commands, and between them the wakes that a leader would propose.

use std::{collections::BTreeMap, mem, time::Duration};

use bytes::Bytes;
use raft_kv_sandbox::{
    Backtrace, Call, Executor, HostError, Limits, MemoryStorage, PluginEngine, PluginModule, Reuse,
    Tracer,
};
use raft_kv_sdk::record::Outcome;

use super::commands::{Command, Script};
use super::outcome::of_batch;
use super::wakes::Wakes;

/// A plugin may ask for wakes for ever, while no time passes. Each timer takes one.
const MAX_WAKES_IN_A_ROW: usize = 320_000;

/// Why a file was not run to its end.
#[derive(Debug, thiserror::Error)]
pub enum PlaybackError {
    /// This machine cannot run the plugin.
    #[error(transparent)]
    Host(#[from] HostError),
    /// The wakes had not ended by this time after the beginning.
    #[error(
        "stopped at {0:?} after {MAX_WAKES_IN_A_ROW} wakes in a row: a wake with nothing left to do \
         must not ask for another at once; if the wakes are periodic, shorten @wait or @step"
    )]
    TooManyWakes(Duration),
}

/// A file that is being run.
pub struct Playback<'a> {
    module: &'a PluginModule,
    executor: Executor,
    storage: MemoryStorage,
    script: &'a Script,
    left: &'a [Command],
    /// The number, time and configuration of the last call.
    number: u64,
    time_ms: u64,
    config: Bytes,
    wakes_in_a_row: usize,
    /// Of the commands' slots.
    wakes: BTreeMap<u32, Wakes>,
}

impl<'a> Playback<'a> {
    /// Starts before the first command.
    ///
    /// # Errors
    /// If this machine cannot run the plugin.
    pub fn new(
        engine: &PluginEngine,
        module: &'a PluginModule,
        script: &'a Script,
        reuse: Reuse,
    ) -> Result<Self, HostError> {
        let slots = script.commands.iter().map(|command| command.slot);
        Ok(Playback {
            module,
            executor: Executor::new(engine, reuse)?,
            storage: script.start.storage.clone(),
            script,
            left: &script.commands,
            number: 0,
            time_ms: script.start.time_ms,
            config: script.commands.first().map(|first| first.config.clone()).unwrap_or_default(),
            wakes_in_a_row: 0,
            wakes: slots.map(|slot| (slot, Wakes::of(slot))).collect(),
        })
    }

    /// Runs the next command or wake; none at the end of the file.
    ///
    /// # Errors
    /// If this machine cannot run the plugin, or its wakes do not end.
    pub fn step(&mut self) -> Result<Option<(Command, Outcome)>, PlaybackError> {
        let next = self.due_wake().or_else(|| self.left.split_off_first().cloned());
        let Some(command) = next else { return Ok(None) };
        self.wakes_in_a_row = if command.is_wake { self.wakes_in_a_row + 1 } else { 0 };
        if self.wakes_in_a_row > MAX_WAKES_IN_A_ROW {
            return Err(PlaybackError::TooManyWakes(self.script.elapsed(&command)));
        }
        self.number += 1;
        (self.time_ms, self.config) = (command.time_ms, command.config.clone());
        let start = &self.script.start;
        let (plugin, calls) = ((self.module, &start.limits), [start.call(&command, self.number)]);
        let mut outcomes = apply(&mut self.executor, plugin, &calls, &mut self.storage)?;
        let outcome = outcomes.pop().expect("the first command of a batch always runs");
        if command.is_wake
            && let Some(wakes) = self.wakes.get_mut(&command.slot)
        {
            wakes.ran(self.time_ms, outcome.has_failed());
        }
        Ok(Some((command, outcome)))
    }

    /// The stack at the failure of the command that [`step`](Self::step) has just given. A failed command has
    /// changed nothing, so it can run again.
    ///
    /// # Errors
    /// If this machine cannot run the plugin.
    pub fn backtrace(
        &mut self,
        tracer: &mut Tracer,
        failed: &Command,
    ) -> Result<Backtrace, HostError> {
        let start = &self.script.start;
        let (calls, storage) = ([start.call(failed, self.number)], &mut self.storage);
        tracer.backtrace(self.module, |executor, module| {
            apply(executor, (module, &start.limits), &calls, storage)
        })
    }

    /// The time from the end of the file to the next wake.
    pub fn pending_wake(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.next_wake()?.0.saturating_sub(self.script.end_ms)))
    }

    /// The earliest wake of any slot, and its time.
    fn next_wake(&self) -> Option<(u64, &Wakes)> {
        let all = self.wakes.values();
        all.filter_map(|wakes| Some((wakes.next_ms(&self.storage, self.time_ms)?, wakes)))
            .min_by_key(|(time_ms, _)| *time_ms)
    }

    /// The wake that comes before the next command, or before the end.
    fn due_wake(&self) -> Option<Command> {
        let until_ms = self.left.first().map_or(self.script.end_ms, |next| next.time_ms);
        let (time_ms, wakes) = self.next_wake().filter(|(time_ms, _)| *time_ms <= until_ms)?;
        Some(wakes.command(time_ms, self.config.clone()))
    }
}

/// Runs calls as one batch, which ends early if it reaches its limits.
pub(super) fn apply(
    executor: &mut Executor,
    (module, limits): (&PluginModule, &Limits),
    calls: &[Call],
    storage: &mut MemoryStorage,
) -> Result<Vec<Outcome>, HostError> {
    let lent = Box::new(mem::take(storage));
    let batch = executor.apply(module, limits, calls.to_vec(), lent)?;
    Ok(of_batch(calls, batch, storage))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        commands::START_MS,
        start::Start,
        testing::{each, engine},
    };

    /// The times and payload lengths of the wakes in 90 s after a command that asks for one.
    fn wakes(on_wake: &str) -> Result<Vec<(u64, usize)>, PlaybackError> {
        let module =
            each(&format!("(if (call $is_wake) (then {on_wake})) (call $wake_at (i64.const 0))"));
        let commands = vec![Command::new("a".into())];
        let script = Script { commands, end_ms: START_MS + 90_000, start: Start::default() };
        let mut playback = Playback::new(engine(), &module, &script, Reuse::Keep)?;
        let mut wakes = Vec::new();
        while let Some((ran, _)) = playback.step()? {
            wakes.extend(ran.is_wake.then_some((ran.time_ms - START_MS, ran.payload.len())));
        }
        Ok(wakes)
    }

    #[test]
    fn a_failed_wake_is_retried_ever_later_and_is_told_of_the_failure() {
        let retries = [100, 300, 700, 1_500, 3_100, 6_300, 12_700, 25_500, 51_100, 81_100];
        assert_eq!(wakes("unreachable").unwrap()[1..], retries.map(|time_ms| (time_ms, 1)));
        let recovers = "(if (local.get $n) (then return)) unreachable";
        assert_eq!(wakes(recovers).unwrap(), [(0, 0), (100, 1)]);
    }

    #[test]
    fn each_key_of_a_real_keyspace_runs_and_wakes_in_its_own_slot_at_that_time() {
        const TIME_MS: u64 = 1_900_000_000_000;
        let module = each("(if (i32.eqz (call $is_wake)) (then (call $wake_at (i64.const 0))))");
        let start = Start { slots: Some(256), time_ms: TIME_MS, ..Start::default() };
        let [a, b] = [b"a", b"b"].map(|key| start.slot_of(key));
        assert_ne!(a, b);
        let commands =
            ["a", "b"].map(|key| Command { key: key.into(), ..Command::new("x".into()) });
        let mut script =
            Script { commands: commands.to_vec(), end_ms: START_MS, start: Start::default() };
        script.begin_at(start, &Bytes::new());
        let mut playback = Playback::new(engine(), &module, &script, Reuse::Keep).unwrap();
        let mut ran = Vec::new();
        while let Some((command, _)) = playback.step().unwrap() {
            assert_eq!(command.time_ms, TIME_MS);
            ran.push((command.slot, command.is_wake));
        }
        assert_eq!(ran, [(a, false), (a, true), (b, false), (b, true)]);
    }

    #[test]
    fn wakes_that_never_end_are_stopped() {
        let error = wakes("").unwrap_err().to_string();
        assert!(error.contains("after 320000 wakes in a row"), "{error}");
    }
}
