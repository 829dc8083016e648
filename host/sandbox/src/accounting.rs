//! The versions of the rules that count a module's stack and fuel.
//!
//! A module names its version in its manifest, so its hash covers the version. Every node, snapshot and
//! replay therefore agrees on it without a record. A manifest without the line means version 1.
//!
//! A released version never changes: `tests/costs.rs` and `tests/recursion.rs` pin its costs, depths
//! and limits. Other rules need a new variant. The compiler then points to the places that choose
//! rules: frames and their limits (`check`), guards and operator costs (`module`), and the costs of
//! host calls and the limit on recursion (`instance`).

use super::check::shown;
use super::error::ModuleError;

/// A version of the stack and fuel accounting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accounting {
    /// The rules in `docs/plugin-abi.md`.
    V1,
}

impl Accounting {
    /// Reads the value of the manifest's `accounting` line.
    pub(super) fn parse(value: Option<&str>) -> Result<Accounting, ModuleError> {
        match value {
            None | Some("1") => Ok(Accounting::V1),
            Some(other) => Err(ModuleError::Manifest(format!(
                "it requires accounting {:?}, and this node supports only 1: upgrade the node",
                shown(other)
            ))),
        }
    }
}
