//! The control plane. It runs on the node that leads meta: it drives operations (create, split, merge,
//! move, delete, drain, activate, rebuild) step by step, balances the cluster, and compares replicas.
//!
//! A node implements [`ClusterPort`] and [`Runtime`], and runs [`control()`]. The other exports are
//! rules and queries that the node's own requests share with the controller.
//!
//! *Architecture invariant:* this crate decides what to do next, and never knows how it is done. It
//! reads no clock, starts no thread, draws no random number and touches no disk or network; it never
//! depends on tokio, tonic, RocksDB or wasmtime. Every effect goes through the two traits, so a test
//! runs the code that serves in one thread and in virtual time.

#![forbid(unsafe_code)]

mod activate;
mod balance;
mod context;
mod control;
mod create;
mod delete;
mod drain;
mod error;
mod guard;
mod merge;
mod migrate;
mod moves;
mod observed;
mod orders;
mod patience;
mod port;
mod rebuild;
mod refound;
mod repair;
mod reports;
mod runtime;
mod split;
mod steps;
mod survey;
#[cfg(test)]
mod tests;

pub use balance::BalancerConfig;
pub use control::control;
pub use error::ControlError;
pub use merge::MERGE_WITHIN;
pub use moves::{Move, NextMove, next_move};
pub use observed::Observed;
pub use orders::{ChangeOutcome, Look, change_now, try_switch};
pub use port::{ClusterPort, Event};
pub use repair::Rebuilds;
pub use reports::{reports, reports_within};
pub use runtime::{Restartable, Runtime};
pub use survey::{Found, Replica, Survey, survey, why_lost};
