//! The build contents of each program and library.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod builds;
mod ci;
mod crates;
mod programs;
mod rocksdb;
mod support;
mod versions;
