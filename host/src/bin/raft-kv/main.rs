//! The node's program: reads its settings, starts a [`Node`], and stops it on
//! SIGTERM or SIGINT ([`stopping`]).
//!
//! Exit codes: 0 stopped as asked; 2 wrong usage; 3 the node could not start or
//! go on.

mod allocators;
mod offline;
mod privacy;
mod settings;
mod stopping;
mod traces;

use std::{
    io::Write,
    panic::{AssertUnwindSafe, catch_unwind},
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::Parser;
use raft_kv::{
    logging,
    node::{Node, NodeError, NodeOptions, check_config},
};
use raft_kv_engine::{COMPILE, compile_in_this_process};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

use settings::{Arguments, Settings};
use stopping::Stop;
use traces::Export;

/// Stack size of a request thread. Short queries run on it, but plugin code has its own stack.
const THREAD_STACK_BYTES: usize = 4 << 20;

/// Shutdown grace period for reads on blocking threads.
const LAST_READS: Duration = Duration::from_secs(1);

/// Minimum file descriptor limit. RocksDB, the Raft log and peer connections each need some, and
/// half are for clients.
const LEAST_FILES: u64 = 256;

const USAGE: u8 = 2;
const FAILED: u8 = 3;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    match arguments.next().as_deref() {
        Some(COMPILE) => return compile_in_this_process(&arguments.collect::<Vec<String>>()),
        Some(command) if offline::COMMANDS.contains(&command) => return offline::run(),
        _ => {}
    }
    allocators::tune();
    if let Err(error) = logging::start() {
        eprintln!("raft-kv: cannot start a thread: {error}");
        return ExitCode::from(FAILED);
    }
    let code = run();
    logging::flush();
    code
}

fn run() -> ExitCode {
    let settings = match Settings::load(Arguments::parse()) {
        Ok(settings) => settings,
        Err(error) => return complain(&error, USAGE),
    };
    logging::subscribe(&settings.log, settings.log_format);
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    if settings.print_config {
        let report = match checked_report(settings) {
            Ok(report) => report,
            Err(error) => return complain(&error.to_string(), USAGE),
        };
        return match std::io::stdout().write_all(report.as_bytes()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => complain(&format!("cannot print the settings: {error}"), FAILED),
        };
    }
    if let Err(error) = privacy::close(&settings.node.data_dir) {
        return complain(&error, FAILED);
    }
    if let Err(error) = raft_kv_common::failpoint::set_up(logging::flush) {
        return complain(&error, USAGE);
    }
    let stop = match Stop::listen() {
        Ok(stop) => stop,
        Err(error) => return complain(&format!("cannot listen to signals: {error}"), FAILED),
    };
    if let Err(error) = raise_file_limit() {
        return complain(&error, FAILED);
    }
    raft_kv_common::memory::limit_to(settings.memory_bytes, allocators::release);
    let runtime = Builder::new_multi_thread()
        .enable_all()
        .worker_threads(settings.server_threads)
        .thread_stack_size(THREAD_STACK_BYTES)
        .build();
    match runtime {
        Ok(runtime) => {
            // The hook has already logged a panic. Abort, so that no half-working node remains.
            let code = catch_unwind(AssertUnwindSafe(|| start(&runtime, settings, stop)));
            let code = code.unwrap_or_else(|_| logging::abort("raft-kv: stopping at once"));
            // Dropping the remaining connections releases the database, which must close before
            // exit.
            let began = Instant::now();
            runtime.shutdown_timeout(LAST_READS);
            if code == ExitCode::from(FAILED) {
                exit_beside_threads(FAILED);
            } else if code == ExitCode::SUCCESS && began.elapsed() >= LAST_READS {
                exit_beside_threads(0);
            }
            code
        }
        Err(error) => complain(&format!("cannot start the runtime: {error}"), FAILED),
    }
}

/// The output of `--print-config`.
fn checked_report(settings: Settings) -> Result<String, NodeError> {
    check_config(&settings.node)?;
    let mut options = NodeOptions::from(settings.node);
    options.endpoints_file = settings.endpoints_file;
    options.tenant_limits = settings.tenant_limits;
    let (file, mut report) = (options.check_files()?, settings.report);
    if !file.endpoints().is_empty() {
        report.push('\n');
        report.extend(file.endpoints().iter().map(|endpoint| format!("# endpoint {endpoint}\n")));
    }
    Ok(report)
}

/// Skips RocksDB's static destructors: a thread that still uses the database would abort the process.
fn exit_beside_threads(code: u8) -> ! {
    logging::flush();
    signal_hook::low_level::exit(code.into())
}

/// Raises the soft limit of open files to the hard limit. The low default is for legacy programs.
///
/// # Errors
/// If the limit is still too low for a node.
fn raise_file_limit() -> Result<(), String> {
    let limit = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    if let Err(error) = raised {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
    match getrlimit(Resource::Nofile).current {
        Some(files) if files < LEAST_FILES => Err(format!(
            "the limit of open files is {files}, and a node needs {LEAST_FILES} at least for its data and \
             its connections: raise it, with `ulimit -n {LEAST_FILES}` for instance"
        )),
        _ => Ok(()),
    }
}

fn start(runtime: &Runtime, mut settings: Settings, stop: Stop) -> ExitCode {
    let served = runtime.block_on(async {
        let export = Export::start(settings.traces.take(), &settings.node.node_id);
        let served = serve(settings, stop).await;
        if let Some(export) = export {
            export.finish().await;
        }
        served
    });
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let code = if error.is_usage() { USAGE } else { FAILED };
            complain(&error.to_string(), code)
        }
    }
}

async fn serve(settings: Settings, stop: Stop) -> Result<(), NodeError> {
    let node_id = settings.node.node_id.clone();
    let scheme = if settings.node.tls.clients.is_some() { "https" } else { "http" };
    let mut options = NodeOptions::from(settings.node);
    options.zone = settings.zone;
    options.await_restore = settings.await_restore;
    options.bootstrap_until = settings.bootstrap_until;
    options.endpoints_file = settings.endpoints_file;
    options.tenant_limits = settings.tenant_limits;
    options.history_time = settings.history_time;
    options.workflow_cache_bytes = settings.workflow_cache_bytes;
    let node = tokio::select! {
        node = Node::start_with(options) => node?,
        () = stop.clone().asked() => {
            tracing::info!("stopped before it served");
            return Ok(());
        }
    };
    stop.now_serving();
    tracing::info!("node {node_id} serves gRPC and HTTP on {}", node.address());
    if let Some(notice) = raft_kv_text::build::own_notice(&node_id) {
        tracing::info!("{notice}");
    }
    tracing::info!("the console is at {scheme}://{}/console/", node.published_address());
    node.serve(stop.asked()).await?;
    tracing::info!("stopped");
    Ok(())
}

/// Logs the error on one line, and returns the exit code.
fn complain(message: &str, code: u8) -> ExitCode {
    let line: Vec<&str> = message.lines().map(str::trim).collect();
    logging::last_words(&format!("raft-kv: {}", line.join(" ")));
    ExitCode::from(code)
}
