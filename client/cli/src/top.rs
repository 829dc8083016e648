//! The measurements of `top`: rates and latencies of a cluster between two rounds of scraping.
//!
//! The Admin API gives nodes and shards. Each node's `/metrics` gives the operations that the node
//! answered to clients; `scrape` fetches them, and `load` turns two readings into rates.

mod load;
mod scrape;

use std::collections::BTreeMap;

use raft_kv_client::{ClusterShard, ClusterState};

pub use load::Load;
pub use scrape::{Round, Scraper};

/// The data of one refresh of `top`.
pub struct Frame<'a> {
    pub cluster: &'a ClusterState,
    /// The sum over `nodes`; `None` if no node was measured.
    pub total: Option<Load>,
    /// Only the nodes that answered in both rounds.
    pub nodes: BTreeMap<String, Load>,
    /// By kind of operation, such as `put`; only the kinds that occurred.
    pub kinds: BTreeMap<String, Load>,
    /// The busiest shards first. Their loads have no latencies.
    pub shards: Vec<(&'a ClusterShard, Load)>,
    pub warnings: Vec<String>,
}

impl<'a> Frame<'a> {
    /// The load on a cluster between two rounds.
    pub fn between(cluster: &'a ClusterState, before: &Round, after: &Round) -> Self {
        let mut total: Option<Load> = None;
        let mut nodes: BTreeMap<String, Load> = BTreeMap::new();
        let mut kinds: BTreeMap<String, Load> = BTreeMap::new();
        let mut by_shard: BTreeMap<String, Load> = BTreeMap::new();
        for (node, reading) in &after.readings {
            let earlier = before.readings.get(node);
            let Some(changes) = earlier.and_then(|earlier| reading.since(earlier)) else {
                continue;
            };
            let of_node = nodes.entry(node.clone()).or_default();
            let of_cluster = total.get_or_insert_default();
            for (series, rate) in changes {
                of_node.add(series, rate);
                of_cluster.add(series, rate);
                kinds.entry(series.kind.clone()).or_default().add(series, rate);
                if let Some(shard) = &series.shard {
                    by_shard.entry(shard.clone()).or_default().add(series, rate);
                }
            }
        }
        let shards = cluster.shards.iter();
        let mut shards: Vec<(&ClusterShard, Load)> = shards
            .map(|shard| (shard, by_shard.remove(&shard.shard_id).unwrap_or_default()))
            .collect();
        shards.sort_by(|(_, one), (_, other)| other.operations.total_cmp(&one.operations));
        Self { cluster, total, nodes, kinds, shards, warnings: after.warnings.clone() }
    }
}
