//! The key-value store: RaftKV's default plugin, and its wire format.
//!
//! [`protocol`] is pure encoding, shared by this plugin and its callers. [`KeyValue`] is the state
//! machine, written with the SDK alone. See `README.md` for the store's guarantees.

mod machine;
pub mod protocol;

pub use machine::KeyValue;

raft_kv_sdk::plugin!(KeyValue, wake, name: "kv", instances: reuse);
raft_kv_sdk::manifest!(protocol: "kv");
