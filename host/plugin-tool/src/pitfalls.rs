//! Warnings about a module that a node would accept, but that may not do what its author expects.

use raft_kv_sandbox::ModuleInfo;

/// Texts that Rust's standard library links into a module only with a function that does not work there.
const UNSUPPORTED: [(&str, &str); 2] = [
    (
        "time not implemented on this platform",
        "the module may call `SystemTime::now()` or `Instant::now()`, which panic on a node: use \
         `context.time_ms()`",
    ),
    (
        "failed printing to ",
        "`println!`, `eprintln!` and `dbg!` print nothing on a node: use `raft_kv_sdk::info!`",
    ),
];

const UNNUMBERED: &str = "`migrate` runs at every change of version, since the module has no layout \
     number: with one, each step runs once";

/// The warnings for the module with these bytes.
pub fn warnings(bytes: &[u8], info: &ModuleInfo) -> Vec<&'static str> {
    let has = |text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let linked = UNSUPPORTED.into_iter().filter_map(|(text, warning)| has(text).then_some(warning));
    let is_unnumbered = info.has_migrate && info.manifest.layout.is_none();
    linked.chain(is_unnumbered.then_some(UNNUMBERED)).collect()
}
