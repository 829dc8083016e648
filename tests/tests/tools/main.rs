//! Tests that need other tools than cargo: `make test-tools`.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod terminal;
