//! The library behind `raft-kv-plugin`, the tool for plugin authors. It needs no cluster.
//!
//! [`project`] and [`application`] scaffold a working project, [`toolchain`] builds its module and
//! [`page`] its page, [`playback`] runs a
//! file of commands with their wakes, [`determinism`] looks for nondeterministic results,
//! [`compare`] replays native tests in the sandbox, `kit` serves tests in TypeScript, and
//! [`mod@bench`] measures a plugin.
//!
//! *Architecture invariant:* nothing here starts or calls a node. Plugins run in the node's own
//! sandbox, and are measured over its own storage, so that results and costs are those of a node.

#![forbid(unsafe_code)]

pub mod application;
pub mod assertions;
pub mod bench;
pub mod commands;
pub mod compare;
pub mod describe;
pub mod determinism;
#[doc(hidden)]
pub mod kit;
pub mod outcome;
pub mod page;
pub mod pitfalls;
pub mod playback;
pub mod profile;
pub mod project;
pub mod replay;
mod slips;
pub mod start;
#[cfg(test)]
mod testing;
pub mod toolchain;
mod typescript;
mod wakes;
