//! `test`: runs a file of commands once and shows each outcome, or runs it many times and compares.

use std::{io, path::Path};

use raft_kv::{
    author::{
        commands::{Command, Script},
        determinism,
        outcome::shown_bytes,
        playback::{Playback, PlaybackError},
    },
    logging::EscapedFields,
    wasm::{ModuleInfo, PluginEngine, PluginModule, Reuse},
};

use super::{Configuration, Failure, counted, engine, load, say};

impl From<PlaybackError> for Failure {
    fn from(error: PlaybackError) -> Self {
        match error {
            PlaybackError::Host(error) => error.into(),
            PlaybackError::TooManyWakes(_) => Failure::Plugin(error.to_string()),
        }
    }
}

/// With a seed it tests determinism.
pub(super) fn test(
    path: &Path,
    commands: &Path,
    config: &Configuration,
    seed: Option<u64>,
) -> Result<(), Failure> {
    let engine = engine()?;
    let (_, module) = load(path, &engine)?;
    let script = config.commands(commands)?;
    let Some(seed) = seed else { return show(&engine, &module, &script) };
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
        false => Ok(()),
        true => Err(Failure::Plugin(format!(
            "all commands of {} fail: that shows little; give commands that succeed",
            commands.display()
        ))),
    }
}

fn show(engine: &PluginEngine, module: &PluginModule, script: &Script) -> Result<(), Failure> {
    show_plugin_log();
    let mut playback = Playback::new(engine, module, script, Reuse::Keep)?;
    while let Some((command, outcome)) = playback.step()? {
        say(&format!("{}  {outcome}", label(&command, module.info())))?;
    }
    match playback.pending_wake() {
        Some(delay) => {
            say(&format!("the next wake is due in {delay:?}: add a line with @wait to run it"))
        }
        None => Ok(()),
    }
}

/// A command, with as much of it as the module can see.
fn label(command: &Command, info: &ModuleInfo) -> String {
    if command.is_wake {
        return format!("wake at {:?}", command.elapsed());
    }
    let mut label = shown_bytes(&command.payload);
    if info.takes_key {
        label = format!("{} {label}", shown_bytes(&command.key));
    }
    if let Some(caller) = command.caller.as_ref().filter(|_| info.takes_caller) {
        label = format!("as {}: {label}", shown_bytes(caller));
    }
    label
}

/// Writes the plugin's log lines to stderr, each before the result of its command.
fn show_plugin_log() {
    let lines = tracing_subscriber::fmt().with_env_filter("plugin=debug").with_writer(io::stderr);
    lines.fmt_fields(EscapedFields).with_ansi(false).without_time().with_target(false).init();
}
