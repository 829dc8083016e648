//! What clients can do, through each of the four doors: the client library,
//! gRPC, HTTP and the command line.
//!
//! Most tests share one node and keep to keys of their own; those that look at
//! all keys or at counters start one for themselves.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod admin;
mod atomic;
mod batch;
mod bounds;
mod command_line;
mod compare_and_put;
mod conformance;
mod console;
mod doors;
mod escapes;
mod expiry;
mod grpc_errors;
mod http_api;
mod http_refusals;
mod http_writes;
mod import;
mod increments;
mod introspection;
mod keys_and_values;
mod library;
mod limits;
mod logs;
mod messages;
mod metrics;
mod pipeline;
mod saved_text;
mod scan;
mod state_machine;
