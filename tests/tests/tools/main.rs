//! Tests that need other tools than cargo. `make test-tools` installs the tools, puts them on the
//! PATH and runs these tests; a missing tool is a failure.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod grpc_clients;
mod load;
mod machines;
mod openapi;
mod prometheus;
mod readme;
mod terminal;
