//! The control plane. It runs on the node that leads meta: it drives operations (create, split, merge,
//! move, delete, drain, activate, rebuild) on shards and keyspaces step by step, balances the cluster,
//! checks byte quotas and the leftovers of undos, and compares replicas.
//!
//! A driver feeds [`Event`]s to [`Controller::next`], and performs the [`Action`]s that it returns. The
//! other exports are rules and queries that the node's own requests share with the controller.
//!
//! *Architecture invariant:* this crate decides what to do next, and never knows how it is done. It
//! has no future and no task, reads no clock, draws no random number and touches no disk or network; it
//! never depends on tokio, tonic, RocksDB or wasmtime. The same events at the same times give the same
//! actions.

#![forbid(unsafe_code)]
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests need an instant to count from")
)]

mod attempt;
mod balance;
mod budget;
mod call;
mod context;
mod controller;
mod error;
mod exchange;
mod family;
mod findings;
mod guard;
mod holders;
mod inspection;
mod isolated;
mod leaderless;
mod moves;
mod observed;
mod operations;
mod patience;
mod placement;
mod progress;
mod quotas;
mod recheck;
mod repair;
mod reports;
mod shortfall;
mod survey;
#[cfg(test)]
mod tests;
mod zones;

pub use balance::BalancerConfig;
pub use call::{ANSWER_WITHIN, Answer, Call, ChangeOutcome, Look, ONLY_PROBES};
pub use context::{Now, Observation};
pub use controller::{Controller, Event};
pub use error::ControlError;
pub use exchange::{Action, CallId, Metric};
pub use findings::{refusal, trial_in, trial_response};
pub use moves::{Leader, Move, NextMove, next_move, next_step};
pub use observed::Observed;
pub use operations::activate::level_4::{breaks_in, partly_undone_in, shown as shown_warning};
pub use operations::{activate::rollback::target as rollback_target, merge::MERGE_WITHIN};
pub use repair::Rebuilds;
pub use shortfall::creation_warning;
pub use survey::{Found, Replica, Survey};
