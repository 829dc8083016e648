//! etcd's data model: revisions, history, transactions, leases and compaction.
//!
//! [`protocol`] has the requests and replies, and [`Etcd`] executes them. The node's etcd front translates
//! etcd's API into them. All data is in one slot, that of [`protocol::ROUTING_KEY`].

mod machine;
pub mod protocol;

pub use machine::Etcd;

raft_kv_sdk::plugin!(Etcd, wake, name: "etcd", migrate, instances: reuse);
raft_kv_sdk::manifest!(protocol: "etcd", slots: 1);
