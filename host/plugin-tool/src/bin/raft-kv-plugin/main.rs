//! The plugin author's tool: creates, builds, tests and deploys plugins.
//!
//! Exit codes: see [`EXIT_CODES`].

mod backup;
mod build;
mod check;
mod config;
mod deploy;
mod dev;
mod failure;
mod generate;
mod manifest;
mod measure;
mod output;
mod outside;
mod page;
mod replay;
mod report;
mod site;
mod trial;
mod waiting;

use std::{
    collections::BTreeSet,
    env, io,
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
};

use clap::{
    Args, CommandFactory, FromArgMatches, Parser, Subcommand,
    builder::{ArgPredicate, PossibleValuesParser},
};
use raft_kv_client::scripting::{asks_for_json, usage_message, with_json_flags};
use raft_kv_engine::compile_in_tool;
use raft_kv_plugin_tool::{
    application::Application,
    compare, kit,
    project::{self, Template},
    toolchain,
};
use raft_kv_sandbox::{ModuleError, PluginEngine, PluginModule, interface_faults};
use raft_kv_text::to_stderr;

use check::check;
use config::{Configuration, FuelLimit};
use failure::Failure;
use output::{Output, say};
use trial::test;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the plugin is faulty: it does not compile, a node refuses it, a test fails, it is not deterministic, or it differs in a shadow trial
  2  bad usage
  3  this machine or the cluster cannot do it, for example for lack of a compiler";

const COMMANDS_FILE: &str = "\
A file of commands has one on each line, as text or as hex:00ff. Other lines:
  # comment
  @key NAME     the routing key of the commands after it (default: key); without --from, all keys share one slot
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
    Deploy(Box<deploy::Deploy>),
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
        /// The output format
        #[arg(long, value_enum, default_value_t = Output::Text)]
        output: Output,
    },
    /// Run commands with a module, and show and check their results; or run a TypeScript project's tests
    #[command(after_help = COMMANDS_FILE)]
    Test(Try),
    /// Run calls that a node has recorded on the project's code, and compare the outcomes
    #[command(after_help = replay::EXIT_CODES)]
    Replay(replay::Replay),
    /// Serve the test kit for TypeScript on standard input and output
    #[command(hide = true)]
    TestKit,
    /// Measure a module on a database in a temporary folder, as a node runs it; or compare it with native code
    #[command(after_help = COMMANDS_FILE)]
    Bench(measure::Measure),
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
    #[command(flatten)]
    backup: backup::Backup,
    #[command(flatten)]
    fuel: FuelLimit,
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
        conflicts_with_all = ["determinism", "config", "config_file", "from", "fuel"]
    )]
    compare: Option<PathBuf>,
    /// The Rust type of the module's state machine, if the tests use several
    #[arg(long, value_name = "TYPE", requires = "compare")]
    machine: Option<String>,
}

/// Stack size of the thread that runs plugins: twice an executor's need.
const STACK_BYTES: usize = 8 << 20;

fn main() -> ExitCode {
    let as_json = asks_for_json(&Vec::from_iter(env::args_os()));
    let command = match read_arguments() {
        Ok(action) => action,
        Err(error) if error.use_stderr() && as_json => {
            return Failure::Usage(usage_message(&error)).report(true);
        }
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
    done.map_or_else(|failure| failure.report(as_json), |()| ExitCode::SUCCESS)
}

fn read_arguments() -> Result<Action, clap::Error> {
    let matches = with_json_flags(Arguments::command()).try_get_matches()?;
    let mut action = Arguments::from_arg_matches(&matches)?.command;
    if let (Action::Deploy(deploy), Some((_, matches))) = (&mut action, matches.subcommand()) {
        deploy.credentials.prefer_flags(matches);
        deploy.program = raft_kv_client::scripting::client_program(matches);
        raft_kv_client::variables::check_client(matches)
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
        Action::Deploy(deploy) => deploy.output.of(|| deploy::run(&deploy)),
        Action::Generate(generate) => generate::run(generate),
        Action::Page { dir } => page::run(&dir),
        Action::Sdk { dir } => {
            project::write_sdk(&dir)?;
            say(&format!("wrote the SDK to {}", dir.display()))
        }
        Action::Build { dir, config } => build::build(&dir, &config, false).map(drop),
        Action::Check { module, output } => output.of(|| Ok(check(&module, false)?.json())),
        Action::Replay(replay) => replay.output.of(|| replay::run(&replay)),
        Action::TestKit => kit::serve(engine()?, io::stdin().lock(), io::stdout())
            .map_err(|error| Failure::Here(format!("the test has gone: {error}"))),
        Action::Test(Try { module: None, config, .. }) => trial::test_project(&config),
        Action::Test(Try { module: Some(module), compare: Some(dir), machine, .. }) => {
            compared(&module, &dir, machine.as_deref())
        }
        Action::Test(Try {
            module: Some(module),
            commands,
            config,
            backup,
            fuel,
            determinism,
            seed,
            ..
        }) => trial::test_from(
            &module,
            &commands,
            (&config, &backup, &fuel),
            determinism.then_some(seed),
        ),
        Action::Bench(measure) => measure::run(&measure),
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
