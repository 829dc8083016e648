//! The documentation as something to test: [`Page`] reads a Markdown file, and [`run`] runs its
//! `console` blocks. `docs/development.md` has the rules for authors.

mod page;
mod shell;

pub use page::{Block, Page, Step};
pub use shell::{bash, run};

/// The section of the README whose blocks need a compiler for WebAssembly.
pub const PLUGIN_SECTION: &str = "Your own state machine";

/// Compiles the Rust code in the README.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
