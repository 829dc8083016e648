//! Trust: TLS, the identities of nodes and callers, roles, and limits per caller.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod batches;
mod joining;
mod limits;
mod refusals;
mod tls;
mod users;
mod web;
