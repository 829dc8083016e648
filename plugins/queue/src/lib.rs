//! A message queue: a received message is hidden until a deadline, and is redelivered unless it was
//! acknowledged by then.
//!
//! [`protocol`] has the commands and queries, which are JSON; [`Queues`] executes them. See
//! `README.md` for the guarantees.

mod browse;
mod dead;
mod heap;
mod machine;
pub mod protocol;
mod rows;
mod stored;

pub use machine::Queues;

raft_kv_sdk::plugin!(Queues, wake, name: "queue");
