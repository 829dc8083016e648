//! A node as a process: it serves only its own cluster, never keeps running in a partly failed
//! state, and exits on request.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod callers;
mod disks;
mod elsewhere;
mod endings;
mod full_disk;
mod handles;
mod machines;
mod mistakes;
mod mixed_endpoints;
mod pitfalls;
mod privacy;
mod probes;
mod program;
mod settings;
mod small_disks;
mod small_memory;
mod startup;
mod stderr;
mod strangers;
mod stream_ends;
mod streams;
mod systemd;
mod tasks;
mod tombstones;
mod traces;
mod unborn;
