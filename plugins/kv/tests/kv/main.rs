//! The key-value store on the SDK's test host.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod atomic;
mod backlog;
mod common;
mod events;
mod expiry;
mod numbers;
mod reads;
mod reclaiming;
mod store;
