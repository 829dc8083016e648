//! Client features through each of the four interfaces: the client library, gRPC, HTTP and the
//! command line.
//!
//! Most tests share one node and use their own keys. Tests that inspect all keys or counters start
//! their own node.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod admin;
mod atomic;
mod batch;
mod bounds;
mod command_line;
mod compare_and_put;
mod compression;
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
mod paging;
mod pipeline;
mod saved_text;
mod scan;
mod state_machine;
