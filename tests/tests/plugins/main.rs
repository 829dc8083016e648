//! Misbehaving plugins: a failure affects only its command, names its cause, and is identical on
//! every replay.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod author;
mod entropy;
mod failures;
mod foreign;
mod module;
mod older;
mod replay;
mod stack;
