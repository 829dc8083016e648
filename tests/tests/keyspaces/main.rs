//! Many state machines in one cluster.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod admin;
mod among_many;
mod backup;
mod chaos;
mod clients;
mod config;
mod cores;
mod creation;
mod endpoints;
mod fairness;
mod forks;
mod load;
mod messages;
mod outbox;
mod overload;
mod plugins;
mod replay;
mod requests;
mod retries;
mod room;
mod shipped;
