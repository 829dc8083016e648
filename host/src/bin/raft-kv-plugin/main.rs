//! The plugin author's tool: creates, builds, tests and deploys plugins.
//!
//! Exit codes: see [`EXIT_CODES`].

mod build;
mod config;
mod deploy;
mod dev;
mod generate;
mod manifest;
mod outside;
mod page;
mod report;
mod site;
mod trial;

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
    time::Duration,
};

use clap::{
    Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum,
    builder::{ArgPredicate, PossibleValuesParser},
};
use raft_kv::{
    author::{
        application::Application,
        bench, compare, describe, determinism, kit, pitfalls,
        project::{self, ProjectError, Template},
        toolchain::{self, BuildError},
    },
    client::duration::parse_or_seconds,
    meta::FeatureLevel,
    service::level_of_plugin,
    wasm::{
        Executor, HostError, Limits, ModuleError, ModuleHash, PluginEngine, PluginModule, Reuse,
        interface_faults,
    },
};
use raft_kv_engine::compile_in_tool;
use raft_kv_text::{escape, escape_lines, to_stderr};

use config::Configuration;
use trial::test;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the plugin is faulty: it does not compile, a node refuses it, a test fails, or it is not deterministic
  2  bad usage
  3  this machine or the cluster cannot do it, for example for lack of a compiler";

const COMMANDS_FILE: &str = "\
A file of commands has one on each line, as text or as hex:00ff. Other lines:
  # comment
  @key NAME     the routing key of the commands after it (default: key); all keys share one slot
  @caller NAME  the user who sends them; @caller alone for none (the default)
  @step 250ms   the replicated time between them (default: 1s; bench always uses 1ms)
  @wait 10s     more time passes here; wakes run when they are due (bench runs none)
  @answers 5    the command above must give this answer: text, JSON or hex:00ff
  @fails WORDS  it must fail, with these words in its error
In a file with @answers or @fails, all other commands must succeed. bench skips both.";

/// Makes, builds, tries and deploys plugins for RaftKV
#[derive(Debug, Parser)]
#[command(name = "raft-kv-plugin", version = raft_kv_version::version!(), after_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Make a project that builds and passes its test at once
    New {
        /// The plugin's name: a-z, 0-9, - and _
        name: String,
        /// The folder to make; the name unless given
        #[arg(long)]
        dir: Option<PathBuf>,
        /// Use the SDK in this folder; by default the project gets its own copy
        #[arg(long)]
        sdk: Option<PathBuf>,
        /// The project's language
        #[arg(long, value_parser = ["rust", "typescript"], default_value = "rust")]
        #[arg(default_value_if("template", ArgPredicate::IsPresent, "typescript"))]
        lang: String,
        /// Begin with a whole application in TypeScript
        #[arg(long, conflicts_with_all = ["sdk", "bytes"])]
        #[arg(value_parser = PossibleValuesParser::new(Application::ALL.iter().map(|one| one.name)))]
        template: Option<String>,
        /// Begin with the byte-level trait instead of an object
        #[arg(long)]
        bytes: bool,
    },
    /// Start a node, and swap the project's plugin into it after each save; the data stays
    Dev(dev::Dev),
    /// Build, check and upload a plugin, and run it in a keyspace after a dry run and a canary
    Deploy(deploy::Deploy),
    /// Write typed stubs for the callers of a plugin's objects
    Generate(generate::Generate),
    /// Build a project's page, from its folder web, into static files in target/web
    Page {
        /// The project's folder
        #[arg(default_value = ".")]
        dir: PathBuf,
    },
    /// Write the SDK into a new folder: the Rust crate, and the C header in c/
    #[command(after_help = "To update a project's copy: rm -r sdk && raft-kv-plugin sdk")]
    Sdk {
        /// The folder to make
        #[arg(default_value = project::SDK_FOLDER)]
        dir: PathBuf,
    },
    /// Build a project's module, target/NAME.wasm, and check it; test its determinism if it reuses instances
    Build {
        /// The project's folder
        #[arg(default_value = ".")]
        dir: PathBuf,
        #[command(flatten)]
        config: Configuration,
    },
    /// Give a module of another toolchain, such as Go's, its name and version
    Manifest(manifest::Manifest),
    /// Say whether a node would take a module, and if not why and what to do
    Check {
        /// The module
        module: PathBuf,
    },
    /// Run commands with a module, and show and check their results; or run a TypeScript project's tests
    #[command(after_help = COMMANDS_FILE)]
    Test(Try),
    /// Serve the test kit for TypeScript on standard input and output
    #[command(hide = true)]
    TestKit,
    /// Measure a module on a database in a temporary folder, as a node runs it
    #[command(after_help = COMMANDS_FILE)]
    Bench(Measure),
}

#[derive(Debug, Args)]
struct Try {
    /// The module; without one, the files tests/*.test.ts of the project in this folder run
    module: Option<PathBuf>,
    /// Commands, one a line, as text or as hex:00ff
    #[arg(long, default_value = "commands.txt", requires = "module")]
    commands: PathBuf,
    #[command(flatten)]
    config: Configuration,
    /// Run them in many ways and compare: kept and fresh instances, differing batches
    #[arg(long, requires = "module")]
    determinism: bool,
    /// The random seed that --determinism cuts batches by
    #[arg(long, default_value_t = 1, requires = "module")]
    seed: u64,
    /// Run the tests of the project in DIR, replay their calls with the module, and compare
    #[arg(
        long,
        value_name = "DIR",
        num_args = 0..=1,
        default_missing_value = ".",
        requires = "module",
        conflicts_with_all = ["determinism", "config", "config_file"]
    )]
    compare: Option<PathBuf>,
    /// The Rust type of the module's state machine, if the tests use several
    #[arg(long, value_name = "TYPE", requires = "compare")]
    machine: Option<String>,
}

fn measuring_time(text: &str) -> Result<Duration, String> {
    let time = parse_or_seconds(text).map_err(|error| error.to_string())?;
    match (Duration::from_millis(100)..=Duration::from_secs(600)).contains(&time) {
        true => Ok(time),
        false => Err("it has to be between 100ms and 10m".to_owned()),
    }
}

#[derive(Debug, Args)]
struct Measure {
    /// The module
    module: PathBuf,
    /// Commands, one a line, as text or as hex:00ff
    #[arg(long, default_value = "commands.txt")]
    commands: PathBuf,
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

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Output {
    /// A table for people
    Text,
    /// One object
    Json,
}

/// The kinds of failure, each with its own exit code.
enum Failure {
    /// The plugin is faulty.
    Plugin(String),
    Usage(String),
    Here(String),
}

impl From<ProjectError> for Failure {
    fn from(error: ProjectError) -> Self {
        match error {
            ProjectError::Write { .. } => Failure::Here(error.to_string()),
            _ => Failure::Usage(error.to_string()),
        }
    }
}

impl From<HostError> for Failure {
    fn from(error: HostError) -> Self {
        Failure::Here(error.to_string())
    }
}

impl From<BuildError> for Failure {
    fn from(error: BuildError) -> Self {
        match error {
            BuildError::Failed | BuildError::TestsFail | BuildError::Script(_) => {
                Failure::Plugin(error.to_string())
            }
            BuildError::NoToolchain
            | BuildError::NoNode(_)
            | BuildError::Sandbox(_)
            | BuildError::Run { .. }
            | BuildError::Write { .. } => Failure::Here(error.to_string()),
            _ => Failure::Usage(error.to_string()),
        }
    }
}

/// Stack size of the thread that runs plugins: twice an executor's need.
const STACK_BYTES: usize = 8 << 20;

fn main() -> ExitCode {
    let command = match read_arguments() {
        Ok(action) => action,
        Err(error) if error.use_stderr() => {
            to_stderr(&error);
            return ExitCode::from(2);
        }
        Err(error) => error.exit(),
    };
    // The main thread's stack size depends on the shell's limit.
    let worker = thread::Builder::new().stack_size(STACK_BYTES).spawn(|| run(command));
    let done = match worker.map(thread::JoinHandle::join) {
        Ok(Ok(done)) => done,
        // The panic hook has already printed the message.
        Ok(Err(_)) => return ExitCode::from(101),
        Err(error) => Err(Failure::Here(format!("cannot start a thread: {error}"))),
    };
    let (message, code) = match done {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Plugin(message)) => (message, 1),
        Err(Failure::Usage(message)) => (message, 2),
        Err(Failure::Here(message)) => (message, 3),
    };
    to_stderr(&format_args!("raft-kv-plugin: {message}"));
    ExitCode::from(code)
}

fn read_arguments() -> Result<Action, clap::Error> {
    let matches = Arguments::command().try_get_matches()?;
    let mut action = Arguments::from_arg_matches(&matches)?.command;
    if let (Action::Deploy(deploy), Some((_, matches))) = (&mut action, matches.subcommand()) {
        deploy.credentials.prefer_flags(matches);
        raft_kv::client::variables::check_client(matches)
            .map_err(|typo| clap::Error::raw(clap::error::ErrorKind::InvalidValue, typo + "\n"))?;
    }
    Ok(action)
}

fn run(action: Action) -> Result<(), Failure> {
    match action {
        Action::New { template: Some(_), lang, .. } if lang == "rust" => {
            Err(Failure::Usage("the templates are in TypeScript: leave out --lang rust".to_owned()))
        }
        Action::New { name, dir, template: Some(template), .. } => {
            let folder = dir.unwrap_or_else(|| name.clone().into());
            let application = Application::ALL.iter().find(|one| one.name == template);
            application.expect("clap has checked the name").make(&name, &folder)?;
            say_next_steps(&folder, Template::TypeScript)?;
            say("README.md says how to try it, and how to bring it to production")
        }
        Action::New { name, dir, sdk, bytes, lang, template: None } => match &*lang {
            "rust" => new(&name, dir, sdk, if bytes { Template::Bytes } else { Template::Objects }),
            _ if bytes || sdk.is_some() => {
                Err(Failure::Usage("--bytes and --sdk are for --lang rust".to_owned()))
            }
            _ => new(&name, dir, None, Template::TypeScript),
        },
        Action::Manifest(manifest) => manifest::run(manifest),
        Action::Dev(dev) => dev::run(dev),
        Action::Deploy(deploy) => deploy::run(deploy),
        Action::Generate(generate) => generate::run(generate),
        Action::Page { dir } => page::run(&dir),
        Action::Sdk { dir } => {
            project::write_sdk(&dir)?;
            say(&format!("wrote the SDK to {}", dir.display()))
        }
        Action::Build { dir, config } => build::build(&dir, &config, false).map(drop),
        Action::Check { module } => check(&module, false).map(drop),
        Action::TestKit => kit::serve(engine()?, io::stdin().lock(), io::stdout())
            .map_err(|error| Failure::Here(format!("the test has gone: {error}"))),
        Action::Test(Try { module: None, config, .. }) => trial::test_project(&config),
        Action::Test(Try { module: Some(module), compare: Some(dir), machine, .. }) => {
            compared(&module, &dir, machine.as_deref())
        }
        Action::Test(Try { module: Some(module), commands, config, determinism, seed, .. }) => {
            test(&module, &commands, &config, determinism.then_some(seed))
        }
        Action::Bench(measure) => measured(&measure),
    }
}

fn new(
    name: &str,
    dir: Option<PathBuf>,
    sdk: Option<PathBuf>,
    template: Template,
) -> Result<(), Failure> {
    let folder = dir.unwrap_or_else(|| name.into());
    template.make(name, &folder, sdk.as_deref())?;
    say_next_steps(&folder, template)
}

fn say_next_steps(folder: &Path, template: Template) -> Result<(), Failure> {
    let (language, first) = match template {
        Template::TypeScript => ("", "npm install\n    npm test"),
        _ => (
            "\nIt is in Rust. For TypeScript, give `new` the option --lang typescript.",
            "cargo test",
        ),
    };
    say(&format!(
        "made {}; next:\n    cd {}\n    {first}\n    raft-kv-plugin dev{language}",
        folder.display(),
        folder.display()
    ))
}

/// Prints its warnings, and unless `is_brief` the facts of the module.
fn check(path: &Path, is_brief: bool) -> Result<PluginModule, Failure> {
    let engine = engine()?;
    let (bytes, module) = load(path, &engine)?;
    let (info, manifest) = (module.info(), &module.info().manifest);
    let hash = |hash: [u8; 32]| ModuleHash(hash).to_string();
    let sources = manifest.source_hash.map_or_else(|| "not given".to_owned(), hash);
    let needed = info.initial_memory_bytes;
    let advice = match needed > Limits::default().memory_bytes as u64 {
        true => {
            format!(", above the default limit: activate it with --memory-bytes {needed} or more")
        }
        false => String::new(),
    };
    let used = |is_used| if is_used { "used" } else { "not used" }.to_owned();
    let takes_over = match manifest.takes_over.as_slice() {
        [] => "nothing".to_owned(),
        names => names.join(", "),
    };
    let level = match level_of_plugin(&bytes, info) {
        (FeatureLevel::BASE, _) => "any feature level".to_owned(),
        (level, feature) => format!("{feature} requires feature level {level}"),
    };
    let skipped = module.initialise(&engine)?.map_err(|failure| {
        let message = format!("{}: no instance can start: {failure}", path.display());
        Failure::Plugin(escape(&message).into_owned())
    })?;
    let initialisers = match info.startup.has_initialisers() {
        true => info.startup.names().collect::<Vec<_>>().join(", "),
        false => "none".to_owned(),
    };
    let interface = describe::interface_of(&bytes).map_err(|problem| {
        Failure::Plugin(format!("{}: a node would refuse it: {problem}", path.display()))
    })?;
    let detail = |text: &str| if is_brief { Ok(()) } else { say(text) };
    say(&format!("{}: a node would take it", path.display()))?;
    for (fact, value) in [
        ("plugin", module.to_string()),
        ("ABI", manifest.abi().to_owned()),
        ("size", format!("{} bytes", bytes.len())),
        ("memory", format!("{needed} bytes at the start{advice}")),
        ("instances", if module.reuses_instances() { "reuse" } else { "clean" }.to_owned()),
        ("initialisers", initialisers),
        ("layout", manifest.layout.map_or_else(|| "no number".to_owned(), |n| n.to_string())),
        ("takes over", takes_over),
        ("migrate", if info.has_migrate { "yes" } else { "no" }.to_owned()),
        ("routing key", used(info.takes_key)),
        ("caller", used(info.takes_caller)),
        ("config", used(info.takes_config)),
        ("timers", used(info.takes_wakes)),
        ("events", used(info.emits)),
        ("WASI", used(info.uses_wasi)),
        ("cluster", level),
        ("source hash", sources),
        ("module hash", module.hash().to_string()),
    ] {
        detail(&format!("{fact:<13}{value}"))?;
    }
    if let Some(protocol) = module.declared().protocol {
        detail(&format!("{:<13}{}", "protocol", protocol.name()))?;
    }
    if let Some(slots) = module.declared().slots {
        detail(&format!("{:<13}{slots}", "slots"))?;
    }
    if let Some(interface) = interface {
        let types = Vec::from_iter(interface.types().map(|one| &*one.name)).join(", ");
        detail(&format!("{:<13}{types}\n{}", "object", interface.summary().trim_end()))?;
    }
    if let Some(failure) = skipped {
        say(&escape(&format!("warning: the module runs without its initialisers: {failure}")))?;
    }
    let first =
        Executor::new(&engine, Reuse::Never)?.try_first_call(&module, &Limits::default())?;
    if let Some(failure) = first {
        say(&format!(
            "warning: `apply` fails before it gets a command, so an activation with the default \
             limits is refused: {failure}"
        ))?;
    }
    for warning in pitfalls::warnings(&bytes, info) {
        say(&format!("warning: {warning}"))?;
    }
    for export in determinism::idle_exports(&engine, &module)? {
        say(&format!(
            "warning: `{export}` returns without calling `next_command`, so all its calls will fail"
        ))?;
    }
    Ok(module)
}

fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

/// Runs a project's native tests, replays their calls with the module, and compares.
fn compared(path: &Path, dir: &Path, machine: Option<&str>) -> Result<(), Failure> {
    let engine = engine()?;
    let (_, module) = load(path, &engine)?;
    let folder = tempfile::tempdir().map_err(|error| Failure::Here(error.to_string()))?;
    toolchain::test(dir, folder.path())?;
    let mut records =
        compare::read(folder.path()).map_err(|error| Failure::Here(error.to_string()))?;
    let is_asked_for = |name: &str| machine.is_none_or(|machine| name.ends_with(machine));
    let machines: BTreeSet<&str> = records.iter().map(|record| record.machine.as_str()).collect();
    let found = machines.iter().copied().collect::<Vec<_>>().join(", ");
    let problem = match machines.iter().filter(|name| is_asked_for(name)).count() {
        1 => None,
        0 if machines.is_empty() => Some("they use no TestHost".to_owned()),
        0 => Some(format!("none is of that state machine, but of {found}")),
        _ => Some(format!("they are of {found}: say with --machine which is the module's")),
    };
    if let Some(problem) = problem {
        return Err(Failure::Usage(format!("the tests cannot be compared: {problem}")));
    }
    records.retain(|record| is_asked_for(&record.machine));
    let report = compare::run(&engine, &module, &records)
        .map_err(|error| Failure::Here(error.to_string()))?;
    match report.difference {
        Some(difference) => Err(Failure::Plugin(difference)),
        None => say(&format!(
            "{} and {} on {} gave the same results natively and in the module",
            counted(report.commands, "command", "commands"),
            counted(report.queries, "query", "queries"),
            counted(report.hosts, "test host", "test hosts")
        )),
    }
}

fn measured(measure: &Measure) -> Result<(), Failure> {
    let engine = engine()?;
    let (_, module) = load(&measure.module, &engine)?;
    let read = |path: &Path| measure.config.commands(path).map(|(script, _)| script.commands);
    let commands = read(&measure.commands)?;
    let queries = measure.queries.as_deref().map(read).transpose()?;
    if let Some(notice) = raft_kv_text::build::own_notice("raft-kv-plugin") {
        to_stderr(&format!("warning: {notice}"));
    }
    let plan = bench::Plan {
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

fn engine() -> Result<PluginEngine, Failure> {
    PluginEngine::new(4).map_err(|error| Failure::Here(error.to_string()))
}

fn load(path: &Path, engine: &PluginEngine) -> Result<(Vec<u8>, PluginModule), Failure> {
    let bytes = build::read(path)?;
    let module = accept(path, &bytes, engine)?;
    Ok((bytes, module))
}

/// Compiles the module that belongs at `path`, as a node would.
fn accept(path: &Path, bytes: &[u8], engine: &PluginEngine) -> Result<PluginModule, Failure> {
    let shown = path.display();
    let refused = |error: ModuleError| {
        let faults = interface_faults(bytes);
        let why = match faults.len() {
            0 | 1 => format!(" {error}"),
            _ => format!("\n  - {}", faults.join("\n  - ")),
        };
        Failure::Plugin(format!("{shown}: a node would refuse it:{why}"))
    };
    compile_in_tool(engine, bytes).map_err(refused)
}

/// Writes lines to stdout. A closed pipe is not an error.
fn say(text: &str) -> Result<(), Failure> {
    match writeln!(io::stdout(), "{}", escape_lines(text)) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::Here(format!("cannot write to stdout: {error}")))
        }
        _ => Ok(()),
    }
}
