//! The network between nodes: Raft messages, forwarded commands, orders, snapshot files, and the
//! bootstrap of a cluster. [`Network`] is the transport of `raft-lite`.
//!
//! *Architecture invariant:* this crate carries bytes and never knows what a shard's commands or
//! data mean. It links neither RocksDB nor wasmtime.

#![forbid(unsafe_code)]

mod network;

pub use network::*;
