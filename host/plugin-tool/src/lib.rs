//! The author's side of plugins: what `raft-kv-plugin` does. It needs no cluster.
//!
//! [`project`] makes a project that builds and passes its tests at once, [`toolchain`] makes a module
//! of one, [`playback`] runs a file of commands with their wakes,
//! [`determinism`] looks for plugins whose results depend on more than they may, [`compare`] does
//! again in the sandbox what their tests did natively, and [`mod@bench`] measures one.
//!
//! *Architecture invariant:* nothing here starts or calls a node. Plugins run in the node's own
//! sandbox, and are measured over its own storage, so that results and costs are those of a node.

#![forbid(unsafe_code)]

pub mod bench;
pub mod commands;
pub mod compare;
pub mod describe;
pub mod determinism;
pub mod outcome;
pub mod pitfalls;
pub mod playback;
pub mod project;
#[cfg(test)]
mod testing;
pub mod toolchain;
mod typescript;
