//! Code that cannot work in a plugin, with its remedy: in a module that a node would accept, and among
//! the dependencies of one that fails.

mod callers;

use raft_kv_sandbox::{Declared, FailureKind, ModuleInfo, PluginFailure, custom_section};
use raft_kv_text::escape;

use self::callers::Callers;

/// Texts that Rust's standard library links into a module only with a function that does not work there.
const UNSUPPORTED: [(&str, &str); 4] = [
    (
        "time not implemented on this platform",
        "the module may call `SystemTime::now()` or `Instant::now()`, which panic on a node: use \
         `context.time_ms()` or `cx.now()`. Chrono's features `now` and `clock` call them, and so does `Uuid::now_v7()`",
    ),
    (
        "operation not supported on this platform",
        "the module may use files, sockets, processes or threads, which fail on a node: emit an \
         event, and let a client do that work",
    ),
    ("can't sleep", "`thread::sleep` panics on a node: set a timer"),
    (
        "failed printing to ",
        "`println!`, `eprintln!` and `dbg!` print nothing on a node: use `raft_kv_sdk::info!`",
    ),
];

const UNNUMBERED: &str = "`migrate` runs at every change of version, since the module has no layout \
     number: with one, each step runs once";

const IGNORED_LAYOUT: &str = "`layout` and `takes-over` have no effect with `abi=1`: write `abi=1.1` in the section `raftkv`";

/// The warnings for the module with these bytes.
pub fn warnings(bytes: &[u8], info: &ModuleInfo) -> Vec<String> {
    let has = |text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let linked = UNSUPPORTED.into_iter().filter(|(text, _)| has(text));
    let linked = linked.map(|(text, warning)| format!("{warning}{}", causes(bytes, text)));
    let is_unnumbered = info.has_migrate && info.manifest.layout.is_none();
    let is_undescribed = crate::describe::lacks_interface(bytes);
    let section = String::from_utf8_lossy(custom_section(bytes, "raftkv").unwrap_or_default());
    let needs_abi = |line: &str| line.starts_with("layout=") || line.starts_with("takes-over=");
    let is_ignored = info.manifest.layout.is_none() && section.lines().any(needs_abi);
    let others = is_ignored
        .then_some(IGNORED_LAYOUT)
        .into_iter()
        .chain(Declared::of(bytes).fault)
        .chain(is_unnumbered.then_some(UNNUMBERED))
        .chain(is_undescribed.then_some(UNDESCRIBED));
    linked.chain(others.map(str::to_owned)).collect()
}

/// A line for each crate that links the function with this text into the module.
fn causes(module: &[u8], text: &str) -> String {
    let crates = Callers::read(module).map(|callers| callers.of(text)).unwrap_or_default();
    let line = |(name, function): (String, String)| {
        format!("\n  - the crate {}, in `{}`", escape(&name), escape(&function))
    };
    crates.into_iter().map(line).collect()
}

/// The failure of the initialisers of a project in Rust, with its remedy.
pub fn failed_init(failure: &PluginFailure) -> String {
    let remedy = match failure.kind {
        FailureKind::OutOfFuel | FailureKind::MemoryLimit => {
            "No setting raises this limit: build a smaller value. In a regular expression, a counted Unicode \
             class such as `\\w{1,64}` is large: write `[A-Za-z0-9_]{1,64}`, or check the length in code"
        }
        _ => {
            "It runs before any call, without storage, configuration, time or random numbers: do work that \
             needs those in a method"
        }
    };
    format!("`init!` fails: {}\n{remedy}", escape(&failure.to_string()))
}

const UNDESCRIBED: &str = "the module has objects and no interface, so a node serves no methods by \
     name: make it with `raft-kv-plugin build`";

const NO_NETWORK: &str = "a plugin has no network: remove it, and call an endpoint with `cx.http`";

/// The remedies for those of a project's crates, given with their features, that cannot work in a plugin.
pub fn remedies(crates: &[(String, Vec<String>)]) -> Vec<String> {
    let has = |name: &str, feature: &str| {
        crates
            .iter()
            .any(|(found, features)| found == name && features.iter().any(|one| one == feature))
    };
    let remedy = |name: &str| match name {
        "chrono" if has(name, "wasmbind") => Some(
            "its default features call JavaScript: set `default-features = false`, and take the \
             time from `Utc::now()` with the SDK's prelude, `cx.now()` or `context.time_ms()`",
        ),
        "uuid" | "getrandom" if has(name, "js") || has(name, "wasm_js") => Some(
            "it calls JavaScript: remove its feature `js` or `wasm_js`; the SDK gives the entropy",
        ),
        "uuid" if has(name, "rng") && !has(name, "rng-getrandom") && !has(name, "rng-rand") => {
            Some(
                "it has no source of randomness: add its feature `rng-getrandom`, and the SDK's `entropy`",
            )
        }
        "getrandom" if !has("raft-kv-sdk", "entropy") => {
            Some("it has no source of randomness: add the feature `entropy` to raft-kv-sdk")
        }
        "time" | "jiff" | "web-time"
            if name == "web-time" || has(name, "wasm-bindgen") || has(name, "js") =>
        {
            Some(
                "it asks JavaScript for the time: turn that off, and use `cx.now()` or `context.time_ms()`",
            )
        }
        "reqwest" | "ureq" | "mio" | "socket2" => Some(NO_NETWORK),
        "tokio" if has(name, "rt-multi-thread") || has(name, "fs") || has(name, "net") => Some(
            "a plugin has no threads, files or network: remove it, and use timers for later work",
        ),
        "ring" | "openssl-sys" | "libsqlite3-sys" | "zstd-sys" => Some(
            "it contains C code: use a crate in pure Rust, such as sha2, ed25519-dalek or lz4_flex",
        ),
        _ => None,
    };
    let names: std::collections::BTreeSet<_> = crates.iter().map(|(name, _)| name).collect();
    names.into_iter().filter_map(|name| Some(format!("{name}: {}", remedy(name)?))).collect()
}
