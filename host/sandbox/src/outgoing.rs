//! A message as a plugin hands it to its storage.

use bytes::Bytes;

/// The arguments of an accepted `send`, and its circumstances.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outgoing {
    /// 0 for the own keyspace, 1 for another, 2 for an endpoint.
    pub kind: u32,
    /// The destination's name; empty for the own keyspace.
    pub to: String,
    pub key: Bytes,
    pub payload: Bytes,
    pub from: Bytes,
    /// Empty without a callback.
    pub token: Bytes,
    /// The storage's slot of the sender.
    pub slot: u32,
    /// The slot that `key` has in the sender's keyspace, counted from its first.
    pub target_slot: u32,
    /// 0 in a client's command or a wake.
    pub hops: u32,
    pub generation: u64,
    pub time_ms: u64,
    /// Differs for each send, and tells nothing of the command's seed.
    pub entropy: [u8; 32],
    /// Whether it comes from `send_for`.
    pub takes_response: bool,
    /// Whether it is a workflow's step or turn.
    pub is_step: bool,
    /// Whether it asks the runner for a turn.
    pub is_turn: bool,
    /// The trace context of its call, in the node's own form; empty for none.
    pub trace: Bytes,
    /// The same whenever it is sent for the same cause.
    pub identity: Option<[u8; 16]>,
}
