//! The checks that a module passes before anything of it is compiled: flat, named, in this order.
//!
//! A module that passes can be linked and entered; its run-time behaviour is left to the sandbox.
//! Limits on the module's size and on each function's size, locals and blocks bound the compiler's
//! work and, together with the recursion limit, the native stack.

use wasmparser::{ExternalKind, FuncType, FunctionBody, Parser, TypeRef, WasmFeatures};

use super::abi;
use super::accounting::Accounting;
use super::call_graph::StackPlan;
use super::engine::FEATURES;
use super::error::ModuleError;
use super::limits::{
    MAX_FRAME_BYTES, MAX_MERGES, MAX_MERGING_WORK, MAX_STRAIGHT_STACK_BYTES, MAX_TABLE_ELEMENTS,
};
use super::manifest::Manifest;
use super::outline::Outline;
use super::startup::Startup;
use super::validate::{Halt, validate};
use super::wasi;

/// The largest module that can be uploaded.
pub const MAX_MODULE_BYTES: usize = 16 << 20;
/// The largest memory that a module may ask for at its start; a shard's limit may be lower.
const MAX_INITIAL_MEMORY_BYTES: u64 = 1 << 30;
const MAX_FUNCTIONS: u64 = 100_000;
const MAX_FUNCTION_BYTES: u64 = 1 << 20;
const MAX_LOCALS: u64 = 4_096;
const MAX_GLOBALS: u64 = 10_000;
const MAX_TYPES: u64 = 10_000;
const MAX_EXPORTS: u64 = 10_000;
const WASM_MAGIC: &[u8] = b"\0asm";
/// Bytes examined to identify a file that is not WebAssembly.
const SNIFFED_BYTES: usize = 32;
/// Bytes of a name that a message shows.
const MAX_SHOWN_BYTES: usize = 100;
/// Tables of one module; compilers make one.
pub(super) const MAX_TABLES: u64 = 4;

/// The properties of a module that passed the checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModuleInfo {
    /// Its custom section.
    pub manifest: Manifest,
    /// The memory that every instance starts with, in bytes. More than a shard's limit means that
    /// each of its commands fails.
    pub initial_memory_bytes: u64,
    /// How its instances start.
    pub startup: Startup,
    /// Whether it exports `migrate`.
    pub has_migrate: bool,
    /// Whether it imports `key`: its commands then carry their routing keys in the log.
    pub takes_key: bool,
    /// Whether it imports `caller`: its commands then carry their callers in the log.
    pub takes_caller: bool,
    /// Whether it imports `config`.
    pub takes_config: bool,
    /// Whether it imports `in_slot`.
    pub checks_slots: bool,
    /// Whether it imports `wake_at`: only then does it get wakes.
    pub takes_wakes: bool,
    /// Whether it imports `is_wake`.
    pub detects_wakes: bool,
    /// Whether it imports `emit`.
    pub emits: bool,
    /// Whether it imports `fuel_limit`.
    pub takes_fuel_limit: bool,
    /// Whether it imports any function of WASI.
    pub uses_wasi: bool,
}

/// Checks a module without compiling it.
///
/// # Errors
/// The module's first fault.
pub fn check(bytes: &[u8]) -> Result<ModuleInfo, ModuleError> {
    examine(bytes).map(|examined| examined.info)
}

/// Checks a module for as long as the result is wanted.
///
/// # Errors
/// The module's first fault, or [`ModuleError::Abandoned`].
pub fn check_wanted(bytes: &[u8], is_wanted: &dyn Fn() -> bool) -> Result<ModuleInfo, ModuleError> {
    examine_wanted(bytes, is_wanted).map(|examined| examined.info)
}

/// Describes every fault of a module's manifest, imports and exports, where [`check`] stops at the first.
/// Empty if there is none, or if the bytes are not a valid module.
pub fn interface_faults(bytes: &[u8]) -> Vec<String> {
    let read = check_size(bytes)
        .and_then(|()| check_is_core_module(bytes))
        .and_then(|()| check_features(bytes, &|| true))
        .and_then(|()| Outline::read(bytes).map_err(invalid));
    let Ok(outline) = read else { return Vec::new() };
    let mut checks = vec![check_manifest(&outline).map(drop)];
    checks.extend(outline.imports.iter().map(|import| check_import(&outline, *import)));
    checks.extend([
        check_wakes(&outline),
        check_entry(&outline, abi::APPLY, true),
        check_entry(&outline, abi::QUERY, true),
        check_entry(&outline, abi::MIGRATE, false),
        check_other_exports(&outline),
        check_entry(&outline, abi::INITIALIZE, false),
        check_memory(&outline),
    ]);
    checks.into_iter().filter_map(Result::err).map(|fault| fault.to_string()).collect()
}

/// A module that passed all checks, with the analysis that instrumentation needs.
pub(super) struct Examined<'a> {
    pub(super) info: ModuleInfo,
    pub(super) outline: Outline<'a>,
    pub(super) stack: StackPlan,
}

/// [`check`], keeping the analysis.
pub(super) fn examine(bytes: &[u8]) -> Result<Examined<'_>, ModuleError> {
    examine_wanted(bytes, &|| true)
}

fn examine_wanted<'a>(
    bytes: &'a [u8],
    is_wanted: &dyn Fn() -> bool,
) -> Result<Examined<'a>, ModuleError> {
    check_size(bytes)?;
    check_is_core_module(bytes)?;
    check_features(bytes, is_wanted)?;
    let outline = Outline::read(bytes).map_err(invalid)?;
    let manifest = check_manifest(&outline)?;
    check_imports(&outline)?;
    check_wakes(&outline)?;
    check_exports(&outline)?;
    check_memory(&outline)?;
    check_counts(&outline)?;
    check_segments(&outline)?;
    check_functions(&outline)?;
    let (Accounting::V1 | Accounting::V2) = manifest.accounting;
    let stack = StackPlan::of(bytes, &outline, is_wanted).map_err(|halt| match halt {
        Halt::Invalid(error) => invalid(error),
        Halt::Refused(error) => error,
    })?;
    check_stack(&stack)?;
    let info = ModuleInfo {
        manifest,
        initial_memory_bytes: outline.initial_memory_bytes(),
        startup: Startup::of(&outline, &stack),
        has_migrate: outline.export(abi::MIGRATE).is_some(),
        takes_key: imports(&outline, abi::KEY),
        takes_config: imports(&outline, abi::CONFIG),
        checks_slots: imports(&outline, abi::IN_SLOT),
        takes_caller: imports(&outline, abi::CALLER),
        takes_wakes: imports(&outline, abi::WAKE_AT),
        detects_wakes: imports(&outline, abi::IS_WAKE),
        emits: imports(&outline, abi::EMIT),
        takes_fuel_limit: imports(&outline, abi::FUEL_LIMIT),
        uses_wasi: outline.imports.iter().any(|import| import.0 == wasi::MODULE),
    };
    if info.uses_wasi && info.manifest.reuse_instances {
        let reason = "`instances=reuse` cannot be used with WASI, because a runtime keeps random \
                      bytes between commands, and replicas would diverge: remove that line";
        return Err(ModuleError::Manifest(reason.to_owned()));
    }
    Ok(Examined { info, outline, stack })
}

fn invalid(error: wasmparser::Error) -> ModuleError {
    ModuleError::Invalid(error.message().to_owned())
}

fn check_size(bytes: &[u8]) -> Result<(), ModuleError> {
    if bytes.len() <= MAX_MODULE_BYTES {
        return Ok(());
    }
    Err(ModuleError::TooLarge { size: bytes.len(), limit: MAX_MODULE_BYTES })
}

fn check_is_core_module(bytes: &[u8]) -> Result<(), ModuleError> {
    if Parser::is_component(bytes) {
        return Err(ModuleError::Component);
    }
    // The parser reports truncated input.
    if bytes.len() < WASM_MAGIC.len() || bytes.starts_with(WASM_MAGIC) {
        return Ok(());
    }
    Err(ModuleError::NotWasm { found: what_it_is(bytes) })
}

/// Identifies a file that was mistaken for a module, by its first bytes.
fn what_it_is(bytes: &[u8]) -> String {
    let known: [(&[u8], &str); 5] = [
        (b"\x1f\x8b", "a gzip archive: unpack it with `gunzip`"),
        (b"\x28\xb5\x2f\xfd", "a zstd archive: unpack it with `unzstd`"),
        (b"PK\x03\x04", "a zip archive: unpack it"),
        (
            b"\x7fELF",
            "machine code (ELF): build for `wasm32-unknown-unknown`, and upload the `.wasm` file, nothing compiled from it",
        ),
        (b"(", "its text format: translate it with `wasm-tools parse` or `wat2wasm`"),
    ];
    let text = bytes.trim_ascii_start();
    let found = known.iter().find(|(magic, _)| bytes.starts_with(magic) || text.starts_with(magic));
    if let Some((_, what)) = found {
        return (*what).to_owned();
    }
    let head = &bytes[..bytes.len().min(SNIFFED_BYTES)];
    match head.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace()) {
        true => format!("text that begins with {:?}", shown(&String::from_utf8_lossy(head))),
        false => format!("a file that begins with the bytes {:02x?}", &head[..WASM_MAGIC.len()]),
    }
}

/// Valid with the allowed features; if not, the message depends on whether any features would do.
fn check_features(bytes: &[u8], is_wanted: &dyn Fn() -> bool) -> Result<(), ModuleError> {
    let error = match validate(bytes, FEATURES, is_wanted) {
        Ok(()) => return Ok(()),
        Err(Halt::Invalid(error)) => error,
        Err(Halt::Refused(error)) => return Err(error),
    };
    let message = format!("{} (at offset {:#x})", error.message(), error.offset());
    Err(match validate(bytes, WasmFeatures::all(), is_wanted) {
        Ok(()) => ModuleError::Feature(message),
        Err(Halt::Invalid(_)) => ModuleError::Invalid(message),
        Err(Halt::Refused(error)) => error,
    })
}

fn check_manifest(outline: &Outline<'_>) -> Result<Manifest, ModuleError> {
    match outline.manifests[..] {
        [] => Err(ModuleError::NoManifest),
        [section] => Manifest::parse(section),
        _ => Err(ModuleError::Manifest("it occurs more than once".to_owned())),
    }
}

fn check_imports(outline: &Outline<'_>) -> Result<(), ModuleError> {
    outline.imports.iter().try_for_each(|import| check_import(outline, *import))
}

fn check_import(
    outline: &Outline<'_>,
    (module, name, ty): (&str, &str, TypeRef),
) -> Result<(), ModuleError> {
    let expected = match module {
        abi::IMPORT_MODULE => {
            abi::IMPORTS.iter().find(|import| import.name == name).map(|import| {
                FuncType::new(import.params.iter().copied(), import.results.iter().copied())
            })
        }
        wasi::MODULE => wasi::type_of(name),
        _ => None,
    };
    let Some(expected) = expected else {
        return Err(ModuleError::Import {
            module: shown(module),
            name: shown(name),
            help: import_help(module).to_owned(),
        });
    };
    let found = match ty {
        TypeRef::Func(ty) => outline.type_at(ty),
        _ => None,
    };
    if found != Some(&expected) {
        return Err(ModuleError::ImportType {
            module: shown(module),
            name: shown(name),
            found: found.map_or("something that is not a function".to_owned(), signature),
            expected: signature(&expected),
        });
    }
    Ok(())
}

fn imports(outline: &Outline<'_>, name: &str) -> bool {
    outline.imports.iter().any(|import| import.1 == name)
}

fn check_wakes(outline: &Outline<'_>) -> Result<(), ModuleError> {
    if imports(outline, abi::WAKE_AT) && !imports(outline, abi::IS_WAKE) {
        return Err(ModuleError::UnhandledWakes);
    }
    Ok(())
}

/// Truncates a name from the module for use in a message.
pub(super) fn shown(name: &str) -> String {
    let cut = name.floor_char_boundary(MAX_SHOWN_BYTES);
    let rest = if cut < name.len() { "…" } else { "" };
    format!("{}{rest}", &name[..cut])
}

/// The usual cause of an import from `module`, and its fix.
fn import_help(module: &str) -> &'static str {
    if module.starts_with("wasi") {
        "there is no WASI here but preview 1: build for `wasip1` or `wasm32-unknown-unknown`"
    } else if module.starts_with("__wbindgen") || module == "wbg" {
        "it is made by wasm-bindgen for browsers: find the dependency that pulls it in with `cargo \
         tree -i wasm-bindgen` and switch off its `js` feature"
    } else if module == "gojs" {
        "it is Go's runtime for browsers: build with `GOOS=wasip1` and `-buildmode=c-shared`"
    } else if module == "env" {
        "it is an undefined symbol: link its definition in (AssemblyScript: `--use abort=`), or \
         declare it in the module `raftkv_v1`"
    } else if module == abi::IMPORT_MODULE {
        "ABI 1 does not have it; see docs/plugin-abi.md for those it has"
    } else {
        "all imports come from the module `raftkv_v1`; see docs/plugin-abi.md"
    }
}

fn signature(ty: &FuncType) -> String {
    let list = |types: &[wasmparser::ValType]| {
        types.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    };
    format!("({}) -> ({})", list(ty.params()), list(ty.results()))
}

fn check_exports(outline: &Outline<'_>) -> Result<(), ModuleError> {
    check_entry(outline, abi::APPLY, true)?;
    check_entry(outline, abi::QUERY, true)?;
    check_entry(outline, abi::MIGRATE, false)?;
    check_entry(outline, abi::INITIALIZE, false)?;
    check_other_exports(outline)
}

fn check_other_exports(outline: &Outline<'_>) -> Result<(), ModuleError> {
    for name in [abi::STACK_LEFT, abi::START, abi::GLOBAL_PREFIX] {
        if outline.exports.iter().any(|export| export.0.starts_with(name)) {
            let problem = "is the host's own: give that export another name".to_owned();
            return Err(ModuleError::Export { name, problem });
        }
    }
    let problem = match outline.export(abi::MEMORY) {
        Some((ExternalKind::Memory, _)) => return Ok(()),
        Some(_) => "is not a memory: give that export another name",
        None => "is missing: export the linear memory (wasm-ld does unless told otherwise)",
    };
    Err(ModuleError::Export { name: abi::MEMORY, problem: problem.to_owned() })
}

fn check_entry(
    outline: &Outline<'_>,
    name: &'static str,
    required: bool,
) -> Result<(), ModuleError> {
    let problem = match outline.export(name) {
        None if !required => return Ok(()),
        None => "is missing: export a function of type () -> () (in Rust, use the SDK's macro)"
            .to_owned(),
        Some((ExternalKind::Func, index)) => match outline.function_type(index) {
            Some(ty) if ty.params().is_empty() && ty.results().is_empty() => return Ok(()),
            Some(ty) => format!("has the type {}, the ABI says () -> ()", signature(ty)),
            None => "has no type".to_owned(),
        },
        Some(_) => "is not a function: give that export another name".to_owned(),
    };
    Err(ModuleError::Export { name, problem })
}

fn check_memory(outline: &Outline<'_>) -> Result<(), ModuleError> {
    at_most(
        "the initial memory in bytes",
        outline.initial_memory_bytes(),
        MAX_INITIAL_MEMORY_BYTES,
        "ask for less with the linker's `--initial-memory`, and keep state in storage",
    )
}

fn check_counts(outline: &Outline<'_>) -> Result<(), ModuleError> {
    const SPLIT: &str = "a plugin of that size is several plugins";
    at_most("the number of functions", outline.functions.len() as u64, MAX_FUNCTIONS, SPLIT)?;
    at_most("the number of globals", outline.globals, MAX_GLOBALS, SPLIT)?;
    at_most("the number of types", outline.types.len() as u64, MAX_TYPES, SPLIT)?;
    at_most("the number of exports", outline.exports.len() as u64, MAX_EXPORTS, SPLIT)?;
    at_most("the number of tables", outline.tables.len() as u64, MAX_TABLES, SPLIT)?;
    for table in &outline.tables {
        let limit = MAX_TABLE_ELEMENTS as u64;
        at_most("the number of elements of a table", table.initial, limit, SPLIT)?;
    }
    Ok(())
}

/// Active data and element segments must fit the initial memory and tables.
fn check_segments(outline: &Outline<'_>) -> Result<(), ModuleError> {
    let memory = outline.initial_memory_bytes();
    let beyond = |what: &str, end: u64, size: u64| {
        let message = format!("its initial {what} end at {end}, beyond the {size} there are");
        Err(ModuleError::NeverStarts(message))
    };
    if let Some(end) = outline.data_ends.iter().find(|end| **end > memory) {
        return beyond("data", *end, memory);
    }
    for &(table, end) in &outline.element_ends {
        let size = outline.tables.get(table as usize).map_or(0, |table| table.initial);
        if end > size {
            return beyond("elements of a table", end, size);
        }
    }
    Ok(())
}

fn check_functions(outline: &Outline<'_>) -> Result<(), ModuleError> {
    const OPTIMISE: &str = "build with optimisation, or split the function";
    let imported = outline.functions.len() - outline.bodies.len();
    for (position, body) in outline.bodies.iter().enumerate() {
        let index = imported + position;
        let bytes = body.range().len() as u64;
        at_most(&format!("the size of function {index}"), bytes, MAX_FUNCTION_BYTES, OPTIMISE)?;
        let locals = count_locals(body).map_err(invalid)?;
        at_most(
            &format!("the number of locals of function {index}"),
            locals,
            MAX_LOCALS,
            OPTIMISE,
        )?;
    }
    Ok(())
}

/// Together with the limit on recursion, this is less than the native stack that plugins run on.
fn check_stack(stack: &StackPlan) -> Result<(), ModuleError> {
    let (merges, function) = stack.most_merges;
    at_most(
        &format!(
            "the number of locals that the blocks of function {function} set, over all blocks,"
        ),
        merges,
        MAX_MERGES,
        "split the function",
    )?;
    at_most(
        "the square of the number of locals that the blocks of a function set, over all functions,",
        stack.merging_work,
        MAX_MERGING_WORK,
        "split the functions that have many blocks and locals",
    )?;
    let (bytes, function) = stack.largest_frame;
    at_most(
        &format!("the stack frame of function {function}, as the host reckons it in bytes,"),
        bytes,
        MAX_FRAME_BYTES,
        "split the function",
    )?;
    at_most(
        "the stack that nested calls take without recursion, as the host reckons it in bytes,",
        stack.others_bytes,
        MAX_STRAIGHT_STACK_BYTES,
        "let functions call each other less deeply, or split those with many variables",
    )
}

fn count_locals(body: &FunctionBody<'_>) -> wasmparser::Result<u64> {
    let mut locals = 0;
    for group in body.get_locals_reader()? {
        locals += u64::from(group?.0);
    }
    Ok(locals)
}

fn at_most(what: &str, found: u64, limit: u64, help: &'static str) -> Result<(), ModuleError> {
    if found <= limit {
        return Ok(());
    }
    Err(ModuleError::Limit { what: what.to_owned(), found, limit, help })
}
