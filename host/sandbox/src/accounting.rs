//! The versions of the rules by which apply decides a command's result: its semantics.
//!
//! They cover the accounting of stack and fuel, the limits of a command, of a log entry and of a switch, the
//! default allowance, and the results that sessions keep. A module names its version in its manifest; without
//! the line it is 1. The module's hash covers the manifest and stands in the shard's record, so the version
//! changes only by an activation's entry, and every replica, snapshot and replay agrees on it.
//!
//! A released version never changes: `tests/costs.rs` and `tests/recursion.rs` pin its costs and depths, and
//! `frozen.rs`, here and in the engine and topology, its constants. Other rules need a new variant, whose
//! modules require a new feature level. The compiler then points to the places that choose rules: frames and
//! their limits (`check`), guards and operator costs (`module`), the costs of host calls and the limit on
//! recursion (`instance`), and the engine's `admission` and `activation`.
//!
//! A new import needs no version, since no older module has it. Neither does a new field of a command, whose
//! absence must mean the old behaviour. Both need a feature level.

use super::check::shown;
use super::error::ModuleError;
use super::limits::{MAX_DEEP_RECURSION_BYTES, MAX_RECURSION_BYTES};

/// A version of the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accounting {
    /// The rules in `docs/plugin-abi.md`.
    V1,
    /// The same with room for deeper recursion, for interpreters.
    V2,
}

impl Accounting {
    /// Reads the value of the manifest's `accounting` line.
    pub(super) fn parse(value: Option<&str>) -> Result<Accounting, ModuleError> {
        match value {
            None | Some("1") => Ok(Accounting::V1),
            Some("2") => Ok(Accounting::V2),
            Some(other) => Err(ModuleError::Manifest(format!(
                "it requires accounting {:?}, and this node supports only 1 and 2: upgrade the node",
                shown(other)
            ))),
        }
    }

    /// The stack budget for the frames of recursive functions, in bytes.
    pub(super) fn recursion_bytes(self) -> u32 {
        match self {
            Accounting::V1 => MAX_RECURSION_BYTES,
            Accounting::V2 => MAX_DEEP_RECURSION_BYTES,
        }
    }
}
