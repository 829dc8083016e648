//! `bench`: measures or profiles a module, or compares a project's module with its native build.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use raft_kv_client::duration::parse_or_seconds;
use raft_kv_plugin_tool::{
    assertions::Assertions,
    bench::{
        self, Plan,
        native::{self, NativeError},
    },
    commands::{Command, Script},
    profile,
    toolchain::{self, BuildError, Profile},
};
use raft_kv_sandbox::{PluginEngine, PluginModule};
use raft_kv_text::to_stderr;
use serde_json::json;

use super::{
    Configuration, Failure, FuelLimit, Output,
    backup::{Backup, Subject},
    build, engine, load, report, say, trial,
};

const COMMANDS: &str = "commands.txt";

#[derive(Debug, Args)]
pub struct Measure {
    /// The module; with --native the project's folder, by default this one
    #[arg(required_unless_present = "native")]
    module: Option<PathBuf>,
    /// Build a Rust project as a module and natively, check that both do the same, and compare their costs
    #[arg(long, conflicts_with_all = ["from", "fuel", "profile"])]
    native: bool,
    /// Show the fuel by method and by function, and write a flame graph
    #[arg(long, conflicts_with = "batch")]
    profile: bool,
    /// The file of that flame graph [default: the module's, with .svg]
    #[arg(long, value_name = "FILE", requires = "profile")]
    flame_graph: Option<PathBuf>,
    /// Commands, one a line, as text or as hex:00ff [default: commands.txt]
    #[arg(long)]
    commands: Option<PathBuf>,
    /// Queries in such a file; the commands unless given
    #[arg(long)]
    queries: Option<PathBuf>,
    #[command(flatten)]
    config: Configuration,
    #[command(flatten)]
    backup: Backup,
    #[command(flatten)]
    fuel: FuelLimit,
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

/// The files of a measurement.
struct Files {
    path: PathBuf,
    commands: Script,
    assertions: Assertions,
    queries: Option<Script>,
}

impl Measure {
    /// The commands, by default those in `folder`, and the queries if they are given.
    fn read(&self, folder: &Path) -> Result<Files, Failure> {
        let path = self.commands.clone().unwrap_or_else(|| folder.join(COMMANDS));
        let (commands, assertions) = self.config.commands(&path)?;
        let queries = self.queries.as_deref().map(|path| self.config.commands(path)).transpose()?;
        Ok(Files { path, commands, assertions, queries: queries.map(|(script, _)| script) })
    }

    fn plan<'a>(&self, module: &'a PluginModule, files: &'a Files) -> Plan<'a> {
        let (Script { start, commands, .. }, queries) = (&files.commands, files.queries());
        Plan { module, start, commands, queries, batch: self.batch.into(), time: self.duration }
    }
}

impl Files {
    fn queries(&self) -> &[Command] {
        self.queries.as_ref().map_or(&[][..], |script| &script.commands)
    }

    /// Why the commands are not those of this module, if their assertions show it.
    fn misfit(&self, engine: &PluginEngine, module: &PluginModule) -> Option<String> {
        let file = (&self.commands, &self.assertions);
        let mismatch = trial::first_mismatch(engine, module, file).ok()??;
        Some(format!("{}, {mismatch}: update the file for this plugin", self.path.display()))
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
    let (bytes, module) = load(path, &engine)?;
    let mut files = measure.read(Path::new(""))?;
    let mut scripts = vec![&mut files.commands];
    scripts.extend(&mut files.queries);
    let subject = Subject { engine: &engine, module: &module, bytes: &bytes };
    measure.backup.begin(subject, &measure.config, &mut scripts)?;
    measure.fuel.set_in(&mut files.commands);
    if let Some(misfit) = files.misfit(&engine, &module) {
        to_stderr(&format!("warning: {misfit}"));
    }
    let mut plan = measure.plan(&module, &files);
    if measure.profile {
        let file = measure.flame_graph.clone().unwrap_or_else(|| path.with_extension("svg"));
        return profiled(&engine, &plan, &file, measure.output);
    }
    if let Some(notice) = raft_kv_text::build::own_notice("raft-kv-plugin") {
        to_stderr(&format!("warning: {notice}"));
    }
    if plan.queries.is_empty() {
        plan.queries = plan.commands;
    }
    let report = bench::run(&engine, &plan).map_err(|error| Failure::Here(error.to_string()))?;
    say(&match measure.output {
        Output::Text => report::text(&module.info().manifest, &report),
        Output::Json => report::json(&module.info().manifest, &report),
    })
}

fn profiled(
    engine: &PluginEngine,
    plan: &Plan<'_>,
    file: &Path,
    output: Output,
) -> Result<(), Failure> {
    let Plan { module, start, commands, queries, time, .. } = *plan;
    let profile = profile::run(engine, &profile::Plan { module, start, commands, queries, time })?;
    let shown = file.display().to_string();
    fs::write(file, profile.flame_graph()).map_err(|error| {
        Failure::Here(format!("cannot write {shown}: {error}; --flame-graph names another file"))
    })?;
    say(&match output {
        Output::Text => {
            format!("{}\nthe flame graph is in {shown}", profile.to_string().trim_end())
        }
        Output::Json => {
            let mut fields = json!(profile);
            fields["flame_graph"] = shown.into();
            report::json(&module.info().manifest, &fields)
        }
    })
}

fn against_native(measure: &Measure, project: &Path) -> Result<(), Failure> {
    require_rust(project)?;
    let files = measure.read(project)?;
    let engine = engine()?;
    let (_, module) = load(&build::compile(project, Profile::Release)?, &engine)?;
    if let Some(misfit) = files.misfit(&engine, &module) {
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
    let plan = measure.plan(&module, &files);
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
