//! The replicated state machine of all shards on a node, which `raft-lite` drives: storage and
//! sandbox joined. [`Machine`] applies entries, answers queries, and makes and installs snapshots.
//!
//! *Architecture invariant:* this crate never knows requests, clients' connections or other nodes.
//! It reaches RocksDB only through `raft-kv-storage`, and wasmtime only through `raft-kv-sandbox`.

#![forbid(unsafe_code)]

mod machine;

pub use machine::*;
