//! Black-box tests of the controller: a test begins an operation, lets virtual time pass, and looks at
//! the cluster. Only `harness` knows how the controller is started, and only `port` how it calls.
//!
//! - `harness`: what a test uses. Start with `Harness`, and with `sweep` for faults.
//! - `cluster`: nodes, shards and meta in memory, changed by the rules of `raft-kv-topology`.
//! - `duties`: what nodes do without the controller, and the invariant that is checked meanwhile.
//! - `port`: the controller's calls, and the faults that a call can meet.
//! - `executor`: tasks and the clock.
//!
//! A run has one thread and no randomness: the same test makes the same calls each time.

mod cluster;
mod duties;
mod executor;
mod harness;
mod operations;
mod port;
mod split;
