//! The sandbox's errors, on three levels that never mix.
//!
//! - [`ModuleError`]: an upload is refused. The message gives the fault and its fix.
//! - [`PluginFailure`]: one command failed. Part of the replicated result, so nothing in it may come
//!   from the node it happened on: no addresses, no wasmtime wording, no times.
//! - [`HostError`]: this node could not do its part. Never recorded; it stops the replica.

use std::error::Error;
use std::fmt;

use bytes::Bytes;

/// A command's response or failure. Both are replicated.
pub type PluginResult = Result<Bytes, PluginFailure>;

/// How a command failed. The same on every replica, byte for byte.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}: {message}")]
pub struct PluginFailure {
    /// Which of the ABI's causes it was.
    pub kind: FailureKind,
    /// The plugin's own code if it called `fail`, else 0.
    pub code: u32,
    /// The plugin's or host's message, at most [`MAX_MESSAGE_BYTES`](super::MAX_MESSAGE_BYTES).
    pub message: String,
}

impl PluginFailure {
    /// A failure that the host noticed, as opposed to one that the plugin announced with `fail`.
    pub(super) fn of(kind: FailureKind, message: impl Into<String>) -> Self {
        PluginFailure { kind, code: 0, message: message.into() }
    }
}

/// The causes in the ABI's table "When a command fails".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FailureKind {
    /// The plugin called `fail`.
    Failed,
    /// The plugin called `abort`.
    Panic,
    /// `unreachable`, an access out of bounds, a division by zero, and their like.
    Trap,
    /// More fuel was needed than one command may use.
    OutOfFuel,
    /// Memory or a table was grown beyond the limit.
    MemoryLimit,
    /// The call stack was exhausted.
    CallDepth,
    /// A call that the ABI forbids.
    BadCall,
}

impl FailureKind {
    /// All kinds, in discriminant order.
    pub const ALL: [FailureKind; 7] = [
        FailureKind::Failed,
        FailureKind::Panic,
        FailureKind::Trap,
        FailureKind::OutOfFuel,
        FailureKind::MemoryLimit,
        FailureKind::CallDepth,
        FailureKind::BadCall,
    ];
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FailureKind::Failed => "failed",
            FailureKind::Panic => "panic",
            FailureKind::Trap => "trap",
            FailureKind::OutOfFuel => "out of fuel",
            FailureKind::MemoryLimit => "memory limit",
            FailureKind::CallDepth => "call depth",
            FailureKind::BadCall => "bad call",
        })
    }
}

/// The storage behind a [`PluginStorage`](super::PluginStorage) failed: I/O, corruption.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct StorageError(Box<dyn Error + Send + Sync>);

impl StorageError {
    /// Wraps the storage's own error.
    pub fn new(source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        StorageError(source.into())
    }

    /// The storage's own error, if it is of that type.
    pub fn own<E: Error + 'static>(&self) -> Option<&E> {
        self.0.downcast_ref()
    }
}

/// This node could not run the plugin. The caller stops the replica without advancing it.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The engine could not be set up.
    #[error("the WebAssembly engine could not be set up: {0}")]
    Engine(#[source] wasmtime::Error),
    /// The process may not have enough address space for the instances.
    #[error(
        "cannot reserve {} GiB of address space for plugins, which would take no memory: raise the \
         limit (ulimit -v, or LimitAS= in systemd), or lower server.threads and raft.appliers",
        bytes.div_ceil(1 << 30)
    )]
    AddressSpace {
        /// The minimum required.
        bytes: u64,
    },
    /// More executors than the engine was made for.
    #[error("the WebAssembly engine was set up for {max} executors, and all exist already")]
    TooManyExecutors { max: usize },
    /// The plugin's storage failed under a running command.
    #[error("storage failed while a plugin command was running: {0}")]
    Storage(#[source] StorageError),
    /// The operating system refused memory that the limits allow.
    #[error("the operating system refused {what} that a plugin may have: {source}")]
    OutOfMemory {
        /// `memory`, `table` or `stack`.
        what: &'static str,
        source: wasmtime::Error,
    },
    /// The native stack overflowed, because frames were larger than estimated.
    #[error(
        "the native stack ended before the plugin's limit on recursion was reached: a defect of the \
         host, whose reckoning of stack frames is too low for this module"
    )]
    NativeStack,
    /// wasmtime failed in a way that no plugin can cause.
    #[error("wasmtime failed: {0}")]
    Wasmtime(#[source] wasmtime::Error),
}

/// Why a module was refused.
#[derive(Debug, thiserror::Error)]
pub enum ModuleError {
    /// Larger than the upload limit.
    #[error(
        "the module has {size} bytes, allowed are {limit}: build it with optimisation and strip its \
         debug sections (`wasm-opt -Oz --strip-debug`)"
    )]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        limit: usize,
    },
    /// A component, not a core module.
    #[error(
        "this is a WebAssembly component, plugins are core modules: build for \
         `wasm32-unknown-unknown`, without `wasm-tools component new`"
    )]
    Component,
    /// Not WebAssembly.
    #[error("this is no WebAssembly module but {found}")]
    NotWasm {
        /// The detected file type, with advice.
        found: String,
    },
    /// Not valid WebAssembly under any set of features.
    #[error("not a valid WebAssembly module: {0}; was the upload cut short?")]
    Invalid(String),
    /// Valid only with a feature that the ABI does not allow.
    #[error(
        "the module needs a WebAssembly feature that plugins may not use: {0}; allowed are \
         mutable globals, sign extension, saturating conversions, multi-value, bulk memory, \
         reference types (functions only) and 128-bit SIMD: build without `-C target-feature=+...` \
         or the like for anything else"
    )]
    Feature(String),
    /// The `raftkv` section is missing.
    #[error(
        "the module has no custom section `raftkv`: declare the plugin with the SDK's macro, or add \
         the section with `raft-kv-plugin manifest MODULE name=NAME version=0.1.0`"
    )]
    NoManifest,
    /// The `raftkv` section cannot be read.
    #[error("the custom section `raftkv` is wrong: {0}")]
    Manifest(String),
    /// Built for another ABI.
    #[error(
        "the module was built for plugin ABI {found:?}, this node speaks ABI 1 and 1.1: rebuild it with an \
         SDK for that"
    )]
    Abi {
        /// The ABI named in its `raftkv` section.
        found: String,
    },
    /// An import that the ABI does not have.
    #[error("the module imports `{module}.{name}`, which plugins cannot have: {help}")]
    Import {
        /// The import's module.
        module: String,
        /// The import's name.
        name: String,
        /// A suggested fix.
        help: String,
    },
    /// An import of the ABI with another type.
    #[error("the import `{module}.{name}` is declared as {found}, the ABI says {expected}")]
    ImportType {
        /// The import's module.
        module: String,
        /// The import's name.
        name: String,
        /// The type that the module declares.
        found: String,
        /// The type that the ABI specifies.
        expected: String,
    },
    /// It would mistake its wakes for empty commands.
    #[error(
        "the module imports `wake_at` but not `is_wake`, so it cannot tell a wake from a client's \
         empty command: call `is_wake` in `apply` (in Rust, implement `Timers` or `Wake`, and declare the plugin \
         with `plugin!(Machine, wake)`)"
    )]
    UnhandledWakes,
    /// An export is missing or of another type.
    #[error("the export `{name}` {problem}")]
    Export {
        /// The export's name.
        name: &'static str,
        /// The fault and its fix.
        problem: String,
    },
    /// Every instance would trap before its first command.
    #[error("no instance of the module could start: {0}")]
    NeverStarts(String),
    /// A part of the module exceeds a limit.
    #[error("{what} is {found}, allowed are {limit}: {help}")]
    Limit {
        /// The quantity that is too large.
        what: String,
        found: u64,
        limit: u64,
        /// A suggested fix.
        help: &'static str,
    },
    /// Passed all checks, but the compiler refused it.
    #[error("the module passed all checks but could not be compiled: {0}")]
    Compile(#[source] wasmtime::Error),
    /// The checks were stopped. This says nothing about the module.
    #[error("the upload was abandoned before the module was checked")]
    Abandoned,
}

/// Why a command's run ended early, carried through wasmtime from a host call to the executor.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stop {
    /// The command's fault; recorded as such.
    #[error("{0}")]
    Plugin(PluginFailure),
    /// The same, but in an instruction that grows memory or a table, which is no call.
    #[error("{0}")]
    Growth(PluginFailure),
    /// The node's fault.
    #[error("{0}")]
    Host(HostError),
}

impl Stop {
    /// The ABI forbids this call.
    pub(super) fn bad_call(message: impl Into<String>) -> wasmtime::Error {
        Stop::plugin(FailureKind::BadCall, message)
    }

    /// The command fails in this way.
    pub(super) fn plugin(kind: FailureKind, message: impl Into<String>) -> wasmtime::Error {
        wasmtime::Error::new(Stop::Plugin(PluginFailure::of(kind, message)))
    }

    /// The storage failed.
    pub(super) fn storage(error: StorageError) -> wasmtime::Error {
        wasmtime::Error::new(Stop::Host(HostError::Storage(error)))
    }
}
