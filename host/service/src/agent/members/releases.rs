//! Finds out whether a member runs release 0.1, which has the same feature level as this one.
//!
//! That release refuses a [`RoomOrder`]. A member that does not answer keeps its last verdict.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use raft_kv_controller::ANSWER_WITHIN;
use raft_kv_proto::v1::RoomOrder;
use raft_kv_storage::node_number;
use raft_lite::RequestError;
use tokio::time::{sleep, timeout};

use crate::agent::NodeAgent;

/// The intervals between rounds, before and after a majority has answered.
const AT_FIRST: Duration = Duration::from_millis(100);
const LATER: Duration = Duration::from_secs(5);

impl NodeAgent {
    /// Whether a majority of the members has answered, and none of them runs release 0.1.
    pub fn is_cluster_upgraded(&self) -> bool {
        self.is_upgraded.load(Ordering::Relaxed)
    }

    /// Keeps [`Self::is_cluster_upgraded`] up to date, also after a rollback.
    pub async fn follow_releases(self: Arc<Self>) {
        let mut verdicts = BTreeMap::new();
        loop {
            let nodes: Vec<String> = self.meta.copy().nodes.keys().cloned().collect();
            let mut asked = Vec::new();
            for node in &nodes {
                asked.push(self.is_node_upgraded(node));
            }
            let answers = join_all(asked).await;
            for (node, answer) in nodes.iter().zip(answers) {
                verdicts.extend(answer.map(|verdict| (node.clone(), verdict)));
            }
            verdicts.retain(|node, _| nodes.contains(node));
            let is_known = 2 * verdicts.len() > nodes.len();
            let is_upgraded = is_known && verdicts.values().all(|verdict| *verdict);
            self.is_upgraded.store(is_upgraded, Ordering::Relaxed);
            sleep(if is_known { LATER } else { AT_FIRST }).await;
        }
    }

    async fn is_node_upgraded(&self, node: &str) -> Option<bool> {
        if node == self.info.node_id {
            return Some(true);
        }
        if !self.routing.is_reachable(node) {
            return None;
        }
        let asked = self.network.call(node_number(node), RoomOrder::default());
        match timeout(ANSWER_WITHIN, asked).await.ok()? {
            Ok(_) => Some(true),
            Err(RequestError::Refused(_)) => Some(false),
            Err(_) => None,
        }
    }
}
