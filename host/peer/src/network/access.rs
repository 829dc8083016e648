//! Learns from other nodes up to which version of the cluster's state they enforce users and grants.

use std::time::Duration;

use raft_kv_proto::v1::{ConfirmAccessRequest, ConfirmAccessResponse};
use raft_lite::NodeId;

use super::{Network, dial};

impl Network {
    /// Lets a node `wait` until it enforces a version.
    ///
    /// # Errors
    /// Why there was no answer `within` the time.
    pub async fn confirm_access(
        &self,
        node: NodeId,
        version: u64,
        wait: Duration,
        within: Duration,
    ) -> Result<ConfirmAccessResponse, String> {
        let (peer, hello) = self.reach(node).map_err(|error| error.to_string())?;
        let mut client = peer.path().client().map_err(|error| error.to_string())?;
        let wait_ms = wait.as_millis().try_into().unwrap_or(u32::MAX);
        let request = ConfirmAccessRequest { hello: Some(hello), version, wait_ms };
        match peer.answer_to(within, client.confirm_access(request)).await {
            Some(Ok(answer)) => Ok(answer.into_inner()),
            Some(Err(status)) => Err(dial::describe(&status)),
            None => Err("it did not answer in time".to_owned()),
        }
    }

    /// The version in a node's last vitals, which is 0 if there were none, and whether it is connected.
    pub fn confirmed_by(&self, node: NodeId) -> (u64, bool) {
        let peers = self.peers.read();
        peers.get(&node).map_or((0, false), |peer| (peer.latest.confirmed(), peer.is_connected()))
    }
}
