//! `replay`: runs recorded calls on a project's code or on a module, and compares the outcomes.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::Args;
use raft_kv_plugin_tool::{
    replay::{self, ReplayError},
    toolchain::Profile,
};
use raft_kv_sandbox::{PluginEngine, PluginModule};
use raft_kv_sdk::record::Record;
use serde_json::{Value, json};

use super::{Failure, Output, build, counted, engine, load, say};

pub(super) const EXIT_CODES: &str = "\
Exit codes:
  0  each call gives its recorded outcome, or had a fault that this build mends
  1  this build faults, or differs from a recorded outcome that was no fault
  2  a record cannot be used: it is damaged, of another plugin, or lacks a row that this build reads";

#[derive(Debug, Args)]
pub(super) struct Replay {
    /// Records, or folders with files *.record, from `raft-kv-client plugin faults --save` or a shadow trial
    #[arg(required = true, value_name = "FILE")]
    records: Vec<PathBuf>,
    /// The project's folder
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Use this module, and build nothing
    #[arg(long, conflicts_with = "dir")]
    module: Option<PathBuf>,
    /// The output format
    #[arg(long, value_enum, default_value_t = Output::Text)]
    pub(super) output: Output,
}

pub(super) fn run(arguments: &Replay) -> Result<Value, Failure> {
    let mut files = Vec::new();
    for path in &arguments.records {
        files.extend(files_of(path)?);
    }
    let path = match &arguments.module {
        Some(path) => path.clone(),
        None => build::compile(&arguments.dir, Profile::Release)?,
    };
    let mut engine = engine()?;
    engine.log_lines_per_second = u32::MAX;
    let (_, module) = load(&path, &engine)?;
    let mut player = Player { engine, module, last_log_line: 0 };
    let (mut reports, mut failing, mut unusable) = (Vec::new(), 0, Vec::new());
    for file in &files {
        let mut report = match player.replay(file) {
            Ok(report) => report,
            Err(Failure::Usage(problem)) => {
                unusable.push(problem.clone());
                json!({ "error": problem })
            }
            Err(failure) => return Err(failure),
        };
        failing += usize::from(report["passes"] == false);
        report["file"] = file.display().to_string().into();
        reports.push(report);
    }
    let (result, all) = (json!({ "records": reports }), counted(files.len(), "record", "records"));
    if !unusable.is_empty() {
        return Err(Failure::Usage(unusable.join("\n")).with(result));
    }
    if failing > 0 {
        return Err(Failure::Plugin(format!("{failing} of {all} failed")).with(result));
    }
    say(&format!("{all} passed"))?;
    Ok(result)
}

/// A file, or the records of a folder, with `2.record` before `10.record`.
fn files_of(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    let unreadable =
        |error: io::Error| Failure::Usage(format!("cannot read {}: {error}", path.display()));
    if !path.metadata().map_err(unreadable)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(unreadable)? {
        files.push(entry.map_err(unreadable)?.path());
    }
    files.retain(|file| file.extension().is_some_and(|kind| kind == "record"));
    if files.is_empty() {
        return Err(Failure::Usage(format!("{} has no file *.record", path.display())));
    }
    files.sort_by_cached_key(|file| (file.as_os_str().len(), file.clone()));
    Ok(files)
}

struct Player {
    engine: PluginEngine,
    module: PluginModule,
    last_log_line: u64,
}

impl Player {
    /// Prints one record's report, and gives it as JSON. A record that cannot be used is bad usage.
    fn replay(&mut self, file: &Path) -> Result<Value, Failure> {
        let record = Record::read(file).map_err(|error| Failure::Usage(error.to_string()))?;
        let replayed = replay::run(&self.engine, &self.module, record);
        let logged = self.engine.recent_lines.after(0, self.last_log_line);
        self.last_log_line = logged.last().map_or(self.last_log_line, |line| line.sequence);
        let replayed = replayed.map_err(|error| match error {
            ReplayError::Host(error) => error.into(),
            other => Failure::Usage(format!("{}: {other}", file.display())),
        })?;
        let verdict = match replayed.verdict() {
            "same" => "this build gives the recorded outcome",
            "mended" => "this build mends the fault",
            "differs" => "this build differs",
            _ => "this build faults",
        };
        let log = Vec::from_iter(logged.into_iter().map(|line| line.text));
        let mut lines = vec![format!("{}: {verdict}", file.display())];
        lines.extend(replayed.lines());
        lines.extend(log.iter().map(|text| format!("log         {}", raft_kv_text::escape(text))));
        say(&lines.join("\n  "))?;
        let mut report = replayed.json();
        report["log"] = log.into();
        Ok(report)
    }
}
