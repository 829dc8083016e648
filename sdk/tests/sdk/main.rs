//! The SDK on its test host.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod agenda;
mod agreement;
mod arguments;
mod caller;
mod compiles;
mod config;
mod enums;
mod gradual;
mod host;
mod indexes;
mod layouts;
mod messages;
mod money;
mod objects;
mod pending;
mod replaced;
mod replays;
mod requests;
mod results;
mod slips;
mod state;
mod storage;
mod timers;
mod transactions;
mod turns;
mod typed;
mod types;
mod unreadable;
mod web;
mod workflows;
