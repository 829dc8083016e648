//! Locks: leases on replicated time, each with a fencing token.
//!
//! [`protocol`] has the commands and queries, which are JSON; [`Locks`] executes them. See
//! `README.md` for the guarantees.

mod machine;
pub mod protocol;

pub use machine::Locks;

raft_kv_sdk::plugin!(raft_kv_sdk::Typed<Locks>, wake, name: "lock", migrate);
