//! The client library against fake nodes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod admin;
#[path = "../common/mod.rs"]
mod common;
mod exactly_once;
mod handles;
mod leaders;
mod library;
#[cfg(feature = "lock")]
mod watches;
