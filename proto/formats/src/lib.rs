//! The formats that outlive a process or leave a node: what nodes store, what they tell
//! each other, and which slot a key lives in.
//!
//! *Architecture invariant:* this crate knows bytes, not what they mean, and no transport:
//! never tonic, tokio, RocksDB or wasmtime. So whatever reads these formats can be tested
//! and fuzzed without any of them. The calls that carry the messages are in `raft-kv-proto`,
//! the rules that go by them in `raft-kv-topology`.

#![forbid(unsafe_code)]

mod call;
pub mod keyspace;
mod level;
mod report;
pub mod rows;
mod slots;

/// Number of the format of a data folder at feature level 1. Each later level has the next number:
/// see [`FeatureLevel::stored_format`].
pub const STORED_FORMAT: u32 = 9;

/// Version of what nodes say to each other; only equals talk. Additions take a [`FeatureLevel`] instead.
pub const PROTOCOL: u32 = 12;

/// The text of `raftkv/peer.proto`, for build scripts whose definitions import it.
pub const PEER_PROTO: &str = include_str!("../proto/raftkv/peer.proto");

/// What nodes tell each other. Generated from `proto/raftkv/peer.proto`; see there.
#[allow(unused_qualifications, clippy::all, clippy::pedantic)]
pub mod peer {
    include!(concat!(env!("OUT_DIR"), "/raftkv.peer.rs"));
}

/// What nodes keep on disk. Generated from `proto/raftkv/stored.proto`; see there.
#[allow(unused_qualifications, clippy::all, clippy::pedantic)]
pub mod stored {
    include!(concat!(env!("OUT_DIR"), "/raftkv.stored.rs"));
}

pub use call::Call;
pub use level::{FeatureLevel, LevelTooLow};
pub use slots::{routing_key, slot_of};
