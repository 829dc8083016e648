//! The call by which nodes compare their files and settings.
//!
//! It is the only one that passes between nodes with different election timeouts, so that this difference can
//! be named too.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_kv_proto::v1::{CompareRequest, Hello};
use raft_lite::{NodeId, RequestError};
use tonic::Status;

use super::{Network, orders::failed};

/// A refused node that has not called again within this time has stopped.
const CALLS_AGAIN_WITHIN: Duration = Duration::from_secs(10);

impl Network {
    /// Whether another node is likely to answer [`Network::compare`] at once.
    #[doc(hidden)]
    pub fn can_compare(&self, node: NodeId) -> bool {
        self.peers.read().get(&node).is_some_and(|peer| {
            let refused_at = *peer.mistimed_at.lock();
            peer.is_up() || refused_at.is_some_and(|at| at.elapsed() < CALLS_AGAIN_WITHIN)
        })
    }

    /// Asks a node for its fingerprints. The caller limits the time.
    #[doc(hidden)]
    pub async fn compare(&self, to: NodeId, question: Bytes) -> Result<Bytes, RequestError> {
        let (peer, hello) = self.reach(to)?;
        let mut request = CompareRequest::default();
        (request.hello, request.question) = (Some(hello), question);
        let answer = peer.path().client()?.compare(request).await;
        let answer = answer.map_err(|status| failed(&peer.config.node_id, &status))?;
        Ok(answer.into_inner().fingerprints)
    }

    /// Checks who asks for fingerprints.
    #[doc(hidden)]
    pub fn check_comparison(&self, hello: Option<Hello>) -> Result<NodeId, Status> {
        let election_timeout_ms = self.election_timeout_ms();
        self.check_order(hello.map(|hello| Hello { election_timeout_ms, ..hello }))
    }

    /// Notes that a node runs, though it is refused for its election timeout.
    pub(super) fn note_mistimed(&self, node: &str) {
        if let Some(peer) = self.peers.read().values().find(|peer| peer.config.node_id == node) {
            *peer.mistimed_at.lock() = Some(Instant::now());
        }
    }
}
