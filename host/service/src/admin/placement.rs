//! The nodes for a new keyspace's shards.
//!
//! A survey of the cluster costs time for each replica, so creations that follow each other share one.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use raft_kv_topology::meta::REPLICAS;
use tokio::sync::Mutex;

use super::{AdminFront, target_disk::REPORT_WITHIN};
use crate::{ServiceError, agent::reports_within};

/// A survey is repeated after this time.
const SURVEY_LASTS: Duration = Duration::from_secs(5);

/// The nodes that reported a nearly full disk in the last survey, and its time.
#[derive(Default)]
pub(super) struct FullNodes(Mutex<Option<(BTreeSet<String>, Instant)>>);

impl AdminFront {
    /// The reachable nodes with room that have the fewest replicas, in different zones. Those that have
    /// failed to get the plugin are left out, unless all have.
    pub(super) async fn nodes_of_keyspace(
        &self,
        plugin: &str,
        version: &str,
    ) -> Result<Vec<String>, ServiceError> {
        let mut last = self.full_nodes.0.lock().await;
        let (full, at) = match last.take().filter(|(_, at)| at.elapsed() < SURVEY_LASTS) {
            Some(recent) => recent,
            None => {
                let mut reports = reports_within(&self.agent, REPORT_WITHIN).await;
                reports.retain(|_, report| report.disk_full);
                (reports.into_keys().collect(), Instant::now())
            }
        };
        let copy = self.meta.copy().clone();
        let able = copy.nodes.iter().filter(|(node, entry)| {
            !entry.draining && !full.contains(*node) && self.routing.is_reachable(node)
        });
        let mut nodes: Vec<String> = able.map(|(node, _)| node.clone()).collect();
        if nodes.is_empty() {
            // The survey is not kept, so that a request succeeds as soon as there is room.
            return Err(no_room());
        }
        *last = Some((full, at));
        if let Ok((_, entry)) = copy.plugin_named(plugin, version)
            && 2 * nodes.iter().filter(|node| !entry.refusals.contains_key(*node)).count()
                > REPLICAS.min(nodes.len())
        {
            nodes.retain(|node| !entry.refusals.contains_key(node));
        }
        let replicas = copy.replica_counts();
        // Random tie-breaking spreads concurrent creations, and the initial leaders.
        nodes.sort_by_cached_key(|node| {
            (replicas.get(node.as_str()).copied().unwrap_or(0), rand::random::<u32>())
        });
        drop(last);
        Ok(self.agent.learn_zones().await.choose(nodes, REPLICAS))
    }
}

pub(super) fn no_room() -> ServiceError {
    let message = "no node has room for another shard: make room, or add a node".to_owned();
    ServiceError::Conflict { message }
}
