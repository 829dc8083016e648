//! Compiles modules in a tool. One run meets the same code several times: with and without its interface, or
//! as an interpreter with and without its program. So the latest module's machine code is kept.

use std::{env, fs::File, io::Read};

use parking_lot::Mutex;
use raft_kv_sandbox::{ModuleError, PluginEngine, PluginModule};

use super::{CompileLimits, shared};

static LATEST_ARTIFACT: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// Compiles a module in a tool. In a test run, it shares the machine code with the node's program beside it.
///
/// # Errors
/// If the module is refused.
pub fn compile_in_tool(engine: &PluginEngine, bytes: &[u8]) -> Result<PluginModule, ModuleError> {
    compile_in_tool_with(engine, bytes, None)
}

/// The same, with an artifact of an earlier run, which may have the same code.
///
/// # Errors
/// If the module is refused.
pub fn compile_in_tool_with(
    engine: &PluginEngine,
    bytes: &[u8],
    earlier: Option<File>,
) -> Result<PluginModule, ModuleError> {
    let CompileLimits { memory_bytes, cpu_seconds } = CompileLimits::default();
    let limits = format!("{memory_bytes}-{cpu_seconds}");
    let node = env::current_exe().unwrap_or_default().with_file_name("raft-kv");
    let mut latest = LATEST_ARTIFACT.lock();
    let mut others: Vec<Box<dyn Read>> = vec![Box::new(&latest[..])];
    others.extend(earlier.map(|file| Box::new(file) as _));
    let (module, artifact) = shared::compile(engine, bytes, (&node, &limits), others)?;
    *latest = artifact;
    Ok(module)
}
