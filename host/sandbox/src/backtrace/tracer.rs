//! Runs a call again on an engine that notes the stack at a trap.
//!
//! The ordinary engine walks no stack, since a deep one would slow every failure. The tracer's engine differs
//! in that setting alone, and loads a copy of the module's machine code. So a call has the same result and fuel
//! on both, and nothing is compiled again.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use wasmtime::{FrameInfo, WasmBacktrace};

use super::Backtrace;
use crate::{Executor, HostError, PluginEngine, PluginModule, Reuse, without_log};

/// The innermost frames of a stack that are read.
pub(crate) const MAX_STACK_FRAMES: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not 0");
/// Modules whose copies are kept: a running version and its candidate.
const MAX_COPIES: usize = 2;

/// The frames at a trap, from the innermost on.
pub(crate) enum Stack {
    /// The indexes of the module's functions.
    Functions(Vec<u32>),
    /// An interpreter's report: a line for each frame, with a tab between its function and its place.
    Script(String),
}

impl Stack {
    pub(crate) fn at(error: &wasmtime::Error) -> Stack {
        let frames = error.downcast_ref::<WasmBacktrace>().map_or(&[][..], WasmBacktrace::frames);
        Stack::Functions(frames.iter().map(FrameInfo::func_index).collect())
    }
}

/// An instance's account of the call that it has run.
#[derive(Default)]
pub(crate) struct Visited {
    pub(crate) method: String,
    pub(crate) fuel: u64,
    /// Only if the call trapped.
    pub(crate) stack: Option<Stack>,
}

/// The link between a tracer and its instances.
#[derive(Default)]
pub(crate) struct Probe(Mutex<Exchange>);

#[derive(Default)]
struct Exchange {
    stop_at: Option<u64>,
    last: Visited,
}

impl Probe {
    /// The fuel after which a call is to be stopped.
    pub(crate) fn stop_at(&self) -> Option<u64> {
        self.lock().stop_at
    }

    pub(crate) fn report(&self, visited: Visited) {
        self.lock().last = visited;
    }

    /// Prepares for the next call, and gives the account of the last one.
    fn reset(&self, stop_at: Option<u64>) -> Visited {
        std::mem::replace(&mut *self.lock(), Exchange { stop_at, last: Visited::default() }).last
    }

    fn lock(&self) -> MutexGuard<'_, Exchange> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a [`Tracer`] has seen of a call.
#[derive(Debug)]
pub struct Trace<T> {
    /// The result of the work that ran it.
    pub outcome: T,
    /// Its object's method, or else the module's export.
    pub method: String,
    /// The fuel that it used, without the preparation of its instance.
    pub fuel: u64,
    pub backtrace: Backtrace,
}

/// Runs calls to see their stacks. It has one instance at a time, outside the pool of the ordinary engine.
pub struct Tracer {
    engine: PluginEngine,
    executor: Executor,
    probe: Arc<Probe>,
    /// Least recently used first.
    copies: Vec<PluginModule>,
}

impl Tracer {
    /// A tracer for the modules of `engine`.
    ///
    /// # Errors
    /// If wasmtime refuses the settings on this machine.
    pub fn new(engine: &PluginEngine) -> Result<Tracer, HostError> {
        let engine = engine.for_tracing()?;
        let executor = Executor::new(&engine, Reuse::Never)?;
        Ok(Tracer { engine, executor, probe: Arc::default(), copies: Vec::new() })
    }

    /// The backtrace of the call that `work` runs, as for [`Tracer::trace`].
    ///
    /// # Errors
    /// If this node failed.
    pub fn backtrace<T>(
        &mut self,
        module: &PluginModule,
        work: impl FnOnce(&mut Executor, &PluginModule) -> Result<T, HostError>,
    ) -> Result<Backtrace, HostError> {
        self.trace(module, None, work).map(|trace| trace.backtrace)
    }

    /// Traces the last call that `work` runs with the executor and the module that it is given. The call logs
    /// nothing. With `stop_at`, it runs out of fuel after that many units, although it is told its usual limit.
    ///
    /// # Errors
    /// If this node failed.
    pub fn trace<T>(
        &mut self,
        module: &PluginModule,
        stop_at: Option<u64>,
        work: impl FnOnce(&mut Executor, &PluginModule) -> Result<T, HostError>,
    ) -> Result<Trace<T>, HostError> {
        without_log(|| {
            let copy = self.copy_of(module)?;
            self.probe.reset(stop_at);
            let outcome = work(&mut self.executor, &copy);
            let Visited { method, fuel, stack } = self.probe.reset(None);
            let backtrace = stack.map(|stack| stack.named(module.names())).unwrap_or_default();
            Ok(Trace { outcome: outcome?, method, fuel, backtrace })
        })
    }

    fn copy_of(&mut self, module: &PluginModule) -> Result<PluginModule, HostError> {
        let copy = match self.copies.iter().position(|copy| copy.hash() == module.hash()) {
            Some(position) => self.copies.remove(position),
            None => module.traced(&self.engine, Arc::clone(&self.probe))?,
        };
        // A limit on the traced call must not stop the work that precedes all calls.
        copy.origin()?;
        if self.copies.len() == MAX_COPIES {
            self.copies.remove(0);
        }
        self.copies.push(copy.clone());
        Ok(copy)
    }
}
