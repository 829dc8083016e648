//! Compiles modules in a child process with time and memory limits, so that a module which exhausts
//! the compiler cannot take down the node.

mod shared;
mod tool;

use std::{
    fs,
    io::{self, Read},
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitCode, Stdio},
    thread,
    time::{Duration, Instant},
};

use raft_kv_common::bounds::Bound;
use raft_kv_sandbox::{ModuleError, PluginEngine};
use raft_kv_storage::{open_parent, write_durably};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

pub use tool::{compile_in_tool, compile_in_tool_with};

/// The subcommand that compiles a module: `raft-kv compile-plugin MODULE ARTIFACT`, followed by the
/// limits in bytes and seconds.
pub const COMPILE: &str = "compile-plugin";

/// Exit code for a refused module. The reason is on standard error.
const REFUSED: u8 = 1;
/// Exit code for a failure that is not the module's fault.
const FAILED: u8 = 3;

/// Address space of the program itself, its threads' stacks and what their allocators reserve.
const OWN_BYTES: u64 = 3 << 29;
/// Threads that compile. Each reserves about 66 MiB of [`OWN_BYTES`], so there cannot be one for each CPU.
const MAX_THREADS: usize = 4;
/// Interval for polling whether the process has exited.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// Extra wall-clock time allowed for waiting for a CPU.
const PATIENCE: Duration = Duration::from_secs(30);
/// The maximum read from the process's standard error.
const MAX_COMPLAINT_BYTES: u64 = 4 << 10;

/// Resource limits for compiling one module.
#[derive(Clone, Copy, Debug)]
pub struct CompileLimits {
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// Seconds of processor time, on all cores together.
    pub cpu_seconds: u64,
}

impl Default for CompileLimits {
    fn default() -> Self {
        CompileLimits { memory_bytes: 2 << 30, cpu_seconds: 60 }
    }
}

/// Where modules are compiled.
#[derive(Clone, Debug)]
pub enum Compiler {
    /// In this process, without limits. For programs that are not the node's.
    Here,
    /// In a process of its own.
    Process {
        /// The node's program.
        program: PathBuf,
        limits: CompileLimits,
    },
}

/// Why a module was not compiled.
#[derive(Debug, thiserror::Error)]
pub enum CompileError {
    /// The module is invalid.
    #[error(transparent)]
    Refused(#[from] ModuleError),
    /// The child process refused the module, with this message.
    #[error("{0}")]
    Complaint(String),
    /// Compilation exceeded a limit or crashed.
    #[error(
        "compiling it took more than {} s of processor time or {} MiB of memory, or crashed the \
         compiler ({how}): split its largest functions, or build it with less inlining \
         (compile-cpu-seconds, compile-memory-bytes)",
        limits.cpu_seconds, limits.memory_bytes >> 20
    )]
    TooMuch {
        /// The exit status and error output.
        how: String,
        limits: CompileLimits,
    },
    /// The process could not start, or failed for a reason unrelated to the module.
    #[error("the process that compiles could not do its work: {0}")]
    Process(String),
    /// Compilation was cancelled.
    #[error("nobody waits for it any more")]
    Abandoned,
}

impl CompileError {
    /// Whether the module is to blame, and not the node.
    pub fn is_refusal(&self) -> bool {
        !matches!(self, CompileError::Process(_) | CompileError::Abandoned)
    }
}

/// A compilation request.
pub(super) struct Job<'a> {
    /// The module's file.
    pub(super) module: &'a Path,
    /// The path to which the artifact is durably written.
    pub(super) artifact: &'a Path,
    /// Returns false to cancel the job.
    pub(super) is_wanted: &'a dyn Fn() -> bool,
}

impl Compiler {
    pub(super) fn compile(&self, engine: &PluginEngine, job: &Job<'_>) -> Result<(), CompileError> {
        let Job { module, artifact, is_wanted } = *job;
        let failed = |what: &str, error: &dyn std::fmt::Display| {
            CompileError::Process(format!("{what}: {error}"))
        };
        match self {
            Compiler::Here => {
                let bytes = fs::read(module).map_err(|e| failed("the module's file", &e))?;
                let code = shared::artifact(engine, &bytes, "here", artifacts_beside(artifact))?;
                write_durably(artifact, &code).map_err(|e| failed("the artifact's file", &e))
            }
            Compiler::Process { program, limits } => {
                let child = Command::new(program)
                    .arg(COMPILE)
                    .args([module, artifact])
                    .arg(limits.memory_bytes.to_string())
                    .arg(limits.cpu_seconds.to_string())
                    .stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(Stdio::piped())
                    .spawn();
                let what = format!("cannot run the node's program {}", program.display());
                let child = child.map_err(|error| failed(&what, &error))?;
                wait(child, *limits, is_wanted)
            }
        }
    }
}

/// The artifacts of the node's modules, one of which may have the same code.
fn artifacts_beside(artifact: &Path) -> impl Iterator<Item = fs::File> {
    let entries = artifact.parent().and_then(|folder| fs::read_dir(folder).ok());
    let paths = entries.into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension() == artifact.extension()).flat_map(fs::File::open)
}

/// Waits for the process. Kills it on timeout or cancellation.
fn wait(
    mut child: Child,
    limits: CompileLimits,
    is_wanted: &dyn Fn() -> bool,
) -> Result<(), CompileError> {
    let end = |mut child: Child| {
        // The kill may fail if the process has already exited.
        let _ = child.kill();
        let _ = child.wait();
    };
    // Allow for CPU contention.
    let patience = 4 * Duration::from_secs(limits.cpu_seconds) + PATIENCE;
    let deadline = Instant::now() + patience;
    let status = loop {
        match child.try_wait() {
            Ok(Some(status)) => break status,
            Ok(None) if !is_wanted() => {
                end(child);
                return Err(CompileError::Abandoned);
            }
            Ok(None) if Instant::now() < deadline => thread::sleep(LOOK_EVERY),
            Ok(None) => {
                end(child);
                return Err(CompileError::Process(format!(
                    "it did not get {} s of processor time within {} s",
                    limits.cpu_seconds,
                    patience.as_secs()
                )));
            }
            Err(error) => return Err(CompileError::Process(error.to_string())),
        }
    };
    let mut said = Vec::new();
    if let Some(errors) = child.stderr.take() {
        // The error output is best effort.
        let _ = errors.take(MAX_COMPLAINT_BYTES).read_to_end(&mut said);
    }
    let said = String::from_utf8_lossy(&said);
    let said = said.trim();
    let how = match said.split_whitespace().collect::<Vec<_>>().join(" ") {
        words if words.is_empty() => status.to_string(),
        words => format!("{status}: {words}"),
    };
    match status.code() {
        Some(0) => Ok(()),
        Some(code) if code == i32::from(REFUSED) => Err(CompileError::Complaint(said.to_owned())),
        Some(code) if code == i32::from(FAILED) => Err(CompileError::Process(said.to_owned())),
        // Killed by the OOM killer or an operator.
        _ if status.signal().is_some_and(is_from_outside) => {
            Err(CompileError::Process(format!("it was killed: {how}")))
        }
        _ => {
            match status.signal() == Some(Signal::XCPU.as_raw()) {
                true => Bound::CompileCpuSeconds.reached(),
                false => Bound::CompileMemoryBytes.reached(),
            }
            Err(CompileError::TooMuch { how, limits })
        }
    }
}

/// Whether a signal came from outside, so that the module is not at fault.
fn is_from_outside(signal: i32) -> bool {
    [Signal::KILL, Signal::TERM, Signal::INT, Signal::HUP].iter().any(|own| own.as_raw() == signal)
}

/// Entry point of the child process. `arguments` are those after [`COMPILE`].
pub fn compile_in_this_process(arguments: &[String]) -> ExitCode {
    let [module, artifact, memory_bytes, cpu_seconds] = arguments else {
        eprintln!("{COMPILE} is the node's own affair: try `raft-kv-plugin check`");
        return ExitCode::from(2);
    };
    let work = || -> Result<Result<(), ModuleError>, Box<dyn std::error::Error>> {
        confine(memory_bytes.parse()?, cpu_seconds.parse()?)?;
        start_threads()?;
        let bytes = fs::read(module)?;
        let limits = format!("{memory_bytes}-{cpu_seconds}");
        let others = artifacts_beside(Path::new(artifact));
        Ok(match shared::artifact(&PluginEngine::for_compiling()?, &bytes, &limits, others) {
            Ok(code) => {
                write_in_turn(Path::new(artifact), &code)?;
                Ok(())
            }
            Err(error) => Err(error),
        })
    };
    match work() {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(refusal)) => {
            eprintln!("{refusal}");
            ExitCode::from(REFUSED)
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(FAILED)
        }
    }
}

/// Starts the pool that wasmtime compiles on. Left to itself, it would panic if it got no threads.
fn start_threads() -> Result<(), String> {
    let threads = thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    let started = rayon_core::ThreadPoolBuilder::new().num_threads(threads).build_global();
    started.map_err(|error| {
        format!("cannot start {threads} threads: {error}; check the limit of processes (ulimit -u)")
    })
}

/// Writes an artifact while its folder is locked. The compiler of a killed node keeps running, and
/// would share its temporary file with the restarted node's compiler.
fn write_in_turn(artifact: &Path, code: &[u8]) -> io::Result<()> {
    let folder = open_parent(artifact)?;
    // A file system without locks on folders is still good for one compiler.
    let _ = folder.lock();
    write_durably(artifact, code)
}

/// Sets this process's resource limits and lowers its priority.
fn confine(memory_bytes: u64, cpu_seconds: u64) -> Result<(), rustix::io::Errno> {
    // The node's own limits cannot be raised.
    let limit = |resource: Resource, first: u64, second: u64| {
        let inherited = getrlimit(resource).maximum.unwrap_or(u64::MAX);
        let [current, maximum] = [first, second].map(|most| Some(most.min(inherited)));
        setrlimit(resource, Rlimit { current, maximum })
    };
    let bytes = OWN_BYTES.saturating_add(memory_bytes);
    limit(Resource::As, bytes, bytes)?;
    // The hard limit sends SIGKILL, which looks external, so the soft limit must end the process.
    limit(Resource::Cpu, cpu_seconds, cpu_seconds.saturating_add(5))?;
    limit(Resource::Core, 0, 0)?;
    // Other nodes wait for a shared artifact, and the busy ones among them would starve its compiler.
    if shared::folder().is_none() {
        rustix::process::nice(10)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_has_the_last_words_of_the_process() {
        for (ending, is_refusal) in [("exit 101", true), ("exit 3", false), ("kill $$", false)] {
            let script = format!("printf 'out of luck\\n\\377' >&2; {ending}");
            let child = Command::new("sh").args(["-c", &script]).stderr(Stdio::piped()).spawn();
            let error = wait(child.unwrap(), CompileLimits::default(), &|| true).unwrap_err();
            assert!(error.to_string().contains("out of luck"), "{ending}: {error}");
            assert_eq!(error.is_refusal(), is_refusal, "{ending}");
        }
    }
}
