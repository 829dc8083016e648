//! How a node without its data learns that it is a member of a cluster.
//!
//! The others keep dialling a member that is down. While its port is closed they do so every
//! [`REDIAL_CLOSED_PORT`], so a node that listens for the [`time_for_calls`] hears from one of them before it
//! begins a cluster of its own. A call comes later if the others were down, or could not reach the machine.

use std::{fmt, time::Duration};

use raft_kv_proto::v1::Hello;
use serde::{Deserialize, Serialize};

use super::{Address, Network, dial::LONGEST_PAUSE, is_loopback};

/// The longest pause between two calls to a port that refuses connections.
pub(super) const REDIAL_CLOSED_PORT: Duration = Duration::from_millis(60);

/// The time within which a running node calls a member at this address. Beyond loopback, the machine or
/// container may have been down too, so the caller has met no closed port.
pub(super) fn time_for_calls(address: &str) -> Duration {
    let listening = 2 * REDIAL_CLOSED_PORT;
    if is_loopback(address) { listening } else { listening + LONGEST_PAUSE }
}

/// The call of a node whose cluster has a data folder on record for this node's id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCall {
    /// The caller's cluster.
    pub cluster_id: String,
    /// The caller's id.
    pub node_id: String,
    /// `host:port` that the caller advertises.
    pub address: String,
}

impl MemberCall {
    /// The call in a link's hello, if the caller knows the node `me` as a member.
    pub(super) fn of(hello: &Hello, me: &str) -> Option<Self> {
        let knows_folder = hello.remembered.is_some_and(|remembered| remembered.folder != 0);
        (hello.to == me && knows_folder && hello.address.parse::<Address>().is_ok()).then(|| {
            MemberCall {
                cluster_id: hello.cluster_id.clone(),
                node_id: hello.from.clone(),
                address: hello.address.clone(),
            }
        })
    }
}

impl fmt::Display for MemberCall {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MemberCall { cluster_id, node_id, address } = self;
        write!(
            formatter,
            "node {node_id} at {address} knows this node as a member of cluster {cluster_id}"
        )
    }
}

impl Network {
    /// Takes note of a hello from another cluster. A node with peers ignores it, since the caller is the stray
    /// one. So is a caller that was removed before this cluster got its id.
    pub(super) fn note_foreign(&self, hello: &Hello) {
        if let Some(call) = MemberCall::of(hello, &self.config.node_id)
            && self.peers.read().is_empty()
            && !self.memory.was_removed(&hello.from)
        {
            self.called.send_replace(Some(call));
        }
    }

    /// Resolves if this is its cluster's only node, and another cluster calls it as a member.
    pub async fn called_by_other_cluster(&self) -> MemberCall {
        let mut called = self.called.subscribe();
        let call = called.wait_for(Option::is_some).await.expect("the network holds the sender");
        call.clone().expect("it was waited for")
    }
}
