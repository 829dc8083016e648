//! Lets the programs of a test run compile each module once, in the folder `RAFTKV_SHARED_ARTIFACTS`.
//!
//! The folder holds machine code, so it needs the trust of the program itself. Nothing here prunes it.

use std::{
    env,
    fs::{self, File},
    io::Read,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use raft_kv_sandbox::{ModuleError, ModuleHash, PluginEngine, PluginModule, Prepared};

const VARIABLE: &str = "RAFTKV_SHARED_ARTIFACTS";

pub(super) fn folder() -> Option<PathBuf> {
    env::var_os(VARIABLE).filter(|folder| !folder.is_empty()).map(PathBuf::from)
}

/// Compiles a module, unless the folder has its artifact, or one of `others` has its code.
pub(super) fn artifact(
    engine: &PluginEngine,
    module: &[u8],
    limits: &str,
    others: impl IntoIterator<Item = File>,
) -> Result<Vec<u8>, ModuleError> {
    let program = env::current_exe().unwrap_or_default();
    let shared = Shared::of(&program, ModuleHash::of(module), limits);
    if let Some(artifact) = shared.as_ref().and_then(Shared::read) {
        return Ok(artifact);
    }
    let (_, artifact) = compile(engine, module, (&program, limits), others)?;
    shared.iter().for_each(|place| place.write(&artifact));
    Ok(artifact)
}

/// Gives a module and its artifact. Its code is compiled unless the folder or one of `others` has it.
pub(super) fn compile(
    engine: &PluginEngine,
    module: &[u8],
    (program, limits): (&Path, &str),
    others: impl IntoIterator<Item = impl Read>,
) -> Result<(PluginModule, Vec<u8>), ModuleError> {
    let prepared = Prepared::new(module)?;
    let shared = Shared::of(program, prepared.code_hash(), limits);
    let (module, vacant) = match shared.as_ref().and_then(Shared::read) {
        Some(artifact) => (prepared.compile(engine, [&artifact[..]])?, None),
        None => (prepared.compile(engine, others)?, shared),
    };
    let artifact = module.artifact()?;
    vacant.iter().for_each(|place| place.write(&artifact));
    Ok((module, artifact))
}

/// The place of one artifact. Other compilers of the same module or code wait until it is dropped.
struct Shared {
    path: PathBuf,
    _lock: File,
}

impl Shared {
    /// None without a usable folder. Other limits or another program get another place.
    fn of(program: &Path, hash: ModuleHash, limits: &str) -> Option<Self> {
        let folder = folder()?;
        let program = fs::metadata(program).ok()?;
        let built = program.mtime();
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
