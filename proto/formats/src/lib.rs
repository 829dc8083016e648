//! The formats that outlive a process or leave a node: stored records, peer messages, and the
//! mapping of keys to slots.
//!
//! *Architecture invariant:* this crate knows encodings, but neither their meaning nor any
//! transport. It never uses tonic, tokio, RocksDB or wasmtime, so readers of these formats can be
//! tested and fuzzed without them. The RPCs are in `raft-kv-proto`, and the rules in
//! `raft-kv-topology`.

#![forbid(unsafe_code)]

mod call;
pub mod keyspace;
mod level;
mod report;
mod resume_token;
pub mod rows;
mod slots;

/// Number of the format of a data folder at feature level 1. Each later level has the next number:
/// see [`FeatureLevel::stored_format`].
pub const STORED_FORMAT: u32 = 9;

/// The peer protocol version, which must match exactly. Additions take a [`FeatureLevel`] instead.
pub const PROTOCOL: u32 = 12;

/// The text of `raftkv/peer.proto`, for build scripts whose definitions import it.
pub const PEER_PROTO: &str = include_str!("../proto/raftkv/peer.proto");

/// The text of `raftkv/v1/raft_service.proto`, which `raft-kv-proto` compiles. It lies here so that
/// the files for clients import nothing outside their folder.
#[doc(hidden)]
pub const RAFT_SERVICE_PROTO: &str = include_str!("../proto/raftkv/v1/raft_service.proto");

/// Messages between nodes, generated from `proto/raftkv/peer.proto`.
#[allow(unused_qualifications, clippy::all, clippy::pedantic)]
pub mod peer {
    include!(concat!(env!("OUT_DIR"), "/raftkv.peer.rs"));
}

/// On-disk records, generated from `proto/raftkv/stored.proto`.
#[allow(unused_qualifications, clippy::all, clippy::pedantic)]
pub mod stored {
    include!(concat!(env!("OUT_DIR"), "/raftkv.stored.rs"));
}

pub use call::Call;
pub use level::FeatureLevel;
pub use resume_token::ResumeToken;
pub use slots::{routing_key, slot_of};
