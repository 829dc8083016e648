//! `test`: runs a file of commands once and checks each outcome, runs it many times and compares, or
//! runs a project's tests.

use std::{env, io, path::Path};

use raft_kv::logging::EscapedFields;
use raft_kv_plugin_tool::{
    assertions::Assertions,
    commands::{Command, Script},
    determinism,
    outcome::shown_in_full,
    playback::{Playback, PlaybackError},
    toolchain,
};
use raft_kv_sandbox::{ModuleInfo, PluginEngine, PluginModule, Reuse, Tracer};
use raft_kv_sdk::{
    __private::timers,
    record::{Ending, shown},
};
use raft_kv_text::to_stderr;

use super::{
    Configuration, Failure, FuelLimit,
    backup::{Backup, Subject},
    counted, engine, load, say,
};

impl From<PlaybackError> for Failure {
    fn from(error: PlaybackError) -> Self {
        match error {
            PlaybackError::Host(error) => error.into(),
            PlaybackError::TooManyWakes(_) => Failure::Plugin(error.to_string()),
        }
    }
}

/// Runs the tests of the project in the current folder.
pub(super) fn test_project(config: &Configuration) -> Result<(), Failure> {
    let folder = Path::new(".");
    if config.is_given() || !toolchain::is_typescript(folder) {
        let advice = "name a module, as in `test target/NAME.wasm`; `test` alone runs the tests of \
                      a TypeScript project in this folder";
        return Err(Failure::Usage(advice.to_owned()));
    }
    let tool = env::current_exe()
        .map_err(|error| Failure::Here(format!("cannot find this program: {error}")))?;
    Ok(toolchain::test_typescript(folder, &tool)?)
}

/// With a seed it tests determinism.
pub(super) fn test(
    path: &Path,
    commands: &Path,
    config: &Configuration,
    seed: Option<u64>,
) -> Result<(), Failure> {
    test_from(path, commands, (config, &Backup::default(), &FuelLimit::default()), seed)
}

/// The same on the rows of a backup, if one is named.
pub(super) fn test_from(
    path: &Path,
    commands: &Path,
    (config, backup, fuel): (&Configuration, &Backup, &FuelLimit),
    seed: Option<u64>,
) -> Result<(), Failure> {
    let engine = engine()?;
    let (bytes, module) = load(path, &engine)?;
    let (mut script, assertions) = config.commands(commands)?;
    match backup.is_given() {
        true => {
            let subject = Subject { engine: &engine, module: &module, bytes: &bytes };
            backup.begin(subject, config, &mut [&mut script])?;
        }
        false => super::config::validate(&engine, &module, &script)?,
    }
    fuel.set_in(&mut script);
    let play = |is_shown| play(&engine, &module, (&script, &assertions), commands, is_shown);
    let Some(seed) = seed else {
        show_plugin_log();
        return play(true);
    };
    let report = determinism::test(&engine, &module, &script, seed)?;
    if let Some(difference) = report.difference {
        return Err(Failure::Plugin(difference.to_string()));
    }
    let wakes = match report.wakes {
        0 => String::new(),
        wakes => {
            format!(" and {} ({} failing)", counted(wakes, "wake", "wakes"), report.failed_wakes)
        }
    };
    say(&format!(
        "{} ({} failing){wakes} gave the same results in {} runs",
        counted(report.commands, "command", "commands"),
        report.failed,
        report.runs
    ))?;
    match report.failed == report.commands {
        false if assertions.count() > 0 => play(false),
        false => Ok(()),
        true => Err(Failure::Plugin(format!(
            "all commands of {} fail: that shows little; give commands that succeed",
            commands.display()
        ))),
    }
}

/// Runs the commands once, and checks the assertions.
fn play(
    engine: &PluginEngine,
    module: &PluginModule,
    (script, assertions): (&Script, &Assertions),
    file: &Path,
    is_shown: bool,
) -> Result<(), Failure> {
    let mut playback = Playback::new(engine, module, script, Reuse::Keep)?;
    let (file, mut ran, mut failed, mut wrong) = (file.display(), 0, 0, 0);
    let mut tracer = None;
    while let Some((command, outcome)) = playback.step()? {
        if is_shown {
            let text = shown_in_full(&outcome, command.time_ms);
            let text = if command.is_wake { wake_in_words(text) } else { text };
            say(&format!("{}  {text}", label(&command, script, module.info())))?;
        }
        if is_shown && matches!(outcome.ending, Ending::Fault { .. }) {
            let is_first = tracer.is_none();
            let tracer = match &mut tracer {
                Some(tracer) => tracer,
                none => none.insert(Tracer::new(engine)?),
            };
            let backtrace = playback.backtrace(tracer, &command)?;
            // The advice for a module without names is given once.
            if is_first || backtrace.advice().is_none() {
                backtrace.lines().iter().for_each(|line| to_stderr(&format_args!("    {line}")));
            }
        }
        if command.is_wake {
            continue;
        }
        if let Some(mismatch) = assertions.mismatch(ran, &outcome) {
            to_stderr(&format_args!("{file}, {mismatch}"));
            wrong += 1;
        }
        ran += 1;
        failed += usize::from(outcome.has_failed());
    }
    if let Some(delay) = playback.pending_wake().filter(|_| is_shown) {
        say(&format!("the next wake is due in {delay:?}: add a line with @wait to run it"))?;
    }
    match assertions.count() {
        0 if failed == ran => {
            to_stderr(&format_args!(
                "warning: all commands of {file} failed, and nothing was checked: write @answers or \
                 @fails below them"
            ));
            Ok(())
        }
        0 => Ok(()),
        count if wrong == 0 => {
            say(&format!("{} passed", counted(count, "assertion", "assertions")))
        }
        _ => Err(Failure::Plugin(format!(
            "{file}: {}",
            counted(wrong, "unexpected result", "unexpected results")
        ))),
    }
}

/// The first result that the file does not expect.
pub(super) fn first_mismatch(
    engine: &PluginEngine,
    module: &PluginModule,
    (script, assertions): (&Script, &Assertions),
) -> Result<Option<String>, PlaybackError> {
    let (mut playback, mut ran) = (Playback::new(engine, module, script, Reuse::Keep)?, 0);
    while assertions.count() > 0
        && let Some((command, outcome)) = playback.step()?
    {
        if !command.is_wake
            && let Some(mismatch) = assertions.mismatch(ran, &outcome)
        {
            return Ok(Some(mismatch));
        }
        ran += usize::from(!command.is_wake);
    }
    Ok(None)
}

/// Replaces the one-letter answers of the SDK's timers in the text of a wake's outcome.
fn wake_in_words(outcome: String) -> String {
    let answers = [
        (timers::IDLE, "finds no timer due"),
        (timers::FIRED, "fires a timer"),
        (timers::FAILED, "postpones the failed timer"),
        (timers::FAILED_AGAIN, "postpones the failed timer again"),
        (timers::PARKED, "parks the failed timer"),
    ];
    let worded = answers.into_iter().find_map(|(answer, words)| {
        let rest = outcome.strip_prefix("answers ")?.strip_prefix(shown(answer).as_str())?;
        Some(format!("{words}{rest}"))
    });
    worded.unwrap_or(outcome)
}

/// A command, with as much of it as the module can see.
fn label(command: &Command, script: &Script, info: &ModuleInfo) -> String {
    if command.is_wake {
        return format!("wake at {:?}", script.elapsed(command));
    }
    let mut label = shown(&command.payload);
    if info.takes_key {
        label = format!("{} {label}", shown(&command.key));
    }
    if let Some(caller) = command.caller.as_ref().filter(|_| info.takes_caller) {
        label = format!("as {}: {label}", shown(caller));
    }
    label
}

/// Writes the plugin's log lines to stderr, each before the result of its command.
fn show_plugin_log() {
    let lines = tracing_subscriber::fmt().with_env_filter("plugin=debug").with_writer(io::stderr);
    lines.fmt_fields(EscapedFields).with_ansi(false).without_time().with_target(false).init();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sdks_answers_of_a_wake_become_words() {
        let worded = |text: &str| wake_in_words(text.to_owned());
        assert_eq!(worded(r#"answers "i""#), "finds no timer due");
        assert_eq!(
            worded(r#"answers "t"; writes "k" = "v""#),
            r#"fires a timer; writes "k" = "v""#
        );
        assert_eq!(worded(r#"answers "it""#), r#"answers "it""#);
    }
}
