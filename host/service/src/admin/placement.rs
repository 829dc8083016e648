//! The nodes for new keyspaces and shards.
//!
//! A survey of the disks waits for slow nodes, so creations that follow each other share one.

mod replication;
mod target_disk;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_controller::Observed;
use raft_kv_proto::v1::ReportOrder;
use raft_kv_topology::meta::REPLICAS;
use tokio::sync::Mutex;

use crate::{ServiceError, ZoneKeeper, agent::Orders, part::part};

/// Time for the nodes to report on their disks and shards.
const REPORT_WITHIN: Duration = Duration::from_millis(500);
/// A survey is repeated after this time.
const SURVEY_LASTS: Duration = Duration::from_secs(5);

part! {
    /// Chooses and checks the nodes for new replicas.
    pub struct Placement {
        uses meta, routing;
        takes orders: Arc<Orders>, zones: Arc<ZoneKeeper>;
        owns
            /// The nodes that reported a nearly full disk in the last survey, and its time.
            full_nodes: Mutex<Option<(BTreeSet<String>, Instant)>>,
            /// The start of the waits for missing nodes, while they are in vain.
            outage: parking_lot::Mutex<Option<Instant>>;
    }
}

impl Placement {
    /// The reachable nodes with room that have the fewest replicas, in different zones. Those that have
    /// failed to get the plugin are left out, unless all have.
    pub(super) async fn nodes_of_keyspace(
        &self,
        plugin: &str,
        version: &str,
    ) -> Result<Vec<String>, ServiceError> {
        let mut last = self.full_nodes.lock().await;
        let (full, at) = match last.take().filter(|(_, at)| at.elapsed() < SURVEY_LASTS) {
            Some(recent) => recent,
            None => {
                let order = ReportOrder { without_replicas: true, ..ReportOrder::default() };
                let mut reports = self.orders.order_reports(order, REPORT_WITHIN).await;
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
        Ok(self.zones.learn_zones().await.choose(nodes, REPLICAS))
    }

    /// Chooses reachable nodes for a new shard.
    pub(super) async fn nodes_of_new(&self) -> Result<Vec<String>, ServiceError> {
        let now = Instant::now();
        let mut observed = Observed::new(now);
        observed.note_reports(&self.orders.reports().await, now);
        observed.note_zones(&self.zones.learn_zones().await);
        let nodes = observed.nodes_of_new(&self.meta.copy(), REPLICAS, now);
        match nodes.is_empty() {
            true => Err(no_room()),
            false => Ok(nodes),
        }
    }
}

fn no_room() -> ServiceError {
    let message = "no node has room for another shard: make room, or add a node".to_owned();
    ServiceError::Conflict { message }
}
