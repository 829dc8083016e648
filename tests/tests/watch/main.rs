//! Watches, timers and waiting queries, on real processes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod api;
mod chaos;
mod clients;
mod expiry;
mod history;
mod load;
mod migrations;
mod timers;
mod waiting;
