//! RaftKV's gRPC services and messages (package `raftkv.v1`), and machine-readable error details.
//! Peer messages and the slot hash come from `raft-kv-formats`.
//!
//! # The table of operations
//!
//! `operation_calls!(reader)` invokes the macro `reader` with a row for each call of `Admin` that
//! begins an operation. `build.rs` derives the rows from `admin.proto`, with its comments:
//!
//! ```text
//! /// Moves all replicas off a node and removes it from the cluster.
//! RemoveNode = remove_node(RemoveNodeRequest) -> OperationResponse {
//!     /// The node's id.
//!     node = node_id: String,
//! }
//! ```
//!
//! A field has its name for callers, which drops `_id`, and then its name in the message. The
//! fields `timeout_ms`, `request_id`, `dry_run` and `replicas` are left out.

#![warn(missing_docs)]

mod cluster;
mod codec;
mod detail;
mod message;
pub mod object;
#[doc(hidden)]
pub mod protection;
#[cfg(test)]
mod tests;
mod token;
mod views;

/// Generated from `proto/raftkv/v1/*.proto`; see there for what each means.
#[allow(missing_docs, unused_qualifications, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("raftkv.v1");

    #[doc(hidden)]
    pub use raft_kv_formats::peer::*;

    /// The encoded `FileDescriptorSet` of the package, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] =
        include_bytes!(concat!(env!("OUT_DIR"), "/raftkv_descriptor.bin"));
}

include!(concat!(env!("OUT_DIR"), "/operation_calls.rs"));

pub use cluster::{CLUSTER_METADATA, ClusterId};
pub use codec::{MAX_MESSAGE_ITEMS, decode_message, encode_message, has_too_many_items};
pub use detail::{detail_of, never_connected, status_with_detail};
#[doc(hidden)]
pub use raft_kv_formats::ResumeToken;
pub use raft_kv_formats::{FeatureLevel, keyspace, routing_key, rows, slot_of};
pub use token::Token;

/// Metadata of a call that is not to be forwarded to the shard's leader: a node
/// that does not lead answers with `NotLeader`. The value is `1` or `true`; any other
/// value counts as absent.
pub const DIRECT_METADATA: &str = "raftkv-direct";

/// Metadata of a transaction's error: the position of the call that failed, from 0.
pub const CALL_METADATA: &str = "raftkv-call";
