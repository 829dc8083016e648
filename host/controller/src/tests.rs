//! Black-box tests of the controller: a test begins an operation, lets virtual time pass, and looks at
//! the cluster. Only `driver`, `events`, `panics` and `scale` know its events and actions.
//!
//! - `harness`: what a test uses. Start with `Harness`, and with `sweep` for faults.
//! - `cluster`: nodes, shards and meta in memory, changed by the rules of `raft-kv-topology`.
//! - `duties`: what nodes do without the controller, and the invariants that are checked.
//! - `world`: the controller's calls, and the faults that a call can meet.
//! - `driver`: runs one controller in virtual time.
//! - The other modules hold the tests of one operation each, of the balancer and of the guard.
//!
//! A run has one thread, and no randomness but from a fixed seed: the same test makes the same calls each time.

mod activate;
mod balancer;
mod cluster;
mod create;
mod delete;
mod drain;
mod driver;
mod duties;
mod events;
mod findings;
mod founding;
mod guard;
mod harness;
mod keyspaces;
mod late_split;
mod leaderless;
mod majority;
mod membership;
mod merge;
mod migrate;
mod panics;
mod rebuild;
mod refound;
mod replicas;
mod scale;
mod split;
mod world;
mod zones;
