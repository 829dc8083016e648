//! Interfaces of objects, and the stubs that are generated from them.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod applications;
mod enums;
mod generate;
mod interface;
mod pending;
mod protobuf;
