//! A plugin instance: creating it, running a batch in it, and classifying its failures.

mod watching;

use wasmtime::{Global, Store, Trap, TypedFunc, Val};

use super::abi;
use super::accounting::Accounting;
use super::backtrace::Stack;
use super::error::{FailureKind, HostError, PluginFailure, Stop};
use super::fuel;
use super::image::Image;
use super::limits::{INITIALISER_FUEL, Limits, MAX_MESSAGE_BYTES};
use super::module::{PluginModule, Watcher};
use super::origin::Origin;
use super::reset::Reset;
use super::stack;
use super::startup;
use super::state::{Entry, GuestState, Job, Phase};

/// Why execution stopped.
#[derive(Debug)]
pub(super) enum Ended {
    /// The plugin is at fault.
    Plugin(PluginFailure),
    /// The node is at fault.
    Host(HostError),
}

/// How a visit (one call of an instance's export) ended.
#[derive(Debug)]
pub(super) enum Visit {
    /// The export returned. Commands that it took are done.
    Returned,
    /// It trapped, but only after it was told that the batch is over: no result is touched.
    TrappedAfterTheEnd,
    /// It trapped in or before the current command, which has no result.
    Trapped(PluginFailure),
}

/// An instance with its own store, so that dropping it frees all its resources.
pub(super) struct Instance {
    /// Declared before the store, since it must be dropped first.
    reset: Option<Reset>,
    /// Whether any of its code has run.
    is_used: bool,
    store: Store<GuestState>,
    exports: wasmtime::Instance,
    apply: TypedFunc<(), ()>,
    query: TypedFunc<(), ()>,
    migrate: Option<TypedFunc<(), ()>>,
    /// The remaining stack budget for recursion.
    stack_left: Global,
    watcher: Option<Watcher>,
}

impl Instance {
    /// A fresh instance for one command, as the module's initialisers leave it.
    pub(super) fn alone(module: &PluginModule, limits: Limits) -> Result<Instance, Ended> {
        let origin = module.origin().map_err(Ended::Host)?;
        let mut instance = Instance::bare(module, limits)?;
        match origin {
            Origin::New | Origin::Shortcut(_) | Origin::Skipped(_) => {}
            Origin::Initialised(image) => drop(instance.restore(image)?),
            Origin::Repeated(_) => drop(instance.initialise(module)?),
            Origin::Failed(failure) => return Err(Ended::Plugin(failure.clone())),
        }
        Ok(instance)
    }

    /// An instance for many commands. Its recursion budget is halved, like its fuel and memory.
    pub(super) fn to_keep(module: &PluginModule, limits: Limits) -> Result<Instance, Ended> {
        let mut instance = Instance::alone(module, limits)?;
        let half = Val::I32(module.info().manifest.accounting.recursion_bytes() as i32 / 2);
        let set = instance.stack_left.set(&mut instance.store, half);
        set.map_err(|error| Ended::Host(HostError::Wasmtime(error)))?;
        Ok(instance)
    }

    /// An instance in which no code has run.
    pub(super) fn bare(module: &PluginModule, limits: Limits) -> Result<Instance, Ended> {
        let (Accounting::V1 | Accounting::V2) = module.info().manifest.accounting;
        let state = GuestState::new(module.log().clone(), limits);
        let mut store = Store::new(module.linked().code().engine(), state);
        store.limiter(|state| &mut state.limiter);
        Instance::start(store, module).map_err(|error| classify(error, limits.fuel_per_command))
    }

    fn start(mut store: Store<GuestState>, module: &PluginModule) -> wasmtime::Result<Instance> {
        // There is no start function now. This fuel covers initialising data and tables.
        store.set_fuel(u64::MAX)?;
        let instance = module.linked().instantiate(&mut store)?;
        let apply = instance.get_typed_func(&mut store, abi::APPLY)?;
        let query = instance.get_typed_func(&mut store, abi::QUERY)?;
        let migrate = if module.info().has_migrate {
            Some(instance.get_typed_func(&mut store, abi::MIGRATE)?)
        } else {
            None
        };
        store.data_mut().memory = instance.get_memory(&mut store, abi::MEMORY);
        let stack_left = instance.get_global(&mut store, abi::STACK_LEFT);
        let stack_left = stack_left.expect("the host adds the counter to every module");
        // A visit that returns leaves the counter as it found it.
        stack_left.set(
            &mut store,
            Val::I32(module.info().manifest.accounting.recursion_bytes() as i32),
        )?;
        Ok(Instance {
            reset: None,
            is_used: false,
            store,
            exports: instance,
            apply,
            query,
            migrate,
            stack_left,
            watcher: module.watcher(),
        })
    }

    /// Runs the module's initialisers, and returns the fuel that they used. No command is running, so
    /// the host refuses them storage and context.
    pub(super) fn initialise(&mut self, module: &PluginModule) -> Result<u64, Ended> {
        let defect = |error| Ended::Host(HostError::Wasmtime(error));
        self.is_used = true;
        self.store.set_fuel(INITIALISER_FUEL).map_err(defect)?;
        for export in &module.info().startup.initialisers {
            let function = self.exports.get_typed_func::<(), ()>(&mut self.store, export);
            let function = function.map_err(defect)?;
            let outcome = stack::run(|| function.call(&mut self.store, ()));
            self.store.data_mut().flush();
            if let Err(error) = outcome {
                let mut ended = self.blame(error);
                if let Ended::Plugin(PluginFailure { message, .. }) = &mut ended {
                    *message = format!("initialising, in {}: {message}", startup::shown(export));
                    message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
                }
                return Err(ended);
            }
        }
        Ok(INITIALISER_FUEL - self.store.get_fuel().map_err(defect)?)
    }

    pub(super) fn image(&mut self) -> Image {
        Image::take(&mut self.store, self.exports)
    }

    /// Resets it to its module's image, which it must not have outgrown. Returns the bytes that were
    /// compared or copied.
    #[allow(unsafe_code)]
    pub(super) fn restore(&mut self, image: &Image) -> Result<usize, Ended> {
        let store = &mut self.store;
        let restored = if self.is_used {
            let reset = self.reset.get_or_insert_with(|| Reset::new(store, self.exports, image));
            // SAFETY: the store is dropped later, and only `install` writes between calls: before the first.
            unsafe { reset.run(store, image) }
        } else {
            image.install(store, self.exports)
        };
        restored.map_err(|error| self.blame(error))
    }

    /// Linear memory it holds now, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.store.data().limiter.granted_bytes
    }

    /// Limits for the commands to come.
    pub(super) fn set_limits(&mut self, limits: Limits) {
        let state = self.store.data_mut();
        state.fuel_per_command = limits.fuel_per_command;
        state.limiter.limit_bytes = limits.memory_bytes;
    }

    /// Calls the export once with the job's remaining calls, and updates the job.
    ///
    /// # Errors
    /// If the node failed. The job's open command is then left as it is.
    pub(super) fn visit(&mut self, job: &mut Job) -> Result<Visit, HostError> {
        self.is_used = true;
        let before = (job.results.len(), job.fuel);
        self.swap_job(job);
        let outcome = self.enter();
        let stack = outcome.as_ref().err().map(Stack::at);
        let visit = self.settle(outcome);
        self.swap_job(job);
        if let (Some(_), Ok(visit)) = (&self.watcher, &visit) {
            self.report(job, before, visit, stack);
        }
        visit
    }

    fn swap_job(&mut self, job: &mut Job) {
        std::mem::swap(&mut self.store.data_mut().job, job);
    }

    fn enter(&mut self) -> wasmtime::Result<()> {
        let state = self.store.data_mut();
        state.phase = Phase::Idle;
        state.random_blocks = 0;
        let (entry, fuel) = (state.job.entry, state.fuel_per_command);
        if let Some(Watcher::Tracer(probe)) = &self.watcher {
            // The call gets this when it is pulled. The work before that keeps the usual limit.
            state.fuel_per_command = probe.stop_at().map_or(fuel, |stop_at| stop_at.min(fuel));
        }
        self.store.set_fuel(fuel)?;
        let validator;
        let export = match (entry, &self.migrate) {
            (Entry::Apply, _) => &self.apply,
            (Entry::Query, _) => &self.query,
            (Entry::Migrate, Some(migrate)) => migrate,
            (Entry::Migrate, None) => return Err(Stop::bad_call("the module has no `migrate`")),
            (Entry::ValidateConfig, _) => {
                let wrong =
                    |_| Stop::bad_call("`raftkv_validate_config` must be a function () -> ()");
                validator = self
                    .exports
                    .get_typed_func::<(), ()>(&mut self.store, abi::VALIDATE_CONFIG)
                    .map_err(wrong)?;
                &validator
            }
        };
        let outcome = stack::run(|| export.call(&mut self.store, ()));
        self.store.data_mut().flush();
        outcome
    }

    /// Attributes an error to the plugin or the host. A negative counter means that a recursion
    /// guard trapped, since no code runs after that.
    fn blame(&mut self, error: wasmtime::Error) -> Ended {
        let is_too_deep = matches!(self.stack_left.get(&mut self.store), Val::I32(..0));
        match classify(error, self.store.data().fuel_per_command) {
            Ended::Plugin(_) if is_too_deep => {
                stack::release();
                let message = "the call stack is exhausted";
                Ended::Plugin(PluginFailure::of(FailureKind::CallDepth, message))
            }
            ended => ended,
        }
    }

    /// Finishes or abandons the open command, if any, after the export has ended.
    fn settle(&mut self, outcome: wasmtime::Result<()>) -> Result<Visit, HostError> {
        if outcome.is_ok() && self.store.data().phase != Phase::Running {
            return Ok(Visit::Returned);
        }
        let left = self.store.get_fuel().unwrap_or(0);
        let is_stored = outcome.as_ref().is_err_and(has_stored_fuel);
        let outcome = outcome.map_err(|error| self.blame(error));
        let state = self.store.data_mut();
        if state.phase == Phase::Running {
            state.job.fuel += state.fuel_per_command.saturating_sub(left);
        }
        let Err(ended) = outcome else {
            state.end().map_err(HostError::Storage)?;
            return Ok(Visit::Returned);
        };
        state.job.has_lost_fuel = !is_stored || state.phase != Phase::Running;
        match ended {
            Ended::Host(error) => Err(error),
            Ended::Plugin(_) if state.phase == Phase::Over => Ok(Visit::TrappedAfterTheEnd),
            Ended::Plugin(failure) => {
                state.abandon();
                Ok(Visit::Trapped(failure))
            }
        }
    }
}

/// Whether compiled code has stored its fuel before this error. It does so at a host call, and at the
/// `unreachable` of a panic or a recursion guard.
fn has_stored_fuel(error: &wasmtime::Error) -> bool {
    matches!(error.downcast_ref::<Stop>(), Some(Stop::Plugin(_)))
        || matches!(
            error.downcast_ref::<Trap>(),
            Some(Trap::UnreachableCodeReached | Trap::OutOfFuel)
        )
}

/// Attributes an error to the plugin or the host. Trap messages are our own, because they are
/// replicated and wasmtime's may change between versions.
fn classify(error: wasmtime::Error, fuel_per_command: u64) -> Ended {
    let error = match error.downcast::<Stop>() {
        Ok(Stop::Plugin(failure) | Stop::Growth(failure)) => return Ended::Plugin(failure),
        Ok(Stop::Host(error)) => return Ended::Host(error),
        Err(error) => error,
    };
    let Some(trap) = error.downcast_ref::<Trap>() else {
        return Ended::Host(HostError::Wasmtime(error));
    };
    let (kind, message) = match trap {
        Trap::OutOfFuel => {
            let message = fuel::exhausted_message(fuel_per_command);
            return Ended::Plugin(PluginFailure::of(FailureKind::OutOfFuel, message));
        }
        Trap::StackOverflow => return Ended::Host(HostError::NativeStack),
        Trap::MemoryOutOfBounds => (FailureKind::Trap, "access outside memory"),
        Trap::TableOutOfBounds => (FailureKind::Trap, "access outside a table"),
        Trap::IndirectCallToNull => (FailureKind::Trap, "call of an empty table element"),
        Trap::BadSignature => (FailureKind::Trap, "call of a function of another type"),
        Trap::IntegerOverflow => (FailureKind::Trap, "integer overflow"),
        Trap::IntegerDivisionByZero => (FailureKind::Trap, "integer division by zero"),
        Trap::BadConversionToInteger => (FailureKind::Trap, "invalid conversion to integer"),
        Trap::UnreachableCodeReached => (FailureKind::Trap, "unreachable"),
        // Belongs to a feature that is off.
        _ => return Ended::Host(HostError::Wasmtime(error)),
    };
    Ended::Plugin(PluginFailure::of(kind, message))
}
