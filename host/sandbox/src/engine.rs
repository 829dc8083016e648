//! The wasmtime engine, each setting with its reason.
//!
//! Everything that decides what a plugin computes or when it traps is set here explicitly, defaults
//! included, so that an upgrade of wasmtime cannot change it unnoticed.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use wasmparser::WasmFeatures;
use wasmtime::{
    Config, Engine, Inlining, InstanceAllocationStrategy, Linker, OptLevel,
    PoolingAllocationConfig, Strategy, WasmBacktraceDetails,
};

use super::backtrace::MAX_STACK_FRAMES;
use super::check::MAX_TABLES;
use super::error::HostError;
use super::executor::{LEAST_KEPT_BYTES, MAX_KEPT_BYTES};
use super::limits::{MAX_LOG_LINES_PER_SECOND, MAX_TABLE_ELEMENTS};
use super::linked::MAX_PARTS;
use super::residents::ACTIVE_PLACES;
use super::stack::MAX_WASM_STACK_BYTES;
use super::state::GuestState;
use super::{fuel, host_calls};

/// The WebAssembly features that plugins may use, for both the checks and the compiler.
///
/// `FLOATS` is the parser's name for the MVP's floating point. `GC_TYPES` stays off, which leaves
/// functions as the only references: `externref` has no meaning here.
pub(super) const FEATURES: WasmFeatures = WasmFeatures::FLOATS
    .union(WasmFeatures::MUTABLE_GLOBAL)
    .union(WasmFeatures::SIGN_EXTENSION)
    .union(WasmFeatures::SATURATING_FLOAT_TO_INT)
    .union(WasmFeatures::MULTI_VALUE)
    .union(WasmFeatures::BULK_MEMORY)
    .union(WasmFeatures::REFERENCE_TYPES)
    .union(WasmFeatures::SIMD);

/// Address space per linear memory. With 4 GiB and a guard, no 32-bit address can leave it, so that
/// compiled code needs no bounds checks.
const MEMORY_RESERVATION_BYTES: u64 = 4 << 30;
/// The guard region after it. Covers the constant offsets of loads and stores.
const MEMORY_GUARD_BYTES: u64 = 32 << 20;

/// Places in the pool for the instances that one executor keeps: the first number that the address space
/// allows. With the highest, the executor's bound on bytes is always reached first.
const KEPT_PLACES: [usize; 4] = [MAX_KEPT_BYTES / LEAST_KEPT_BYTES, 16, 8, ENOUGH_PLACES];
/// One for each shipped plugin. An executor gets fewer only with a warning.
const ENOUGH_PLACES: usize = 4;
/// Places for the instances of workflow runs: the first number that the address space allows, and at most 32 for
/// each executor. Without any of them, one place is taken from the spare address space.
const RESIDENT_PLACES: [usize; 2] = [256 + ACTIVE_PLACES, 16 + ACTIVE_PLACES];
/// The pool leaves the rest of the process at least the address space of this many instances.
const SPARE_INSTANCES: usize = 2;
/// Bytes of an instance's own records: twice what a module at all limits of the checks needs, mostly 32 bytes
/// for each function in a table. An instance allocates only what it uses.
const MAX_INSTANCE_BYTES: usize = 8 << 20;

/// Bytes at the start of a memory that are wiped by hand between two uses instead of being returned
/// to the kernel: a call that outgrows its image then takes few page faults in its next instance.
const KEPT_RESIDENT_BYTES: usize = 8 << 20;
/// Free places in the pool that may hold such bytes.
const MAX_WARM_PLACES: u32 = 8;

/// Gives the slot of a routing key among a keyspace's slots, once it is set.
pub(super) type SlotRule = Arc<OnceLock<Box<dyn Fn(&[u8], u32) -> u32 + Send + Sync>>>;

/// Compiles and runs plugins. One per process; clones share it.
#[derive(Clone)]
pub struct PluginEngine {
    engine: Engine,
    linker: Linker<GuestState>,
    seats: Arc<Seats>,
    slots: SlotRule,
    /// The limit on log lines for modules that are loaded from now on.
    pub log_lines_per_second: u32,
    /// The latest log lines of its modules.
    pub recent_lines: Arc<crate::RecentLines>,
    /// The use of their objects' methods.
    pub method_counts: Arc<crate::MethodCounts>,
}

impl PluginEngine {
    /// Sets up the engine, with room for the instances of `max_executors` executors at a time.
    /// Each costs 133 GiB of address space, but no memory. If that is unavailable, executors keep
    /// fewer instances, down to none at 4 GiB each.
    ///
    /// # Errors
    /// If wasmtime refuses the settings on this machine, or there is too little address space.
    pub fn new(max_executors: usize) -> Result<PluginEngine, HostError> {
        PluginEngine::with_optional(max_executors, 0)
    }

    /// [`PluginEngine::new`] with room for `optional` more executors, unless address space is short.
    ///
    /// # Errors
    /// As for [`PluginEngine::new`].
    pub fn with_optional(required: usize, optional: usize) -> Result<PluginEngine, HostError> {
        PluginEngine::with_extra(required, optional, 0)
    }

    /// The same with `extra` executors that only add speed, if all can then keep enough instances.
    ///
    /// # Errors
    /// As for [`PluginEngine::new`].
    pub fn with_extra(
        required: usize,
        optional: usize,
        extra: usize,
    ) -> Result<PluginEngine, HostError> {
        let config = config().map_err(HostError::Engine)?;
        let pooled = |instances: usize| {
            let mut config = config.clone();
            config.allocation_strategy(InstanceAllocationStrategy::Pooling(pool(instances)));
            config
        };
        // Each executor needs its kept instances plus the one in use.
        let instances = |(executors, kept): (usize, usize)| executors.saturating_mul(kept + 1);
        let with_spare = |size| instances(size).saturating_add(SPARE_INSTANCES);
        let fits = |size: &(usize, usize)| Engine::new(&pooled(with_spare(*size))).is_ok();
        let wanted = required.saturating_add(optional);
        let counts = [wanted.saturating_add(extra), wanted].into_iter();
        let roomy = counts.flat_map(|count| KEPT_PLACES.map(|kept| (count, kept)));
        let short = (0..=ENOUGH_PLACES).rev().map(|kept| (required, kept));
        let Some((executors, kept)) = roomy.chain(short).find(fits) else {
            // Any failure without a pool has another cause.
            PluginEngine::for_compiling()?;
            return Err(HostError::AddressSpace {
                bytes: address_space(with_spare((required, 0))),
            });
        };
        let enough_gib = address_space(with_spare((wanted, ENOUGH_PLACES))).div_ceil(1 << 30);
        if kept < ENOUGH_PLACES {
            tracing::warn!(
                "address space is short, so each thread keeps {kept} plugin instances instead of \
                 {ENOUGH_PLACES} or more, which can slow calls: allow {} GiB (ulimit -v), or lower \
                 server.threads",
                enough_gib
            );
        } else if executors < wanted {
            tracing::warn!(
                "the address space has room for {executors} plugin executors instead of {wanted}, so \
                 busy keyspaces can delay others: allow {enough_gib} GiB (ulimit -v), or lower \
                 server.threads"
            );
        }
        let size = (executors, kept);
        let has_room = |more: &usize| Engine::new(&pooled(with_spare(size) + more)).is_ok();
        let wishes = RESIDENT_PLACES.map(|places| places.min(32 * executors));
        let residents = wishes.into_iter().find(has_room).unwrap_or(1);
        let seats = Seats { residents: Places::new(residents), ..Seats::new(executors, kept) };
        PluginEngine::with(&pooled(instances(size) + residents), seats, SlotRule::default())
    }

    /// Sets up an engine for compiling only. It reserves no address space.
    ///
    /// # Errors
    /// If wasmtime refuses the settings on this machine.
    pub fn for_compiling() -> Result<PluginEngine, HostError> {
        let mut config = config().map_err(HostError::Engine)?;
        config.allocation_strategy(InstanceAllocationStrategy::OnDemand);
        PluginEngine::with(&config, Seats::new(0, 0), SlotRule::default())
    }

    /// An engine for one executor, which runs this engine's machine code and notes the stack at each trap.
    pub(super) fn for_tracing(&self) -> Result<PluginEngine, HostError> {
        let mut config = config().map_err(HostError::Engine)?;
        config.allocation_strategy(InstanceAllocationStrategy::OnDemand);
        config.wasm_backtrace_max_frames(Some(MAX_STACK_FRAMES));
        PluginEngine::with(&config, Seats::new(1, 0), Arc::clone(&self.slots))
    }

    fn with(config: &Config, seats: Seats, slots: SlotRule) -> Result<PluginEngine, HostError> {
        let engine = Engine::new(config).map_err(HostError::Engine)?;
        let mut linker = Linker::new(&engine);
        host_calls::link(&mut linker, Arc::clone(&slots)).map_err(HostError::Engine)?;
        Ok(PluginEngine {
            engine,
            linker,
            seats: Arc::new(seats),
            slots,
            log_lines_per_second: MAX_LOG_LINES_PER_SECOND,
            recent_lines: Arc::default(),
            method_counts: Arc::default(),
        })
    }

    /// Sets the mapping of a routing key and a number of slots to a slot, before any command runs. Only the
    /// first call counts. Without one, all keys share a slot.
    pub fn set_slot_rule(&self, slot_of: impl Fn(&[u8], u32) -> u32 + Send + Sync + 'static) {
        self.slots.get_or_init(|| Box::new(slot_of));
    }

    /// The number of executors that it has room for.
    pub fn max_executors(&self) -> usize {
        self.seats.max
    }

    pub(super) fn resident_places(&self) -> usize {
        self.seats.residents.max
    }

    pub(super) fn engine(&self) -> &Engine {
        &self.engine
    }

    pub(super) fn linker(&self) -> &Linker<GuestState> {
        &self.linker
    }

    /// Reserves pool capacity for one executor.
    pub(super) fn take_seat(&self) -> Result<Seat, HostError> {
        let seats = &self.seats;
        let more = |taken| (taken < seats.max).then_some(taken + 1);
        match seats.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, more) {
            Ok(_) => Ok(Seat(seats.clone())),
            Err(_) => Err(HostError::TooManyExecutors { max: seats.max }),
        }
    }
}

/// Counts executors, so that one too many is refused when it is made and no instance ever finds the
/// pool empty in the middle of a batch.
struct Seats {
    taken: AtomicUsize,
    max: usize,
    /// Instances that the holder of a seat may keep between calls.
    kept_instances: usize,
    residents: Arc<Places>,
}

/// Counts the instances of workflow runs in the same way.
pub(super) struct Places {
    taken: AtomicUsize,
    max: usize,
}

/// Held by such an instance as long as it lives.
pub(super) struct Place(Arc<Places>);

impl Places {
    fn new(max: usize) -> Arc<Self> {
        Arc::new(Places { taken: AtomicUsize::new(0), max })
    }

    pub(super) fn take(self: &Arc<Self>) -> Result<Place, HostError> {
        let more = |taken| (taken < self.max).then_some(taken + 1);
        match self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, more) {
            Ok(_) => Ok(Place(Arc::clone(self))),
            Err(_) => Err(HostError::TooManyExecutors { max: self.max }),
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.taken.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Seats {
    fn new(max: usize, kept_instances: usize) -> Self {
        Seats { taken: AtomicUsize::new(0), max, kept_instances, residents: Places::new(0) }
    }
}

/// Held by an executor as long as it lives.
pub(super) struct Seat(Arc<Seats>);

impl Seat {
    pub(super) fn kept_instances(&self) -> usize {
        self.0.kept_instances
    }

    pub(super) fn places(&self) -> Arc<Places> {
        Arc::clone(&self.0.residents)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.taken.fetch_sub(1, Ordering::Relaxed);
    }
}

fn config() -> wasmtime::Result<Config> {
    let mut config = Config::new();
    meaning(&mut config);
    code(&mut config)?;
    memory(&mut config);
    Ok(config)
}

/// The settings that affect results.
fn meaning(config: &mut Config) {
    // Set every feature explicitly, so that future defaults cannot enable an unlisted one.
    for feature in WasmFeatures::all().iter() {
        config.wasm_features(feature, FEATURES.contains(feature));
    }
    // Fuel, never time, decides when a command has run too long.
    config.consume_fuel(true);
    config.operator_cost(fuel::operator_cost());
    config.epoch_interruption(false);
    // The bits of a NaN are the one thing in WebAssembly that the CPU may choose.
    config.cranelift_nan_canonicalization(true);
    // Never reached, because the instrumented code limits recursion first.
    config.max_wasm_stack(MAX_WASM_STACK_BYTES);
    // Async calls are unused, but wasmtime requires this to be at least the wasm stack.
    config.async_stack_size(MAX_WASM_STACK_BYTES);
}

/// Code generation settings.
fn code(config: &mut Config) -> wasmtime::Result<()> {
    config.strategy(Strategy::Cranelift);
    #[cfg(all(target_arch = "x86_64", target_os = "linux"))]
    fixed_cpu(config)?;
    config.cranelift_opt_level(OptLevel::Speed);
    // Inlining would make frames exceed their per-function estimates.
    config.compiler_inlining(Inlining::No);
    config.parallel_compilation(true);
    // No unwind tables to register, and no stack to walk at each failed command: a tracer does that in a
    // rerun, by the frame pointers. A plugin's own panic text comes through `abort`.
    config.native_unwind_info(false);
    config.wasm_backtrace_max_frames(None);
    config.wasm_backtrace_details(WasmBacktraceDetails::Disable);
    config.debug_info(false);
    // Trapping on a fault instead of checking for one: the cheap way for bounds and divisions.
    config.signals_based_traps(true);
    Ok(())
}

/// One CPU for all nodes, x86-64-v2 (any since 2009): the same machine code on each.
///
/// Naming the target switches off the detection of CPU features. Plain x86-64 would do as well, but
/// population counts take twice the time there, and rounding and SIMD shuffles four times; v3 gains
/// nothing measurable over v2.
#[cfg(all(target_arch = "x86_64", target_os = "linux"))]
#[allow(unsafe_code)]
fn fixed_cpu(config: &mut Config) -> wasmtime::Result<()> {
    config.target("x86_64-unknown-linux-gnu")?;
    for flag in ["has_cmpxchg16b", "has_sse3", "has_ssse3", "has_sse41", "has_sse42", "has_popcnt"]
    {
        // SAFETY: the flags let compiled code use instructions that this CPU may lack. wasmtime asks
        // the CPU for each of them before it loads any code, and refuses if one is missing.
        unsafe { config.cranelift_flag_enable(flag) };
    }
    Ok(())
}

/// Linear memory.
fn memory(config: &mut Config) {
    config.memory_reservation(MEMORY_RESERVATION_BYTES);
    config.memory_guard_size(MEMORY_GUARD_BYTES);
    // The reservation holds all that 32 bits can address, so growing never moves it.
    config.memory_may_move(false);
    // A fresh instance maps the module's data copy-on-write and pays for the pages it touches.
    config.memory_init_cow(true);
    // Function references are made when first called, not all at every instantiation.
    config.table_lazy_init(true);
}

/// The address space that a pool of this size reserves, in bytes.
fn address_space(instances: usize) -> u64 {
    let tables = MAX_TABLES * (MAX_TABLE_ELEMENTS * size_of::<usize>()) as u64;
    (instances as u64).saturating_mul(MEMORY_RESERVATION_BYTES + MEMORY_GUARD_BYTES + tables)
}

/// The instance pool. Reusing a slot instead of mapping and unmapping 4 GiB creates an instance in
/// 3 to 4 µs rather than 25, and avoids contention in the kernel.
fn pool(instances: usize) -> PoolingAllocationConfig {
    let instances = u32::try_from(instances).unwrap_or(u32::MAX).max(1);
    let tables_per_module = MAX_TABLES as u32;
    let mut pool = PoolingAllocationConfig::new();
    pool.total_core_instances(instances.saturating_mul(MAX_PARTS))
        .total_memories(instances)
        .total_tables(instances.saturating_mul(tables_per_module))
        .max_core_instance_size(MAX_INSTANCE_BYTES)
        .max_memories_per_module(1)
        .max_tables_per_module(tables_per_module)
        // The limiter knows the shard's limit; the pool only has to have room.
        .max_memory_size(MEMORY_RESERVATION_BYTES as usize)
        .table_elements(MAX_TABLE_ELEMENTS)
        .max_unused_warm_slots(MAX_WARM_PLACES)
        .linear_memory_keep_resident(KEPT_RESIDENT_BYTES);
    pool
}
