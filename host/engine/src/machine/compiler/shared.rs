//! Lets the nodes of a test run compile each module once, in the folder `RAFTKV_SHARED_ARTIFACTS`.
//!
//! The folder holds machine code, so it needs the trust of the program itself. Nothing here prunes it.

use std::{
    env,
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::PathBuf,
};

use crate::wasm::ModuleHash;

const VARIABLE: &str = "RAFTKV_SHARED_ARTIFACTS";

/// The place of one artifact. Other compilers of the same module wait until it is dropped.
pub(super) struct Shared {
    path: PathBuf,
    _lock: File,
}

impl Shared {
    /// None without a usable folder. Other limits or another program get another place.
    pub fn of(module: &[u8], limits: &str) -> Option<Self> {
        let folder = PathBuf::from(env::var_os(VARIABLE).filter(|folder| !folder.is_empty())?);
        let program = env::current_exe().and_then(fs::metadata).ok()?;
        let (hash, built) = (ModuleHash::of(module), program.mtime());
        let path = folder.join(format!("{hash}-{limits}-{}-{built}", program.ino()));
        let lock = File::create(path.with_extension("lock")).ok()?;
        lock.lock().ok()?;
        Some(Shared { path, _lock: lock })
    }

    pub fn read(&self) -> Option<Vec<u8>> {
        fs::read(&self.path).ok()
    }

    /// After a failure the next compiler does the work again.
    pub fn write(&self, code: &[u8]) {
        let draft = self.path.with_extension("draft");
        let _ = fs::write(&draft, code).and_then(|()| fs::rename(&draft, &self.path));
    }
}
