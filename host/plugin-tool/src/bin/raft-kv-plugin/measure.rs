//! `bench`: measures a module, or compares a project's module with its native build.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use raft_kv_client::duration::parse_or_seconds;
use raft_kv_plugin_tool::{
    bench::{
        self, Plan,
        native::{self, NativeError},
    },
    commands::Command,
    toolchain::{self, BuildError, Profile},
};
use raft_kv_sandbox::{PluginEngine, PluginModule};
use raft_kv_text::to_stderr;

use super::{Configuration, Failure, Output, build, engine, load, report, say, trial};

const COMMANDS: &str = "commands.txt";

#[derive(Debug, Args)]
pub struct Measure {
    /// The module; with --native the project's folder, by default this one
    #[arg(required_unless_present = "native")]
    module: Option<PathBuf>,
    /// Build a Rust project as a module and natively, check that both do the same, and compare their costs
    #[arg(long)]
    native: bool,
    /// Commands, one a line, as text or as hex:00ff [default: commands.txt]
    #[arg(long)]
    commands: Option<PathBuf>,
    /// Queries in such a file; the commands unless given
    #[arg(long)]
    queries: Option<PathBuf>,
    #[command(flatten)]
    config: Configuration,
    /// How long each of the measurements takes, such as 500ms; a number alone is seconds
    #[arg(long, visible_alias = "seconds", default_value = "2s", value_parser = measuring_time)]
    duration: Duration,
    /// Commands of a large batch
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(2..=4096))]
    batch: u16,
    /// The output format
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

impl Measure {
    /// The commands, by default those in `folder`, and the queries if they are given.
    fn read(&self, folder: &Path) -> Result<(Vec<Command>, Option<Vec<Command>>), Failure> {
        let read = |path: &Path| self.config.commands(path).map(|(script, _)| script.commands);
        let commands = read(self.commands.as_ref().unwrap_or(&folder.join(COMMANDS)))?;
        Ok((commands, self.queries.as_deref().map(read).transpose()?))
    }

    /// Why the commands are not those of this module, if their assertions show it.
    fn misfit(
        &self,
        folder: &Path,
        engine: &PluginEngine,
        module: &PluginModule,
    ) -> Option<String> {
        let path = self.commands.clone().unwrap_or_else(|| folder.join(COMMANDS));
        // A pipe can be read only once.
        let file = self.config.commands(Some(&path).filter(|path| path.is_file())?).ok()?;
        let mismatch = trial::first_mismatch(engine, module, &file).ok()??;
        Some(format!("{}, {mismatch}: update the file for this plugin", path.display()))
    }
}

fn measuring_time(text: &str) -> Result<Duration, String> {
    let time = parse_or_seconds(text).map_err(|error| error.to_string())?;
    match (Duration::from_millis(100)..=Duration::from_secs(600)).contains(&time) {
        true => Ok(time),
        false => Err("it has to be between 100ms and 10m".to_owned()),
    }
}

pub(super) fn run(measure: &Measure) -> Result<(), Failure> {
    let path = measure.module.as_deref().unwrap_or(Path::new("."));
    if measure.native { against_native(measure, path) } else { alone(measure, path) }
}

fn alone(measure: &Measure, path: &Path) -> Result<(), Failure> {
    let engine = engine()?;
    let (_, module) = load(path, &engine)?;
    let (commands, queries) = measure.read(Path::new(""))?;
    if let Some(misfit) = measure.misfit(Path::new(""), &engine, &module) {
        to_stderr(&format!("warning: {misfit}"));
    }
    if let Some(notice) = raft_kv_text::build::own_notice("raft-kv-plugin") {
        to_stderr(&format!("warning: {notice}"));
    }
    let plan = Plan {
        module: &module,
        commands: &commands,
        queries: queries.as_deref().unwrap_or(&commands),
        batch: measure.batch.into(),
        time: measure.duration,
    };
    let report = bench::run(&engine, &plan).map_err(|error| Failure::Here(error.to_string()))?;
    say(&match measure.output {
        Output::Text => report::text(&module.info().manifest, &report),
        Output::Json => report::json(&module.info().manifest, &report),
    })
}

fn against_native(measure: &Measure, project: &Path) -> Result<(), Failure> {
    require_rust(project)?;
    let (commands, queries) = measure.read(project)?;
    let engine = engine()?;
    let (_, module) = load(&build::compile(project, Profile::Release)?, &engine)?;
    if let Some(misfit) = measure.misfit(project, &engine, &module) {
        return Err(Failure::Plugin(misfit));
    }
    // The system's temporary folder may forbid programs.
    let folder = tempfile::tempdir_in(project.join("target"))
        .map_err(|error| Failure::Here(error.to_string()))?;
    let program = folder.path().join("native");
    to_stderr(&"compiling the plugin natively");
    toolchain::native::build(project, &program).map_err(|error| match error {
        BuildError::Failed => Failure::Plugin(
            "the plugin does not build natively: its code, its dependencies and its `plugin!` or \
             `#[methods]` must not be for wasm32 alone"
                .to_owned(),
        ),
        other => other.into(),
    })?;
    to_stderr(&"measuring");
    let plan = Plan {
        module: &module,
        commands: &commands,
        queries: queries.as_deref().unwrap_or_default(),
        batch: measure.batch.into(),
        time: measure.duration,
    };
    let comparison = native::run(&engine, &plan, &program).map_err(|error| match error {
        NativeError::Bench(_) | NativeError::Start(_) => Failure::Here(error.to_string()),
        NativeError::Crashed(_) | NativeError::Stopped(_) => Failure::Plugin(error.to_string()),
    })?;
    say(&match measure.output {
        Output::Text => report::comparison(&module.info().manifest, &comparison),
        Output::Json => report::json(&module.info().manifest, &comparison),
    })?;
    comparison.difference.map_or(Ok(()), |difference| {
        Err(Failure::Plugin(format!(
            "the module and the native code differ, first in {difference}\nIn a module `usize` has 32 \
             bits, a `HashMap` has another order, and each call finds statics and `rand`'s generator reset."
        )))
    })
}

fn require_rust(project: &Path) -> Result<(), Failure> {
    let problem = if project.join("Cargo.toml").is_file() {
        return Ok(());
    } else if project.is_file() {
        "is a file: give the project's folder, or leave out --native to measure a module alone"
    } else if toolchain::is_typescript(project) {
        "is in TypeScript, which has no native form: use `raft-kv-plugin bench target/NAME.wasm`"
    } else {
        "holds no Cargo.toml: go to the plugin's folder, or give it"
    };
    let project = std::path::absolute(project).unwrap_or_else(|_| project.to_owned());
    Err(Failure::Usage(format!(
        "--native compiles a Rust project, but {} {problem}",
        project.display()
    )))
}
