//! Watches, timers and waiting queries, on real processes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod api;
mod chaos;
mod clients;
mod expiry;
mod failing_timers;
mod fixture;
mod history;
mod live;
mod load;
mod lock_command;
mod migrations;
mod strain;
mod timers;
mod waiting;
