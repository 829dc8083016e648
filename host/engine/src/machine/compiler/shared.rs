//! Lets the nodes of a test run compile each module once, in the folder `RAFTKV_SHARED_ARTIFACTS`.
//!
//! The folder holds machine code, so it needs the trust of the program itself. Nothing here prunes it.

use std::{
    env,
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::PathBuf,
};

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
    let shared = Shared::of(module, limits);
    if let Some(code) = shared.as_ref().and_then(Shared::read) {
        return Ok(code);
    }
    let code = PluginModule::compile(engine, module)?.artifact()?;
    shared.iter().for_each(|place| place.write(&code));
    Ok(code)
}

/// The place of one artifact. Other compilers of the same module wait until it is dropped.
struct Shared {
    path: PathBuf,
    _lock: File,
}

impl Shared {
    /// None without a usable folder. Other limits or another program get another place.
    fn of(module: &[u8], limits: &str) -> Option<Self> {
        let folder = folder()?;
        let program = env::current_exe().and_then(fs::metadata).ok()?;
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
