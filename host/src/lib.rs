//! RaftKV: a distributed key-value store whose state machine is a WebAssembly
//! plugin.
//!
//! This crate is the node: `ingress` admits connections and requests,
//! `api` translates gRPC and HTTP for [`service`], and only
//! `node` constructs. The service and the layers below it are crates, which have short
//! names here. The consensus itself is the crate `raft-lite`. `ARCHITECTURE.md`
//! follows a write through all of them.
//!
//! Programs use [`client`], and [`node`] to embed a node. The modules of inner crates keep the
//! names that were released, and gain no others.
//!
//! *Architecture invariant:* only this crate serves gRPC and HTTP. It reaches RocksDB
//! only through [`storage`], and wasmtime only through [`wasm`].

#![deny(unsafe_code)]

mod api;
mod ingress;
pub mod logging;
pub mod node;
mod released;
pub mod systemd;

#[doc(hidden)]
pub use api::recode_scan_url;
#[doc(hidden)]
pub use ingress::sign_token;
use raft_kv_peer as network;
use raft_kv_peer::supervisor;
use raft_kv_service::metrics;
pub use released::{author, bounds, failpoint, machine, meta, service, storage, trace, wasm};

/// The client library.
pub use raft_kv_client as client;
