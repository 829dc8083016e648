//! `raft-kv-benchmark`: how much a cluster serves, and how fast.
//!
//! Concurrent callers send calls back to back (a closed loop) or on a `schedule` (an open loop).
//! `args` defines the options and `phase` the workloads; `workload`, `script` and `keys` choose the calls,
//! `cluster` sends them, `load` runs the callers, `tally` counts the outcomes and `report` writes
//! the figures. `timeline` counts them by interval for the charts of `--report`. `ledger` and
//! `accounts` prepare and audit transfers, and `watchers` time the events of puts. Figures go to stdout,
//! everything else to stderr.
//!
//! Every call has a deadline, so that a run ends whatever the cluster does.

mod accounts;
mod args;
mod builds;
mod cluster;
mod cpu;
mod keys;
mod ledger;
mod load;
mod phase;
mod progress;
mod report;
mod schedule;
mod script;
mod tally;
mod timeline;
mod watchers;
mod workload;

use std::{
    io::{self, BufWriter, Write},
    process::ExitCode,
};

use clap::{CommandFactory, FromArgMatches};
use raft_kv_client::{KeyspaceInfo, scripting::with_json_flags};
use raft_kv_text::{Escaping, build, escape, escape_json, to_stderr};
use tokio::runtime::Builder;

use args::{Args, Output};
use cluster::{CannotLoad, CannotWatch, Cluster, NoLeaders, Unreachable};
use keys::Population;
use ledger::{Audit, Ledger, LedgerError};
use phase::{DataSet, Phase};
use report::{Figures, Setup, file::CannotWrite};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code for invalid arguments.
const BAD_USAGE: u8 = 2;
/// The exit code of a run without useful figures.
const FAILED: u8 = 3;
/// The exit code of a run whose transfers made or lost money.
const NOT_CONSERVED: u8 = 4;

/// Why there are no useful figures.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    #[error("--keyspace: {0}")]
    Keyspace(raft_kv_client::Error),
    #[error(transparent)]
    CannotLoad(#[from] CannotLoad),
    #[error(transparent)]
    CannotWatch(#[from] CannotWatch),
    #[error(transparent)]
    NoLeaders(#[from] NoLeaders),
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    #[error("money is not conserved: the accounts hold {sum}, but {deposited} was deposited")]
    NotConserved { sum: u64, deposited: u64 },
    #[error("every {0} failed: see the errors in the figures")]
    NothingDone(&'static str),
    #[error(
        "every command failed: see the errors in the figures, and check that --keyspace names the plugin's"
    )]
    NoCommandDone,
    #[error("cannot start the runtime: {0}")]
    Runtime(io::Error),
    #[error("cannot write to stdout: {0}")]
    Output(#[from] io::Error),
    #[error(transparent)]
    Page(#[from] CannotWrite),
}

impl Failure {
    /// Whether the reader closed stdout.
    fn is_broken_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }
}

fn main() -> ExitCode {
    let matches = match with_json_flags(Args::command()).try_get_matches() {
        Ok(matches) => matches,
        Err(error) if error.use_stderr() => {
            to_stderr(&error);
            return ExitCode::from(BAD_USAGE);
        }
        Err(error) => error.exit(),
    };
    let mut args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let checked = args
        .read_commands(say)
        .and_then(|()| args.check())
        .and_then(|()| raft_kv_client::variables::check_client(&matches))
        .and_then(|()| args.check_keyspace(&matches))
        .and_then(|()| args.load_credentials(&matches))
        .and_then(|()| check_page(&args).map_err(|error| error.to_string()))
        .and_then(|()| cpu::time_of(&args.report.server_pids).map_err(|error| error.to_string()));
    if let Err(reason) = checked {
        say(&format!("error: {reason}"));
        return ExitCode::from(BAD_USAGE);
    }
    match start(&mut args) {
        Ok(()) => ExitCode::SUCCESS,
        // With `--report`, success has to mean that the page is there.
        Err(failure) if failure.is_broken_pipe() && args.report.page.is_none() => ExitCode::SUCCESS,
        Err(failure) => {
            say(&format!("error: {failure}"));
            if let Some(path) = &args.report.page
                && !matches!(failure, Failure::Page(_))
            {
                say(&format!("{} is not written, because the run failed", path.display()));
            }
            match failure {
                Failure::NotConserved { .. } => ExitCode::from(NOT_CONSERVED),
                _ => ExitCode::from(FAILED),
            }
        }
    }
}

fn check_page(args: &Args) -> Result<(), CannotWrite> {
    args.report.page.as_deref().map_or(Ok(()), report::file::check)
}

fn start(args: &mut Args) -> Result<(), Failure> {
    let mut runtime = Builder::new_multi_thread();
    if let Some(threads) = args.threads {
        runtime.worker_threads(threads);
    }
    let runtime = runtime.enable_all().build().map_err(Failure::Runtime)?;
    args.keyspace.found = runtime.block_on(find_keyspace(args))?;
    runtime.block_on(find_queries(args))?;
    runtime.block_on(run(args, &mut Escaping(BufWriter::new(io::stdout()))))
}

/// Precedes all load: a mistyped name is an error at once.
async fn find_keyspace(args: &Args) -> Result<Option<KeyspaceInfo>, Failure> {
    if args.keyspace.name.is_none() {
        return Ok(None);
    }
    cluster::client(args).await?.current_keyspace().await.map(Some).map_err(Failure::Keyspace)
}

async fn find_queries(args: &mut Args) -> Result<(), Failure> {
    if !args.steps.is_empty() {
        let client = cluster::client(args).await?;
        if let Err(reason) = script::mark_queries(&mut args.steps, &client).await {
            say(&format!(
                "warning: all calls go through the log, since the plugin's methods are unknown: {reason}"
            ));
        }
    } else if args.keyspace.name.is_some()
        && cluster::client(args).await?.objects().describe().await.is_ok()
    {
        say("warning: this keyspace has objects: to call their methods, give --commands FILE");
    }
    Ok(())
}

/// Runs the phases one after the other and writes their figures to `out`, and then the page.
async fn run(args: &Args, out: &mut impl Write) -> Result<(), Failure> {
    let mut cluster = Cluster::connect(args).await?;
    for (endpoint, reason) in &cluster.unreachable {
        say(&format!("{endpoint} is left out: it does not answer ({reason})"));
    }
    let ledger = match args.data_set() {
        DataSet::Accounts => Some(Ledger::find(cluster::client(args).await?, args).await?),
        DataSet::Keys | DataSet::Records | DataSet::Balances | DataSet::Plugin => None,
    };
    let population = Population::new(args.keys as u64);
    let development_builds = builds::in_development(args).await;
    if let Some(notice) = build::notice(&development_builds) {
        say(&format!("warning: {notice}"));
    }
    let setup = Setup::new(args, &cluster, development_builds);
    if args.report.output == Output::Text {
        out.write_all(report::heading(&setup).as_bytes())?;
        out.flush()?;
    }
    let mut all = Vec::new();
    for (place, phase) in args.ops.iter().enumerate() {
        let loaded = args.ops[..place].iter().any(|earlier| earlier.reads());
        if phase.reads() && !loaded && !args.no_load {
            if let Some(ledger) = &ledger {
                say(&format!("opening {} accounts", args.keys));
                ledger.open_accounts().await?;
            } else {
                say(&format!("loading {} keys", args.keys));
                load::load_keys(args, *phase, &cluster).await?;
            }
        }
        cluster.begin_phase().await?;
        let watches = cluster::open_watches(args, &cluster.endpoints).await?;
        let tally = load::run_phase(args, *phase, &cluster, &population, watches).await;
        let figures = Figures::new(*phase, args.duration, tally);
        if args.report.output == Output::Text {
            out.write_all(report::row(&figures).as_bytes())?;
            out.flush()?;
        }
        all.push(figures);
    }
    let audited = match &ledger {
        Some(ledger) => ledger.audit().await.map(Some),
        None if args.data_set() == DataSet::Balances => {
            accounts::audit(args, &cluster).await.map(Some)
        }
        None => Ok(None),
    };
    // The figures are printed even if the audit could not be made.
    let audit = audited.as_ref().ok().copied().flatten();
    match (args.report.output, audit) {
        (Output::Json, _) => {
            writeln!(out, "{}", escape_json(&report::json(&setup, &all, audit).to_string()))?;
        }
        (Output::Text, Some(audit)) => out.write_all(report::audit_line(audit).as_bytes())?,
        (Output::Text, None) => {}
    }
    out.flush()?;
    verdict(&all, audited?)?;
    if let Some(path) = &args.report.page {
        report::file::replace(path, &report::page::render(&setup, &all, audit))?;
    }
    Ok(())
}

/// Whether a run that came to its end succeeded.
fn verdict(all: &[Figures], audit: Option<Audit>) -> Result<(), Failure> {
    if let Some(Audit { sum, deposited, .. }) = audit.filter(|audit| !audit.is_conserved()) {
        return Err(Failure::NotConserved { sum, deposited });
    }
    match all.iter().find(|figures| figures.operations == 0) {
        Some(figures) if figures.phase == Phase::Commands => Err(Failure::NoCommandDone),
        Some(figures) => Err(Failure::NothingDone(figures.phase.name())),
        None => Ok(()),
    }
}

/// Prints a message to stderr.
fn say(message: &str) {
    to_stderr(&escape(message));
}
