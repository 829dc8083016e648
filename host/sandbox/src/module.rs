//! A module that passed all checks and is compiled, ready to be instantiated.

use std::fmt;
use std::sync::{Arc, OnceLock};

use sha2::{Digest, Sha256};

use super::backtrace::Probe;
use super::check::{self, ModuleInfo};
use super::declared::Declared;
use super::engine::{FEATURES, PluginEngine};
use super::error::{HostError, ModuleError, PluginFailure};
use super::instrument::instrument;
use super::linked::Linked;
use super::log::PluginLog;
use super::manifest::Manifest;
use super::methods::MethodMeter;
use super::origin::Origin;
use super::prepared::Prepared;
use super::sections::{custom_section, has_named_timers};
use super::stand_in::StandIn;
use super::validate::{Halt, validate};

/// [`PluginModule::reuses_instances`] of a module that is not compiled.
pub fn reuses_instances(hash: ModuleHash, manifest: &Manifest) -> bool {
    manifest.reuse_instances || AUDITED_FOR_REUSE.contains(&&*hash.to_string())
}

/// The released modules of `kv` that predate the manifest's `instances=reuse`.
const AUDITED_FOR_REUSE: [&str; 3] = [
    "b8a96979e7c5c36da1e45607f32da5fc8cf181d7446162a8e1925cb083e41ab9",
    "8accf5b66043e4abcd8bc7ee50109705958ff3372a5544e750f2b316b5476d2b",
    "fd01d4719f4bab0e17e9771a55fcecef605fa3973c11f5d93a50e7a89a54f847",
];

/// A module's name in the whole system: the SHA-256 of its bytes, as they were uploaded.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ModuleHash(pub [u8; 32]);

impl ModuleHash {
    /// The name of the module with these bytes.
    pub fn of(bytes: &[u8]) -> ModuleHash {
        ModuleHash(Sha256::digest(bytes).into())
    }
}

impl fmt::Display for ModuleHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for ModuleHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ModuleHash({self})")
    }
}

/// A compiled plugin. Cheap to clone; all clones share the machine code.
#[derive(Clone)]
pub struct PluginModule {
    inner: Arc<Inner>,
}

struct Inner {
    hash: ModuleHash,
    info: ModuleInfo,
    declared: Declared,
    label: Arc<str>,
    log: Arc<PluginLog>,
    linked: Linked,
    code_hash: ModuleHash,
    reuses_instances: bool,
    has_named_timers: bool,
    takes_origin: bool,
    sends: bool,
    origin: OnceLock<Origin>,
    stand_in: OnceLock<StandIn>,
    /// Its `name` section, or nothing.
    names: Arc<[u8]>,
    meter: Option<Arc<MethodMeter>>,
    /// Only a tracer's copy has one.
    probe: Option<Arc<Probe>>,
}

/// The receiver of an instance's accounts of its calls.
pub(super) enum Watcher {
    Meter(Arc<MethodMeter>),
    Tracer(Arc<Probe>),
}

impl PluginModule {
    /// Checks and compiles a module. Takes seconds for large ones; never on a thread that applies.
    ///
    /// # Errors
    /// [`ModuleError`] gives the module's fault and its fix.
    pub fn compile(engine: &PluginEngine, bytes: &[u8]) -> Result<PluginModule, ModuleError> {
        Prepared::new(bytes)?.compile(engine, None::<&[u8]>)
    }

    /// A module that was checked and compiled.
    pub(super) fn of(
        engine: &PluginEngine,
        (bytes, hash): (&[u8], ModuleHash),
        info: ModuleInfo,
        (linked, code_hash): (Linked, ModuleHash),
    ) -> PluginModule {
        let label: Arc<str> = format!("{} {}", info.manifest.name, info.manifest.version).into();
        let recent = Arc::clone(&engine.recent_lines);
        let log = Arc::new(PluginLog::new(
            Arc::clone(&label),
            bytes,
            engine.log_lines_per_second,
            recent,
        ));
        let reuses_instances = reuses_instances(hash, &info.manifest);
        let (origin, stand_in) = (OnceLock::new(), OnceLock::new());
        let has_named_timers = has_named_timers(bytes);
        let takes_origin =
            linked.code().imports().any(|import| import.name() == super::abi::ORIGIN);
        let is_send = |name: &str| [super::abi::SEND, super::abi::SEND_FOR].contains(&name);
        let sends = linked.code().imports().any(|import| is_send(import.name()));
        let inner = Inner {
            hash,
            info,
            declared: Declared::of(bytes),
            label,
            log,
            linked,
            code_hash,
            reuses_instances,
            has_named_timers,
            takes_origin,
            sends,
            origin,
            stand_in,
            names: custom_section(bytes, "name").unwrap_or_default().into(),
            meter: MethodMeter::of(bytes, &engine.method_counts).map(Arc::new),
            probe: None,
        };
        PluginModule { inner: Arc::new(inner) }
    }

    /// A copy for a tracer's engine, whose instances report to `probe`.
    pub(super) fn traced(
        &self,
        engine: &PluginEngine,
        probe: Arc<Probe>,
    ) -> Result<PluginModule, HostError> {
        let own = &*self.inner;
        let inner = Inner {
            info: own.info.clone(),
            label: Arc::clone(&own.label),
            log: Arc::clone(&own.log),
            linked: own.linked.copy_to(engine)?,
            origin: OnceLock::new(),
            stand_in: OnceLock::new(),
            names: Arc::clone(&own.names),
            meter: own.meter.clone(),
            probe: Some(probe),
            ..*own
        };
        Ok(PluginModule { inner: Arc::new(inner) })
    }

    pub(super) fn names(&self) -> &[u8] {
        &self.inner.names
    }

    pub(super) fn watcher(&self) -> Option<Watcher> {
        // A reused instance runs many calls in one visit, and does not tell them apart.
        let meter = || self.inner.meter.clone().filter(|_| !self.reuses_instances());
        self.inner.probe.clone().map(Watcher::Tracer).or_else(|| meter().map(Watcher::Meter))
    }

    /// Whether it is a plugin of objects.
    pub fn has_objects(&self) -> bool {
        self.log().has_objects
    }

    /// Whether its interface declares this method or workflow. That of an added type is `Type.name`.
    pub fn has_method(&self, name: &str) -> bool {
        self.inner.meter.as_ref().is_some_and(|meter| meter.declares(name))
    }

    /// The module's name.
    #[inline]
    pub fn hash(&self) -> ModuleHash {
        self.inner.hash
    }

    /// The properties that the checks found.
    #[inline]
    pub fn info(&self) -> &ModuleInfo {
        &self.inner.info
    }

    /// Its protocol and slots.
    #[inline]
    pub fn declared(&self) -> Declared {
        self.inner.declared
    }

    /// Whether a call may find what earlier ones left in memory, instead of the clean image.
    #[inline]
    pub fn reuses_instances(&self) -> bool {
        self.inner.reuses_instances
    }

    /// See [`has_named_timers`].
    #[inline]
    pub fn has_named_timers(&self) -> bool {
        self.inner.has_named_timers
    }

    /// Whether it imports `origin`, and so can take callbacks.
    pub fn takes_origin(&self) -> bool {
        self.inner.takes_origin
    }

    /// Whether it imports `send` or `send_for`.
    #[doc(hidden)]
    pub fn sends(&self) -> bool {
        self.inner.sends
    }

    /// The initial state of its calls. The first caller runs the initialisers, using an executor's
    /// pool slot. Racing callers compute the same state.
    pub(super) fn origin(&self) -> Result<&Origin, HostError> {
        match self.inner.origin.get() {
            Some(origin) => Ok(origin),
            None => Origin::of(self).map(|origin| self.inner.origin.get_or_init(|| origin)),
        }
    }

    /// Runs the initialisers, unless they have run. Their failure is an error if it fails every call,
    /// and `Some` if the module runs without them.
    ///
    /// # Errors
    /// If this node failed, or `engine` has no room for another executor.
    pub fn initialise(
        &self,
        engine: &PluginEngine,
    ) -> Result<Result<Option<&PluginFailure>, &PluginFailure>, HostError> {
        let _seat = engine.take_seat()?;
        Ok(match self.origin()? {
            Origin::Failed(failure) => Err(failure),
            Origin::Skipped(failure) => Ok(Some(failure)),
            _ => Ok(None),
        })
    }

    /// Whether getting ready for a call may be more work than `fuel`.
    pub(super) fn is_slow_to_start(&self, fuel: u64) -> bool {
        self.info().startup.has_initialisers()
            && self.inner.origin.get().is_none_or(|origin| origin.effort() > fuel)
    }

    /// For benchmarks: from now on, executors run `stand_in` instead of this module and its clones.
    /// Only the first call counts.
    pub fn set_stand_in(&self, stand_in: StandIn) {
        self.inner.stand_in.get_or_init(|| stand_in);
    }

    pub(super) fn stand_in(&self) -> Option<&StandIn> {
        self.inner.stand_in.get()
    }

    /// Where all its instances log.
    pub(super) fn log(&self) -> &Arc<PluginLog> {
        &self.inner.log
    }

    pub(super) fn linked(&self) -> &Linked {
        &self.inner.linked
    }

    /// See [`Prepared::code_hash`].
    pub(super) fn code_hash(&self) -> ModuleHash {
        self.inner.code_hash
    }
}

/// Why a module that passes the checks is invalid once it is instrumented: always a defect of the
/// sandbox. For fuzz targets.
#[doc(hidden)]
pub fn instrumentation_fault(bytes: &[u8]) -> Option<String> {
    let check::Examined { outline, stack, .. } = check::examine(bytes).ok()?;
    let limited = instrument(bytes, &outline, &stack).map_err(Halt::Invalid);
    match limited.and_then(|limited| validate(&limited, FEATURES, &|| true)) {
        Err(Halt::Invalid(error)) => Some(error.to_string()),
        // The bounds on uploads do not apply to the code that is added.
        Ok(()) | Err(Halt::Refused(_)) => None,
    }
}

impl fmt::Display for PluginModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.inner.label)
    }
}

impl fmt::Debug for PluginModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PluginModule({}, {})", self.inner.label, self.inner.hash)
    }
}
