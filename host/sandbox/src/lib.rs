//! The sandbox: runs plugins, and lets nothing of the node reach a result.
//!
//! It owns the WebAssembly engine, the checks on uploaded modules, and the execution of batches.
//! `docs/plugin-abi.md` is its contract with the authors of plugins.
//!
//! *Architecture invariant:* only this crate uses wasmtime or parses WebAssembly. It never knows
//! RocksDB, Raft or the network: state comes in as a [`PluginStorage`], commands as [`Call`]s, and
//! [`PluginResult`]s and [`Events`] go out.
//!
//! ```text
//! bytes ─ check ─ instrument ─ compile ──┐
//! Vec<Call>, PluginStorage ──────────────┴─ Executor::apply ─ results, PluginStorage
//! ```
//!
//! # Results do not depend on how commands were batched
//!
//! Replicas cut the same log into different batches, and their instances have run different commands
//! before. A command's recorded result must be the same everywhere. So each call is a batch of its
//! own, with all of the limits, and begins with the same memory, globals and tables (`origin`). Its
//! result is a function of the module, the limits, the call and the storage; (4) and (5) below apply too.
//!
//! A module may ask for its instances to be reused as they are. The argument is then:
//!
//! 1. *The plugin decides where a command ends:* when it pulls again or returns from the export,
//!    whether or not another command follows. A pull at the end of the batch does the same as any
//!    other: it checks its buffer, ends the running command and refills fuel. So a command cannot
//!    tell that it is the last, and nothing after that pull affects a result: a trap there only
//!    discards the instance.
//! 2. *Failures are rerun in isolation.* If a command ends early on a kept instance, its writes,
//!    response, events and the instance are discarded. It reruns as the only command of a fresh
//!    instance, with the module's initial memory and the full limits. That run is a function of the
//!    module, the limits, the call and the storage, the same on every replica, and only it counts.
//!    The same applies to a trap before the first pull or between two pulls (attributed to the next
//!    command), and to an export that returns without pulling.
//! 3. *Successes have slack.* A kept instance gets half the fuel, memory and stack. The plugin
//!    promises that its results do not depend on leftover memory. A command that succeeds there
//!    thus also succeeds on a fresh instance, unless setup takes more than the other half. Growing
//!    memory beyond a limit, including the module's own maximum, ends the command instead of
//!    returning −1, because a plugin could handle −1 and succeed with another result.
//! 4. *Rejections depend only on the entry.* Responses, writes and events are held until a batch is
//!    stored. A job takes no further command once those of one log entry, or of all entries, reach
//!    [`MAX_OUTPUT_BYTES`]. The rest of an entry is rejected only if that entry alone reached the
//!    limit; later entries are resubmitted. The same holds for [`MAX_ENTRY_COST`], which counts
//!    only costs that are equal on all instances: the fuel of failures, which by (2) ran alone, and
//!    values read by key (`read_cost`). Other fuel, and how far a scan reads ahead, may depend on
//!    an instance's buffers.
//! 5. *Nothing else gets in.* No clock, no randomness, one code generator for all nodes, pinned fuel
//!    costs, canonical NaNs; recorded texts are ours, not wasmtime's.
//!
//! This relies on the plugin's promise in (3): one that answers from a static variable does depend
//! on the batching. [`Reuse::Never`] runs every command on its own instance, so that a dry run can
//! compare; the shards' rolling hash detects the rest.
//!
//! The instrumented code counts its own call depth (`instrument`), so the limit is the same on
//! every architecture. The native stack (`stack`) is larger than that limit requires.
//!
//! # Errors that stop a replica
//!
//! [`HostError`] is never recorded: storage that fails, memory that the operating system refuses,
//! anything of wasmtime's that no plugin can cause. The caller drops the batch and stops the replica.

#![deny(unsafe_code)]

mod abi;
mod accounting;
mod artifact;
mod backtrace;
mod call_graph;
mod check;
mod declared;
mod engine;
mod environment;
mod error;
mod events;
mod executor;
mod frame;
#[cfg(test)]
mod frozen;
mod fuel;
mod host_calls;
mod idle;
mod image;
mod instance;
mod instrument;
mod invocation;
mod limits;
mod linked;
mod log;
mod manifest;
mod memory;
mod methods;
mod module;
mod origin;
mod outgoing;
mod outline;
mod preload;
mod prepared;
mod protection;
mod read_cost;
mod recent;
mod recording;
mod reset;
mod residents;
mod run_ends;
mod sections;
mod seed;
mod split;
mod stack;
mod stand_in;
mod startup;
mod state;
mod storage;
mod subject;
mod tap;
#[cfg(test)]
mod tests;
mod trap_clock;
mod turn;
mod validate;
mod wasi;

pub use accounting::Accounting;
pub use artifact::ArtifactError;
pub use backtrace::{Backtrace, Frame, Trace, Tracer};
pub use check::{
    MAX_MODULE_BYTES, ModuleInfo, check as check_module, check_wanted, interface_faults,
};
pub use declared::{Declared, Protocol};
pub use engine::PluginEngine;
pub use environment::Environment;
pub use error::{FailureKind, HostError, ModuleError, PluginFailure, PluginResult, StorageError};
pub use events::{Event, Events};
pub use executor::{
    BatchOutcome, Executor, QueryOutcome, QueryResult, Reuse, SingleOutcome, Tapped,
};
pub use idle::idle_module;
pub use invocation::{Invocation, InvocationKind};
pub use limits::{
    Limits, MAX_EMITTED_BYTES, MAX_ENTRY_COST, MAX_LOG_LINES_PER_SECOND, MAX_MESSAGE_BYTES,
    MAX_OUTPUT_BYTES, MAX_RESPONSE_BYTES, MAX_WRITES, MAX_WRITTEN_BYTES, WRITE_OVERHEAD_BYTES,
};
pub use log::without_log;
pub use manifest::{Manifest, is_plugin_name};
pub use memory::{MemoryStorage, Sealed, SendGate, Writes};
pub use methods::{MethodCounts, MethodUse};
pub use module::{ModuleHash, PluginModule, instrumentation_fault, reuses_instances};
pub use outgoing::Outgoing;
pub use preload::Preloaded;
pub use prepared::Prepared;
pub use recent::{LogLine, RecentLines};
pub use recording::{Rerun, ending_of};
#[doc(hidden)]
pub use residents::{Residents, WORKFLOW_CACHE_BYTES};
pub use run_ends::RunEnd;
pub use sections::{
    custom_section, has_named_timers, manifest_of, takes_caller, uses_messages,
    with_custom_section, with_version,
};
pub use seed::Seed;
pub use stand_in::{StandIn, StandInFn};
pub use startup::Startup;
pub use state::Call;
pub use storage::{PluginStorage, RowFn, ScanId, ScanRange};
pub use subject::LogSubject;
#[doc(hidden)]
pub use subject::{split_call, without_visitor};
pub use tap::{Tap, TappedCall};
#[doc(hidden)]
pub use turn::{Resident, TURN_FUEL_FACTOR, Taken, Turn};
