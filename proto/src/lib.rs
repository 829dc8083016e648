//! RaftKV's gRPC services and messages (package `raftkv.v1`), how an error
//! travels with its machine-readable detail, how retries are paced, and how keys find their
//! slots. What nodes tell each other, and the slots, come from `raft-kv-formats`.

#![warn(missing_docs)]

mod backoff;
mod cluster;
mod codec;
mod detail;

/// Generated from `proto/raftkv/v1/*.proto`; see there for what each means.
#[allow(missing_docs, unused_qualifications, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("raftkv.v1");

    pub use raft_kv_formats::peer::*;

    /// The encoded `FileDescriptorSet` of the package, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] =
        include_bytes!(concat!(env!("OUT_DIR"), "/raftkv_descriptor.bin"));
}

pub use backoff::Backoff;
pub use cluster::{CLUSTER_METADATA, ClusterId};
pub use codec::{MAX_MESSAGE_ITEMS, decode_message, encode_message, has_too_many_items};
pub use detail::{detail_of, never_connected, status_with_detail};
pub use raft_kv_formats::{routing_key, slot_of};

/// Metadata of a call that is not to be forwarded to the shard's leader: a node
/// that does not lead answers with `NotLeader`. The value is `1` or `true`; any other
/// value counts as absent.
pub const DIRECT_METADATA: &str = "raftkv-direct";
