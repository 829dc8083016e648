//! Runs a file's commands on empty storage, and between them the wakes that a leader would propose.

use std::{mem, time::Duration};

use bytes::Bytes;
use raft_kv_sandbox::{
    Call, Executor, HostError, Limits, MemoryStorage, PluginEngine, PluginModule, Reuse,
};

use super::commands::{Command, START_MS, Script};
use super::outcome::Outcome;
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
    left: &'a [Command],
    end_ms: u64,
    /// The index, time and configuration of the last call.
    index: u64,
    time_ms: u64,
    config: Bytes,
    wakes_in_a_row: usize,
    wakes: Wakes,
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
        Ok(Playback {
            module,
            executor: Executor::new(engine, reuse)?,
            storage: MemoryStorage::default(),
            left: &script.commands,
            end_ms: script.end_ms,
            index: 0,
            time_ms: START_MS,
            config: Bytes::new(),
            wakes_in_a_row: 0,
            wakes: Wakes::default(),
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
            return Err(PlaybackError::TooManyWakes(command.elapsed()));
        }
        self.index += 1;
        (self.time_ms, self.config) = (command.time_ms, command.config.clone());
        let calls = [command.call(self.index)];
        let mut outcomes = apply(&mut self.executor, self.module, &calls, &mut self.storage)?;
        let outcome = outcomes.pop().expect("the first command of a batch always runs");
        if command.is_wake {
            self.wakes.ran(self.time_ms, outcome.has_failed());
        }
        Ok(Some((command, outcome)))
    }

    /// The time from the end of the file to the next wake.
    pub fn pending_wake(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.wake_ms()?.saturating_sub(self.end_ms)))
    }

    fn wake_ms(&self) -> Option<u64> {
        self.wakes.next_ms(&self.storage, self.time_ms)
    }

    /// The wake that comes before the next command, or before the end.
    fn due_wake(&self) -> Option<Command> {
        let until_ms = self.left.first().map_or(self.end_ms, |next| next.time_ms);
        let time_ms = self.wake_ms().filter(|time_ms| *time_ms <= until_ms)?;
        Some(self.wakes.command(time_ms, self.config.clone()))
    }
}

/// Runs calls as one batch, which ends early if it reaches its limits.
pub(super) fn apply(
    executor: &mut Executor,
    module: &PluginModule,
    calls: &[Call],
    storage: &mut MemoryStorage,
) -> Result<Vec<Outcome>, HostError> {
    let lent = Box::new(mem::take(storage));
    let batch = executor.apply(module, &Limits::default(), calls.to_vec(), lent)?;
    Ok(Outcome::of_batch(calls, batch, storage))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{each, engine};

    /// The times and payload lengths of the wakes in 90 s after a command that asks for one.
    fn wakes(on_wake: &str) -> Result<Vec<(u64, usize)>, PlaybackError> {
        let module =
            each(&format!("(if (call $is_wake) (then {on_wake})) (call $wake_at (i64.const 0))"));
        let script = Script { commands: vec![Command::new("a".into())], end_ms: START_MS + 90_000 };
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
    fn wakes_that_never_end_are_stopped() {
        let error = wakes("").unwrap_err().to_string();
        assert!(error.contains("after 320000 wakes in a row"), "{error}");
    }
}
