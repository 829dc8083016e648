//! The rules of the code base that no compiler keeps: who may import whom, and
//! what goes into which program.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod crates;
mod imports;
mod programs;
mod purity;
mod semantics;
mod support;
