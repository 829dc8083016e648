//! ABI version 1 in constants: the one place in the host that repeats `docs/plugin-abi.md`.

use wasmparser::ValType::{self, I32, I64};

/// The ABI that this host speaks, as the manifest spells it.
pub(super) const ABI_VERSION: &str = "1";
/// The custom section with the plugin's name and version.
pub(super) const MANIFEST_SECTION: &str = "raftkv";
/// The module that all imports come from.
pub(super) const IMPORT_MODULE: &str = "raftkv_v1";

/// The linear memory's export name.
pub(super) const MEMORY: &str = "memory";
/// The export that carries out commands.
pub(super) const APPLY: &str = "apply";
/// The export that answers reads.
pub(super) const QUERY: &str = "query";
/// The optional export that migrates state between versions.
pub(super) const MIGRATE: &str = "migrate";
/// The optional export that judges a configuration. The prefix keeps it apart from a module's own names.
pub(super) const VALIDATE_CONFIG: &str = "raftkv_validate_config";
/// The optional export by which an interpreter reports its frames after a trap. Only a tracer calls it. Its
/// result has the address of the text in the upper 32 bits, and the length in the lower.
pub(super) const FRAMES: &str = "raftkv_frames";

/// The import by which a module asks for the routing keys of its commands.
pub(super) const KEY: &str = "key";
/// The import by which a module asks for the callers of its commands.
pub(super) const CALLER: &str = "caller";
/// The import by which a module reads its configuration.
pub(super) const CONFIG: &str = "config";
/// The import that tells whether a routing key falls into the running command's slot.
pub(super) const IN_SLOT: &str = "in_slot";
/// The import that lowers the slot's wake time. Only a module that has it gets wakes.
pub(super) const WAKE_AT: &str = "wake_at";
/// The import that tells a wake from a client's command.
pub(super) const IS_WAKE: &str = "is_wake";
/// The import that sends an event to watchers.
pub(super) const EMIT: &str = "emit";
/// The import that gives the shard's fuel setting.
pub(super) const FUEL_LIMIT: &str = "fuel_limit";
/// The import that appends a message to the slot's outbox.
pub(super) const SEND: &str = "send";
/// The same for a message whose identity follows from a cause.
pub(super) const SEND_FOR: &str = "send_for";
/// The import that tells a message or a callback from a client's command.
pub(super) const ORIGIN: &str = "origin";

/// The initialiser of a module that is linked as a reactor.
pub(super) const INITIALIZE: &str = "_initialize";
/// The linker's function that calls all constructors.
pub(super) const CONSTRUCTORS: &str = "__wasm_call_ctors";
/// The entry point of a module that is linked as a program.
pub(super) const MAIN: &str = "_start";

/// An export that the host adds: the start function, which then runs only when it is called.
pub(super) const START: &str = "raftkv:start";
/// Exports that the host adds: each mutable global, with its index after this.
pub(super) const GLOBAL_PREFIX: &str = "raftkv:global:";
/// An export that the host adds: the counter that recursion is limited by.
pub(super) const STACK_LEFT: &str = "raftkv:stack-left";

/// The result of a size call that found nothing.
pub(super) const NONE: i64 = -1;
/// The length that `get_many` writes for a key without a value.
pub(super) const NO_VALUE: u32 = u32::MAX;
/// `end_len` of a scan without an upper bound.
pub(super) const NO_END: u32 = u32::MAX;
/// The `scan_open` flag for reverse order.
pub(super) const SCAN_REVERSE: u32 = 1;

/// Scans that one command may have open at once.
pub(super) const MAX_OPEN_SCANS: usize = 16;
/// The longest key, in bytes.
pub(super) const MAX_KEY_BYTES: usize = 65_535 + 32;
/// The longest value, in bytes.
pub(super) const MAX_VALUE_BYTES: usize = 9 << 20;
/// The longest topic of an event, in bytes.
pub(super) const MAX_TOPIC_BYTES: usize = 65_536;
/// The longest data of an event, in bytes.
pub(super) const MAX_EVENT_DATA_BYTES: usize = 9 << 20;
/// Bytes that `context` writes.
pub(super) const CONTEXT_BYTES: usize = 64;
/// Bytes of the context that `exchange` writes: the command's log position.
pub(super) const PLACE_BYTES: usize = 24;
/// The `place` argument with which `exchange` writes no position.
pub(super) const NO_PLACE: u32 = 0;

/// The type of one import.
pub(super) struct ImportType {
    pub(super) name: &'static str,
    pub(super) params: &'static [ValType],
    pub(super) results: &'static [ValType],
}

const fn import(
    name: &'static str,
    params: &'static [ValType],
    results: &'static [ValType],
) -> ImportType {
    ImportType { name, params, results }
}

/// Every import there is.
pub(super) const IMPORTS: [ImportType; 25] = [
    import("next_command", &[I32, I32], &[I64]),
    import("exchange", &[I32, I32, I32, I32, I32], &[I64]),
    import("get", &[I32, I32, I32, I32], &[I64]),
    import("get_many", &[I32, I32, I32, I32], &[I64]),
    import("put", &[I32, I32, I32, I32], &[]),
    import("delete", &[I32, I32], &[]),
    import("scan_open", &[I32, I32, I32, I32, I32], &[I32]),
    import("scan_next", &[I32, I32, I32], &[I64]),
    import("scan_close", &[I32], &[]),
    import("respond", &[I32, I32], &[]),
    import("fail", &[I32, I32, I32], &[]),
    import("context", &[I32, I32], &[I64]),
    import(KEY, &[I32, I32], &[I64]),
    import(CALLER, &[I32, I32], &[I64]),
    import(CONFIG, &[I32, I32], &[I64]),
    import(IN_SLOT, &[I32, I32], &[I32]),
    import(WAKE_AT, &[I64], &[]),
    import(IS_WAKE, &[], &[I32]),
    import(EMIT, &[I32, I32, I32, I32], &[]),
    import(FUEL_LIMIT, &[], &[I64]),
    import(SEND, &[I32; 11], &[I32]),
    import(SEND_FOR, &[I32; 13], &[I32]),
    import(ORIGIN, &[I32, I32], &[I64]),
    import("log", &[I32, I32, I32], &[]),
    import("abort", &[I32, I32], &[]),
];
