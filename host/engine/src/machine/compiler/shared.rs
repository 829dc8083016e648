//! Lets the programs of a test run compile each module once, in the folder `RAFTKV_SHARED_ARTIFACTS`.
//!
//! The folder holds machine code, so it needs the trust of the program itself. Nothing here prunes it.

use std::{
    env,
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::CompileLimits;
use crate::wasm::{ModuleError, ModuleHash, PluginEngine, PluginModule};

const VARIABLE: &str = "RAFTKV_SHARED_ARTIFACTS";

pub(super) fn folder() -> Option<PathBuf> {
    env::var_os(VARIABLE).filter(|folder| !folder.is_empty()).map(PathBuf::from)
}

/// Compiles a module, unless the folder has its machine code.
pub(super) fn artifact(
    engine: &PluginEngine,
    module: &[u8],
    limits: &str,
) -> Result<Vec<u8>, ModuleError> {
    let shared = env::current_exe().ok().and_then(|program| Shared::of(&program, module, limits));
    if let Some(code) = shared.as_ref().and_then(Shared::read) {
        return Ok(code);
    }
    let code = PluginModule::compile(engine, module)?.artifact()?;
    shared.iter().for_each(|place| place.write(&code));
    Ok(code)
}

/// Compiles a module in a tool. In a test run, it shares the machine code with the node's program beside it.
///
/// # Errors
/// If the module is refused.
pub fn compile_in_tool(engine: &PluginEngine, bytes: &[u8]) -> Result<PluginModule, ModuleError> {
    let CompileLimits { memory_bytes, cpu_seconds } = CompileLimits::default();
    let limits = format!("{memory_bytes}-{cpu_seconds}");
    let node = env::current_exe().ok().map(|tool| tool.with_file_name("raft-kv"));
    let Some(shared) = node.and_then(|node| Shared::of(&node, bytes, &limits)) else {
        return PluginModule::compile(engine, bytes);
    };
    if let Some(Ok(module)) = shared.read().map(|code| PluginModule::load(engine, bytes, &code)) {
        return Ok(module);
    }
    let module = PluginModule::compile(engine, bytes)?;
    shared.write(&module.artifact()?);
    Ok(module)
}

/// The place of one artifact. Other compilers of the same module wait until it is dropped.
struct Shared {
    path: PathBuf,
    _lock: File,
}

impl Shared {
    /// None without a usable folder. Other limits or another program get another place.
    fn of(program: &Path, module: &[u8], limits: &str) -> Option<Self> {
        let folder = folder()?;
        let program = fs::metadata(program).ok()?;
        let (hash, built) = (ModuleHash::of(module), program.mtime());
        let path = folder.join(format!("{hash}-{limits}-{}-{built}", program.ino()));
        let lock = File::create(path.with_extension("lock")).ok()?;
        lock.lock().ok()?;
        Some(Shared { path, _lock: lock })
    }

    fn read(&self) -> Option<Vec<u8>> {
        fs::read(&self.path).ok()
    }

    /// After a failure the next compiler does the work again.
    fn write(&self, code: &[u8]) {
        let draft = self.path.with_extension("draft");
        let _ = fs::write(&draft, code).and_then(|()| fs::rename(&draft, &self.path));
    }
}
