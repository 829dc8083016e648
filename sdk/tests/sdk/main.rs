//! The SDK on its test host.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod agenda;
mod caller;
mod config;
mod gradual;
mod host;
mod indexes;
mod layouts;
mod messages;
mod objects;
mod pending;
mod requests;
mod slips;
mod state;
mod storage;
mod timers;
mod transactions;
mod turns;
mod typed;
mod types;
mod unreadable;
mod warnings;
mod web;
mod workflows;
