//! Typed stubs for callers: one model of the types, and a printer for each language.
//!
//! Invariant: every interface gives valid code. A name that the language refuses is changed in the code
//! and kept on the wire, and a schema that has no type here stands for any JSON.

mod model;
mod names;
#[doc(hidden)]
pub mod protobuf;
mod python;
mod rust;
mod shapes;
mod types;
mod typescript;

pub use python::python;
pub use rust::rust;
pub use typescript::typescript;

const NOTICE: &str =
    "Written by `raft-kv-plugin generate`. Generate it again instead of editing it.";

/// Puts `prefix` before each line of a text, and ends each line.
fn prefixed(prefix: &str, text: &str) -> String {
    text.lines().map(|line| format!("{prefix}{line}").trim_end().to_owned() + "\n").collect()
}

fn joined(parts: impl IntoIterator<Item = String>, separator: &str) -> String {
    Vec::from_iter(parts).join(separator)
}

/// A string literal of Python and of TypeScript.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
