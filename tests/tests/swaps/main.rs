//! Uploading, activating and rolling back plugins under load, including faulty ones.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod backup;
mod callers;
mod canary;
mod crashes;
mod faults;
mod guard;
mod idle;
mod keys;
mod layouts;
mod life;
mod log;
mod lost;
mod majority;
mod missing;
mod module;
mod random;
mod real_state;
mod recovery;
mod refusals;
mod reports;
mod rollback;
mod scripts;
mod shadow;
mod stale;
mod stubs;
mod support;
mod uploads;
