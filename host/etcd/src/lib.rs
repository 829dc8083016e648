//! The etcd front: etcd's v3 API on a keyspace that runs the plugin `etcd`.
//!
//! [`EtcdFront`] takes the encoded requests of a [`Method`] and gives encoded responses. [`json`] translates
//! both for the JSON gateway. Errors are gRPC statuses with etcd's codes and texts.
//!
//! *Architecture invariant:* this crate has no server, and reads no row. It reaches the plugin only by
//! commands, queries and waiting queries.

#![forbid(unsafe_code)]

mod access;
mod answer;
mod auth;
mod cluster;
mod counters;
pub mod error;
mod front;
mod hash;
mod health;
pub mod json;
mod kv;
mod leader;
mod lease;
mod method;
mod metrics;
mod recipes;
mod session;
mod sink;
mod snapshot;
mod store;
mod watch;

mod api {
    #![allow(clippy::enum_variant_names, reason = "the names are etcd's")]
    include!(concat!(env!("OUT_DIR"), "/etcd.rs"));
}

pub use answer::Answer;
pub use auth::Credentials;
pub use cluster::VERSION;
pub use front::{Door, EtcdFront, MAX_REQUEST_BYTES, Terms};
pub use health::Check;
pub use kv::{LongAnswer, Pieces};
pub use method::{Method, Path};
pub use sink::{Part, Sink};
