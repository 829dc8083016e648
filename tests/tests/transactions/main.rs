//! Transactions, on real processes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod chaos;
mod client;
mod engine;
mod exact;
mod fixture;
mod front;
mod gate;
mod hot_keys;
mod outages;
mod reads;
mod recovery;
mod scans;
