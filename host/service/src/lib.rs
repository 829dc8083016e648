//! The protocol-independent service layer of a node. [`service`] admits, routes and answers
//! requests, and runs admin operations; [`metrics`] counts them.
//!
//! *Architecture invariant:* this crate never knows how a request arrived: it has no server, and no
//! HTTP type. It calls other nodes only through `raft-kv-peer`, and names tonic only for the stream
//! of pages that such a call returns.

#![forbid(unsafe_code)]

mod message;
pub mod metrics;
pub mod service;

use raft_kv_common::{bounds, failpoint};
use raft_kv_engine as machine;
use raft_kv_peer as network;
use raft_kv_peer::supervisor;
use raft_kv_sandbox as wasm;
use raft_kv_storage as storage;
use raft_kv_topology::meta;
