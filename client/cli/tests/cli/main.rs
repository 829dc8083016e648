//! The command line against fake nodes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod cli;
mod cli_admin;
#[path = "../../../tests/common/mod.rs"]
mod common;
mod program;
