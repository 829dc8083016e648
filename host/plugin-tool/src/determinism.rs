//! Looks for plugins whose results depend on more than command, stored data and context.
//!
//! The same commands run repeatedly with different batching: first each on a fresh instance; then
//! on kept instances, as on nodes, one by one, all at once, in random batches, and on an instance
//! that has already run them all. A command's result, writes, events, messages and wake time must be
//! the same each time. The first run schedules the wakes, as a leader does, and the others replay its log,
//! as replicas do.

use std::{fmt, iter, time::Duration};

use bytes::Bytes;
use raft_kv_sandbox::{Call, Executor, HostError, Limits, PluginEngine, PluginModule, Reuse};
use raft_kv_sdk::record::Outcome;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::commands::{Command, Script};
use super::outcome::shown_against;
use super::playback::{Playback, PlaybackError, apply};
use super::start::Start;

/// The number of runs with random batching.
const RANDOM_CUTS: u64 = 20;
/// The largest random batch.
const LONGEST_BATCH: usize = 64;

/// The result of a determinism test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// How many commands there were.
    pub commands: usize,
    /// How many of them failed, in whatever way.
    pub failed: usize,
    /// How many wakes ran between them.
    pub wakes: usize,
    /// How many of those failed.
    pub failed_wakes: usize,
    /// How many ways they were run in.
    pub runs: usize,
    /// The first command that came out differently.
    pub difference: Option<Difference>,
}

/// A command that came out differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The number of the file's commands before it.
    pub command: usize,
    /// If it is a wake, its time since the beginning.
    pub wake: Option<Duration>,
    /// How it was run the second time.
    pub run: String,
    /// Its outcome on a fresh instance.
    pub alone: String,
    /// Its outcome in the differing run.
    pub then: String,
}

/// The exports among `apply` and `query` that return without pulling a command: all their calls fail.
///
/// # Errors
/// If this machine cannot run the plugin.
pub fn idle_exports(
    engine: &PluginEngine,
    module: &PluginModule,
) -> Result<Vec<&'static str>, HostError> {
    let call = Command::new(Bytes::new()).call(1);
    Executor::new(engine, Reuse::Never)?.idle_exports(module, &Limits::default(), &call)
}

/// Runs the commands in many ways and compares.
///
/// # Errors
/// If this machine cannot run the plugin, or its wakes do not end.
pub fn test(
    engine: &PluginEngine,
    module: &PluginModule,
    script: &Script,
    seed: u64,
) -> Result<Report, PlaybackError> {
    let mut playback = Playback::new(engine, module, script, Reuse::Never)?;
    let alone: Vec<_> = iter::from_fn(|| playback.step().transpose()).collect::<Result<_, _>>()?;
    drop(playback);
    let start = &script.start;
    let calls = (1..).zip(&alone).map(|(number, (command, _))| start.call(command, number));
    let tester = Tester { engine, module, start, calls: calls.collect() };
    let failed = alone.iter().filter(|(_, outcome)| outcome.has_failed());
    let mut report = Report {
        commands: script.commands.len(),
        failed: failed.clone().filter(|(command, _)| !command.is_wake).count(),
        wakes: alone.len() - script.commands.len(),
        failed_wakes: failed.filter(|(command, _)| command.is_wake).count(),
        runs: 1,
        difference: None,
    };
    let mut compare = |name: &str, again: Vec<Outcome>| {
        report.runs += 1;
        report.difference = difference(script, name, &alone, &again);
        report.difference.is_some()
    };
    if compare("one by one on an instance that is kept", tester.kept(&mut |_| 1)?) {
        return Ok(report);
    }
    if compare("all in one batch", tester.kept(&mut |left| left)?) {
        return Ok(report);
    }
    for round in 0..RANDOM_CUTS {
        let mut rng = StdRng::seed_from_u64(seed.wrapping_add(round));
        let mut cut = |left: usize| rng.random_range(1..=left.min(LONGEST_BATCH));
        let name = format!("in batches cut at random (seed {})", seed.wrapping_add(round));
        if compare(&name, tester.kept(&mut cut)?) {
            return Ok(report);
        }
    }
    let mut used = tester.executor(Reuse::Keep)?;
    tester.run(&mut used, &mut |left| left)?;
    compare(
        "on an instance that had run them all before",
        tester.run(&mut used, &mut |left| left)?,
    );
    Ok(report)
}

struct Tester<'a> {
    engine: &'a PluginEngine,
    module: &'a PluginModule,
    start: &'a Start,
    calls: Vec<Call>,
}

impl Tester<'_> {
    fn executor(&self, reuse: Reuse) -> Result<Executor, HostError> {
        Executor::new(self.engine, reuse)
    }

    fn kept(&self, cut: &mut dyn FnMut(usize) -> usize) -> Result<Vec<Outcome>, HostError> {
        self.run(&mut self.executor(Reuse::Keep)?, cut)
    }

    /// Runs all commands from the start. `cut` maps the number left to the next batch's size.
    fn run(
        &self,
        executor: &mut Executor,
        cut: &mut dyn FnMut(usize) -> usize,
    ) -> Result<Vec<Outcome>, HostError> {
        let (mut storage, plugin) = (self.start.storage.clone(), (self.module, &self.start.limits));
        let mut outcomes = Vec::with_capacity(self.calls.len());
        while outcomes.len() < self.calls.len() {
            let left = &self.calls[outcomes.len()..];
            outcomes.extend(apply(executor, plugin, &left[..cut(left.len())], &mut storage)?);
        }
        Ok(outcomes)
    }
}

fn difference(
    script: &Script,
    run: &str,
    first: &[(Command, Outcome)],
    again: &[Outcome],
) -> Option<Difference> {
    let place = first.iter().zip(again).position(|((_, alone), then)| alone != then)?;
    let ((ran, alone), then) = (&first[place], &again[place]);
    Some(Difference {
        command: first[..place].iter().filter(|(earlier, _)| !earlier.is_wake).count(),
        wake: ran.is_wake.then(|| script.elapsed(ran)),
        run: run.to_owned(),
        alone: shown_against(alone, then, ran.time_ms),
        then: shown_against(then, alone, ran.time_ms),
    })
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.wake {
            Some(time) => write!(f, "the wake at {time:?}")?,
            None => write!(f, "command {}", self.command + 1)?,
        }
        write!(
            f,
            " comes out differently {}:\n  on an instance of its own it {}\n  then it {}\n\
             Does the plugin keep anything in a static, or depend on how commands are batched?",
            self.run, self.alone, self.then
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{each, engine};

    fn test_body(body: &str) -> Report {
        let commands = [&b"a"[..], b"b", b"a"].map(Bytes::from_static).map(Command::new);
        let (end_ms, start) = (commands[2].time_ms, Start::default());
        let script = Script { commands: commands.to_vec(), end_ms, start };
        test(engine(), &each(body), &script, 1).unwrap()
    }

    const ECHO: &str = "(call $respond (i32.const 4096) (local.get $n))";

    #[test]
    fn a_plugin_that_keeps_its_word_comes_out_the_same_in_all_runs() {
        let report = test_body(&format!(
            "(call $put (i32.const 4096) (local.get $n) (i32.const 4096) (local.get $n)) {ECHO}"
        ));
        assert_eq!((report.commands, report.failed, report.difference), (3, 0, None));
        assert!(report.runs > 20);
    }

    /// Increments a counter in linear memory.
    const REMEMBER: &str =
        "(i32.store8 (i32.const 0) (i32.add (i32.load8_u (i32.const 0)) (i32.const 1)))";

    #[test]
    fn an_answer_from_memory_is_found() {
        let report = test_body(&format!("{REMEMBER} (call $respond (i32.const 0) (i32.const 1))"));
        let difference = report.difference.unwrap();
        assert_eq!(difference.command, 1);
        assert!(difference.to_string().contains("answers \"\\x02\""), "{difference}");
    }

    #[test]
    fn a_write_from_memory_is_found_although_the_answers_agree() {
        let report = test_body(&format!(
            "{REMEMBER} (call $put (i32.const 4096) (i32.const 1) (i32.const 0) (i32.const 1)) {ECHO}"
        ));
        let difference = report.difference.unwrap();
        assert!(difference.then.starts_with("writes \"b\" = "), "{difference}");
    }

    #[test]
    fn an_event_or_a_wake_time_from_memory_is_found() {
        let emit = "(call $emit (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 1))";
        let arm = "(call $wake_at (i64.load8_u (i32.const 0)))";
        for (on_wake, on_command, subject, words) in [
            ("", emit, "command 2 ", r#"then it emits "": "\x02""#),
            ("", arm, "command 2 ", "then it asks for a wake at once (time 3 has passed)"),
            (emit, arm, "the wake at ", r#"then it emits "": "\x02""#),
        ] {
            let body =
                format!("{REMEMBER} (if (call $is_wake) (then {on_wake}) (else {on_command}))");
            let told = test_body(&body).difference.unwrap().to_string();
            assert!(told.starts_with(subject) && told.contains(words), "{told}");
        }
    }

    #[test]
    fn a_failure_that_hangs_on_memory_is_no_difference() {
        // It is run again alone, and then it succeeds.
        let report = test_body(&format!(
            "(if (i32.load8_u (i32.const 0)) (then unreachable)) {REMEMBER} {ECHO}"
        ));
        assert_eq!((report.failed, report.difference), (0, None));
    }
}
