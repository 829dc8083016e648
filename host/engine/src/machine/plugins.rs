//! The plugin modules a node holds: files named by their SHA-256, and the compiled code of those in use.

mod idle;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use raft_kv_common::files::create_folder_durably;
use raft_kv_sandbox::{
    HostError, ModuleError, ModuleHash, PluginEngine, PluginModule, check_wanted,
};
use raft_kv_storage::{PluginId, draft_of, write_durably};
use tokio::sync::Notify;

use super::{
    compiler::{CompileError, Compiler, Job},
    meter::PluginMeter,
    shipped_plugin,
};

/// Back-off after a failed load: the longer of this duration and this multiple of the load's time.
const TRY_AGAIN_AFTER: Duration = Duration::from_millis(500);
const TRY_AGAIN_TIMES: u32 = 10;

/// Why a plugin can not be used.
#[derive(Debug, thiserror::Error)]
pub enum PluginFileError {
    /// The file can not be read or written.
    #[error("cannot access the plugin file {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// The module is invalid.
    #[error("the plugin in {path} cannot be used: {source}")]
    Module {
        /// The file, or the module's name.
        path: PathBuf,
        source: ModuleError,
    },
    /// The module passed validation but failed to compile.
    #[error("the plugin in {path} cannot be used: {source}")]
    Compile {
        /// The file, or the module's name.
        path: PathBuf,
        source: Box<CompileError>,
    },
    /// The file's content changed since it was stored.
    #[error(
        "the plugin file {path} is damaged: its SHA-256 is not its name; put the module back with the same content"
    )]
    Damaged { path: PathBuf },
    /// The sandbox can not be set up.
    #[error(transparent)]
    Engine(#[from] HostError),
}

/// The executors that a node's threads use.
#[derive(Clone, Copy, Debug)]
pub struct ExecutorCounts {
    pub(super) required: usize,
    /// For the threads of the keyspaces other than `default`, which otherwise share the appliers' executors.
    pub(super) optional: usize,
    /// For spreading one keyspace's commands and short queries over the cores.
    pub(super) extra: usize,
}

/// The folder of plugin modules, with their compiled code and counters.
pub struct PluginStore {
    folder: PathBuf,
    engine: PluginEngine,
    compiler: Compiler,
    /// The number of slots of the keyspace `default`; 0 if it was not set.
    default_slots: u32,
    /// Held while a module is added, compiled or removed: one at a time.
    compiling: Mutex<()>,
    loaded: Mutex<Loaded>,
    /// Tells that a background load has failed.
    lacking: AssertUnwindSafe<Notify>,
}

#[derive(Default)]
struct Loaded {
    modules: BTreeMap<PluginId, PluginModule>,
    meters: BTreeMap<PluginId, Arc<PluginMeter>>,
    /// Modules that are not loaded, but whose files were verified.
    whole: BTreeSet<PluginId>,
    /// Modules that are loaded, and whose files were last found damaged or unreadable.
    damaged: BTreeSet<PluginId>,
    /// Modules requested for background loading.
    awaited: BTreeMap<PluginId, Attempt>,
    /// Modules whose own file was verified, with or without compiled code.
    intact: BTreeSet<PluginId>,
    /// Modules that are known to have no compiled code.
    released: BTreeSet<PluginId>,
    /// When each module was last asked for.
    asked: BTreeMap<PluginId, Instant>,
}

/// The state of a background load.
enum Attempt {
    UnderWay { since: Instant },
    Failed { reason: String, try_again: Instant },
}

/// Whether a module can be run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    Ready,
    /// It is being loaded, or compiled.
    UnderWay,
    /// Loading failed for this reason, and will be retried.
    Failed(String),
}

impl PluginStore {
    /// Opens `folder`, creating it if necessary. `executors` bounds the concurrent executors.
    pub fn open(
        folder: PathBuf,
        executors: ExecutorCounts,
        compiler: Compiler,
    ) -> Result<Self, PluginFileError> {
        create_folder_durably(&folder)
            .map_err(|source| PluginFileError::Io { path: folder.clone(), source })?;
        Ok(PluginStore {
            folder,
            engine: PluginEngine::with_extra(
                executors.required,
                executors.optional,
                executors.extra,
            )?,
            compiler,
            default_slots: 0,
            compiling: Mutex::default(),
            loaded: Mutex::default(),
            lacking: AssertUnwindSafe::default(),
        })
    }

    /// Sets the lines that a module may log each second, for modules that are loaded afterwards.
    #[must_use]
    pub fn with_log_lines(mut self, per_second: u32) -> Self {
        self.engine.log_lines_per_second = per_second;
        self
    }

    /// The latest log lines of all modules.
    pub fn recent_lines(&self) -> &raft_kv_sandbox::RecentLines {
        &self.engine.recent_lines
    }

    /// The use of the methods of all modules.
    pub fn method_counts(&self) -> &raft_kv_sandbox::MethodCounts {
        &self.engine.method_counts
    }

    /// Sets the number of slots of the keyspace `default` for `in_slot`: its shards' records say 0.
    #[must_use]
    pub fn with_slots(self, default_slots: u32) -> Self {
        self.engine.set_slot_rule(move |key, slots| {
            raft_kv_topology::slot_of(key, if slots == 0 { default_slots } else { slots }).0
        });
        PluginStore { default_slots, ..self }
    }

    pub(super) fn default_slots(&self) -> u32 {
        self.default_slots
    }

    /// The engine that the store's modules run on.
    pub fn engine(&self) -> &PluginEngine {
        &self.engine
    }

    /// Checks, stores and compiles a module, durably. One that is refused is not kept.
    pub fn add(&self, bytes: &[u8], origin: &Path) -> Result<PluginId, PluginFileError> {
        self.add_wanted(bytes, origin, &|| true)
    }

    /// [`PluginStore::add`], cancelled as soon as `is_wanted` returns false.
    pub fn add_wanted(
        &self,
        bytes: &[u8],
        origin: &Path,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<PluginId, PluginFileError> {
        check_wanted(bytes, is_wanted)
            .map_err(|source| PluginFileError::Module { path: origin.to_owned(), source })?;
        let ModuleHash(id) = ModuleHash::of(bytes);
        if self.loaded(&id).is_some() && self.bytes(&id).is_ok() {
            return Ok(id);
        }
        // Held until the module is stored or cleaned up: another caller may add the same one.
        let turn = self.compiling.lock();
        let path = self.path(&id);
        let error = |source| PluginFileError::Io { path: path.clone(), source };
        let was_here = fs::read(&path).is_ok_and(|stored| stored == bytes);
        if !was_here {
            self.write(&id, bytes).map_err(error)?;
        }
        match self.get_in_turn(&turn, &id, is_wanted) {
            Ok(_) => Ok(id),
            Err(refusal) => {
                if !was_here {
                    self.remove_files(&id);
                }
                Err(match refusal {
                    PluginFileError::Compile { source, .. } => {
                        PluginFileError::Compile { path: origin.to_owned(), source }
                    }
                    other => other,
                })
            }
        }
    }

    /// A stored module, compiled.
    pub fn module(&self, id: &PluginId) -> Result<PluginModule, PluginFileError> {
        self.loaded.lock().asked.insert(*id, Instant::now());
        match self.loaded(id) {
            Some(module) => Ok(module),
            None => self.get_in_turn(&self.compiling.lock(), id, &|| true),
        }
    }

    /// [`PluginStore::module`], but also verifies the file of a module that is already loaded.
    pub fn module_with_file(&self, id: &PluginId) -> Result<PluginModule, PluginFileError> {
        let module = self.module(id)?;
        if let Err(error) = self.bytes(id) {
            let _turn = self.compiling.lock();
            self.put_back(id).ok_or(error)?;
        }
        Ok(module)
    }

    fn write(&self, id: &PluginId, bytes: &[u8]) -> io::Result<()> {
        write_durably(&self.path(id), bytes)?;
        self.loaded.lock().damaged.remove(id);
        Ok(())
    }

    fn get_in_turn(
        &self,
        _turn: &MutexGuard<'_, ()>,
        id: &PluginId,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<PluginModule, PluginFileError> {
        if let Some(module) = self.loaded(id) {
            return Ok(module);
        }
        let bytes = self.bytes(id).or_else(|error| self.put_back(id).ok_or(error))?;
        self.loaded.lock().released.remove(id);
        let module = match self.load(id, &bytes) {
            Some(module) => module,
            None => self.compile(id, &bytes, is_wanted)?,
        };
        let mut loaded = self.loaded.lock();
        loaded.modules.insert(*id, module.clone());
        loaded.asked.insert(*id, Instant::now());
        Ok(module)
    }

    /// Restores a missing or damaged file, if `id` names a shipped module.
    fn put_back(&self, id: &PluginId) -> Option<Vec<u8>> {
        let path = self.path(id);
        let module = shipped_plugin(id)?;
        tracing::warn!("the plugin file {} was gone or damaged, and is put back", path.display());
        self.write(id, module).ok()?;
        Some(module.to_vec())
    }

    /// Loads the cached artifact, if it is still compatible.
    fn load(&self, id: &PluginId, bytes: &[u8]) -> Option<PluginModule> {
        let path = self.artifact_path(id);
        let artifact = fs::read(&path).ok()?;
        match PluginModule::load(&self.engine, bytes, &artifact) {
            Ok(module) => Some(module),
            Err(error) => {
                tracing::info!("{} is not used: {error}; compiling anew", path.display());
                None
            }
        }
    }

    fn compile(
        &self,
        id: &PluginId,
        bytes: &[u8],
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<PluginModule, PluginFileError> {
        let (path, artifact_path) = (self.path(id), self.artifact_path(id));
        let started = Instant::now();
        let refused = |error: CompileError| PluginFileError::Compile {
            path: path.clone(),
            source: Box::new(error),
        };
        let job = Job { module: &path, artifact: &artifact_path, is_wanted };
        self.compiler.compile(&self.engine, &job).map_err(refused)?;
        let artifact = fs::read(&artifact_path)
            .map_err(|source| PluginFileError::Io { path: artifact_path, source })?;
        let module = PluginModule::load(&self.engine, bytes, &artifact);
        let module = module.map_err(|error| refused(CompileError::Process(error.to_string())))?;
        let milliseconds = started.elapsed().as_millis();
        tracing::info!("compiled plugin {module} in {milliseconds} ms");
        Ok(module)
    }

    /// A module that is compiled already.
    pub fn loaded(&self, id: &PluginId) -> Option<PluginModule> {
        self.loaded.lock().modules.get(id).cloned()
    }

    /// Whether a module is ready to run. If not, it is loaded on a background thread, from `spare`
    /// if it is not stored here, and the caller polls again.
    pub(super) fn prepare(self: &Arc<Self>, id: &PluginId, spare: Option<PathBuf>) -> Readiness {
        let mut loaded = self.loaded.lock();
        loaded.asked.insert(*id, Instant::now());
        if loaded.modules.contains_key(id) {
            loaded.awaited.remove(id);
            return Readiness::Ready;
        }
        match loaded.awaited.get(id) {
            Some(Attempt::UnderWay { .. }) => return Readiness::UnderWay,
            Some(Attempt::Failed { reason, try_again }) if Instant::now() < *try_again => {
                return Readiness::Failed(reason.clone());
            }
            _ => {}
        }
        loaded.awaited.insert(*id, Attempt::UnderWay { since: Instant::now() });
        drop(loaded);
        let (store, wanted) = (Arc::clone(self), *id);
        let load = move || store.load_awaited(&wanted, spare);
        if let Err(error) = thread::Builder::new().name("plugin".to_owned()).spawn(load) {
            self.note_failure(id, &error, Duration::ZERO);
        }
        Readiness::UnderWay
    }

    fn load_awaited(&self, id: &PluginId, spare: Option<PathBuf>) {
        let started = Instant::now();
        let from_spare = |path: PathBuf| {
            let bytes = fs::read(&path).map_err(|source| PluginFileError::Io { path, source })?;
            self.add(&bytes, Path::new("a snapshot"))
        };
        let mut outcome = self.module(id);
        if outcome.is_err()
            && let Some(path) = spare
        {
            outcome = from_spare(path).and_then(|_| self.module(id));
        }
        match outcome {
            Ok(_) => drop(self.loaded.lock().awaited.remove(id)),
            Err(error) => self.note_failure(id, &error, started.elapsed()),
        }
    }

    fn note_failure(&self, id: &PluginId, error: &dyn std::error::Error, took: Duration) {
        let try_again = Instant::now() + TRY_AGAIN_AFTER.max(took * TRY_AGAIN_TIMES);
        let attempt = Attempt::Failed { reason: error.to_string(), try_again };
        let mut loaded = self.loaded.lock();
        loaded.awaited.insert(*id, attempt);
        // Its file may have been damaged since it was verified.
        loaded.whole.remove(id);
        self.lacking.notify_one();
    }

    /// Whether a module is stored here, intact, and compiled by this engine.
    pub fn has(&self, id: &PluginId) -> bool {
        if let Some(known) = self.known_to_have(id) {
            return known;
        }
        let fits =
            |file: fs::File| PluginModule::artifact_fits(&self.engine, ModuleHash(*id), file);
        let is_whole =
            fs::File::open(self.artifact_path(id)).is_ok_and(fits) && self.bytes(id).is_ok();
        if is_whole {
            self.loaded.lock().whole.insert(*id);
        }
        is_whole
    }

    /// The answer of [`PluginStore::has`], if it requires no reading of files.
    pub fn known_to_have(&self, id: &PluginId) -> Option<bool> {
        let loaded = self.loaded.lock();
        let is_known = loaded.modules.contains_key(id) || loaded.whole.contains(id);
        is_known.then(|| !loaded.damaged.contains(id))
    }

    /// A stored module as it was added. After a failure [`PluginStore::has`] is false, so that the
    /// module is fetched again.
    pub fn bytes(&self, id: &PluginId) -> Result<Vec<u8>, PluginFileError> {
        let bytes = self.read(id);
        let mut loaded = self.loaded.lock();
        if bytes.is_ok() {
            loaded.damaged.remove(id);
            loaded.intact.insert(*id);
        } else {
            loaded.intact.remove(id);
            loaded.whole.remove(id);
            if loaded.modules.contains_key(id) {
                loaded.damaged.insert(*id);
            }
        }
        bytes
    }

    fn read(&self, id: &PluginId) -> Result<Vec<u8>, PluginFileError> {
        let path = self.path(id);
        let bytes =
            fs::read(&path).map_err(|source| PluginFileError::Io { path: path.clone(), source })?;
        match ModuleHash::of(&bytes).0 == *id {
            true => Ok(bytes),
            false => Err(PluginFileError::Damaged { path }),
        }
    }

    /// Forgets a module and removes its files.
    pub fn remove(&self, id: &PluginId) {
        let _turn = self.compiling.lock();
        let mut loaded = self.loaded.lock();
        let _module = loaded.unload(id);
        loaded.released.remove(id);
        drop(loaded);
        self.remove_files(id);
    }

    fn remove_files(&self, id: &PluginId) {
        remove_with_draft(self.artifact_path(id));
        remove_with_draft(self.path(id));
        self.loaded.lock().intact.remove(id);
    }

    /// The plugins that are stored here.
    pub fn stored(&self) -> Vec<PluginId> {
        let Ok(entries) = fs::read_dir(&self.folder) else { return Vec::new() };
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let ids = names.filter_map(|name| {
            let hash = name.strip_suffix(".wasm")?;
            (hash.len() == 64).then(|| plugin_id(hash))
        });
        ids.collect()
    }

    /// A plugin's counters, created on first use.
    pub(super) fn meter(&self, id: &PluginId) -> Arc<PluginMeter> {
        Arc::clone(self.loaded.lock().meters.entry(*id).or_default())
    }

    /// The counters of each loaded plugin that has any.
    pub fn meters(&self) -> Vec<(PluginModule, Arc<PluginMeter>)> {
        let loaded = self.loaded.lock();
        let counted = loaded
            .meters
            .iter()
            .filter_map(|(id, meter)| Some((loaded.modules.get(id)?.clone(), Arc::clone(meter))));
        counted.collect()
    }

    fn path(&self, id: &PluginId) -> PathBuf {
        self.folder.join(format!("{}.wasm", ModuleHash(*id)))
    }

    fn artifact_path(&self, id: &PluginId) -> PathBuf {
        self.folder.join(format!("{}.compiled", ModuleHash(*id)))
    }
}

/// Removes a file, also if it is partly written.
fn remove_with_draft(path: PathBuf) {
    for path in [draft_of(&path), path] {
        if let Err(error) = fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot remove {}: {error}", path.display());
        }
    }
}

/// Parses a module's hash from hex.
pub fn plugin_id(sha256: &str) -> PluginId {
    let mut id = PluginId::default();
    let (digits, _) = sha256.as_bytes().as_chunks::<2>();
    for (byte, digits) in id.iter_mut().zip(digits) {
        let text = std::str::from_utf8(digits).unwrap_or_default();
        *byte = u8::from_str_radix(text, 16).unwrap_or_default();
    }
    id
}
