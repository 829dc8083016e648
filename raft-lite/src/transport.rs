//! How messages leave the node.

use bytes::Bytes;

use crate::{
    message::RaftMessage,
    types::{GroupId, NodeId},
};

/// Called exactly once, with a handle to the fetched data for the local state machine, or an error.
pub type FetchReply = Box<dyn FnOnce(Result<Bytes, String>) + Send>;

/// Carries messages to other nodes.
///
/// Sending never blocks and may lose, delay, reorder or duplicate messages:
/// Raft copes. Messages that cannot be sent now are dropped.
pub trait Transport: Send + Sync {
    /// Sends messages of any groups to a node.
    fn send(&self, to: NodeId, messages: Vec<RaftMessage>);

    /// All other nodes, which receive this node's heartbeats.
    fn peers(&self) -> Vec<NodeId>;

    /// Whether there is a connection to a node. A leader on a node that is silent and has none is
    /// replaced without the random part of the election timeout. Does not block. A transport that
    /// cannot tell says yes.
    fn is_connected(&self, _node: NodeId) -> bool {
        true
    }

    /// Fetches and verifies a snapshot's data from a node, separately from messages. `data`
    /// identifies it to that node's state machine. Does not block.
    fn fetch_snapshot(&self, from: NodeId, group: GroupId, data: Bytes, reply: FetchReply);

    /// Whether all nodes understand state hashes in messages. Leaders send none until then. Asked in
    /// each round, so it must be quick.
    fn carries_state_hashes(&self) -> bool {
        true
    }
}

/// For a cluster of one node: there is nobody to send to.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoTransport;

impl Transport for NoTransport {
    fn send(&self, _to: NodeId, _messages: Vec<RaftMessage>) {}

    fn peers(&self) -> Vec<NodeId> {
        Vec::new()
    }

    fn fetch_snapshot(&self, _from: NodeId, _group: GroupId, _data: Bytes, reply: FetchReply) {
        reply(Err("there is no other node".to_owned()));
    }
}
