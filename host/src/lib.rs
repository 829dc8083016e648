//! RaftKV: a distributed key-value store whose state machine is a WebAssembly
//! plugin.
//!
//! This crate is the node: `ingress` admits connections and requests,
//! `api` translates gRPC and HTTP for [`service`], and only
//! `node` constructs. The service and the layers below it are crates, which have short
//! names here. The consensus itself is the crate `raft-lite`. `ARCHITECTURE.md`
//! follows a write through all of them.
//!
//! *Architecture invariant:* only this crate serves gRPC and HTTP. It reaches RocksDB
//! only through [`storage`], and wasmtime only through [`wasm`].

#![deny(unsafe_code)]

mod api;
mod ingress;
pub mod logging;
pub mod node;
pub mod systemd;

#[doc(hidden)]
pub use api::recode_scan_url;
#[doc(hidden)]
pub use ingress::sign_token;
pub use raft_kv_common::{bounds, failpoint, trace};
pub use raft_kv_engine as machine;
use raft_kv_peer as network;
use raft_kv_peer::supervisor;
pub use raft_kv_plugin_tool as author;
pub use raft_kv_sandbox as wasm;
use raft_kv_service::metrics;
pub use raft_kv_service::service;
pub use raft_kv_storage as storage;

/// The client library.
pub use raft_kv_client as client;
/// The cluster's metadata.
pub use raft_kv_topology::meta;
