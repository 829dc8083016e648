//! The network between nodes: Raft messages, forwarded commands, orders, snapshot files, and the
//! bootstrap of a cluster. [`Network`] is the transport of `raft-lite`. The [`supervisor`] restarts
//! its tasks, and those of the crates above it.
//!
//! *Architecture invariant:* this crate carries bytes and never knows what a shard's commands or
//! data mean. It links neither RocksDB nor wasmtime.

#![forbid(unsafe_code)]

mod network;
pub mod supervisor;

pub use network::*;
