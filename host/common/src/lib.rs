//! Small parts that several crates of the node need.
//!
//! *Architecture invariant:* this crate depends on no other crate of RaftKV, and never on RocksDB,
//! wasmtime or tonic. A module belongs here only if at least two crates need it.

#![forbid(unsafe_code)]

pub mod beat;
pub mod bounds;
pub mod clock;
pub mod failpoint;
pub mod files;
pub mod folders;
pub mod memory;
pub mod refusals;
pub mod spare;
pub mod trace;
pub mod track_record;
