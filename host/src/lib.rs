//! RaftKV: a distributed key-value store whose state machine is a WebAssembly
//! plugin.
//!
//! This crate is the node: `ingress` admits connections and requests, `api` translates gRPC and
//! HTTP for `raft-kv-service`, and only `node` constructs. `ARCHITECTURE.md` follows a write through
//! all layers.
//!
//! Programs use [`client`], and [`node`] to embed a node.
//!
//! *Architecture invariant:* only this crate serves gRPC and HTTP. It reaches RocksDB
//! only through `raft-kv-storage`, and wasmtime only through `raft-kv-sandbox`.

#![deny(unsafe_code)]

mod api;
mod ingress;
pub mod logging;
pub mod node;
mod restores;
pub mod systemd;

#[doc(hidden)]
pub use api::recode_scan_url;
#[doc(hidden)]
pub use ingress::sign_token;

/// The client library.
pub use raft_kv_client as client;
