//! Exchanges this node's copy of the zones with the other nodes: at its start, and whenever the copy or
//! the list of nodes changes. An idle cluster sends nothing.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use parking_lot::Mutex;
use raft_kv_proto::v1::ZoneTable;
use raft_kv_storage::node_number;
use raft_kv_topology::Zones;
use raft_lite::RequestError;
use tokio::time::{sleep, timeout};

use crate::{agent::orders::off_thread, part::part};

/// The time for another node to store the copy and answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The pause between rounds. It doubles while nodes do not answer.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

part! {
    /// Keeps this node's copy of the zones.
    pub struct ZoneKeeper {
        uses network, info, meta, routing;
        owns
            /// The nodes that have answered since this one started.
            heard: Mutex<BTreeSet<String>>;
    }
}

impl ZoneKeeper {
    /// Keeps this node's copy of the zones and those of the other nodes equal.
    pub async fn keep_zones(self: Arc<Self>) {
        let (mut copy, mut zones) = (self.meta.subscribe(), self.meta.zone_store.subscribe());
        loop {
            zones.mark_unchanged();
            let nodes = self.node_ids();
            self.heard.lock().retain(|node| nodes.contains(node));
            let (mut left, mut pause) = (nodes.clone(), SHORTEST_PAUSE);
            loop {
                let answers = join_all(left.iter().map(|node| self.exchange_zones(node))).await;
                let mut answers = answers.iter();
                left.retain(|_| !answers.next().is_some_and(Result::is_ok));
                sleep(SHORTEST_PAUSE).await;
                let other_nodes =
                    async { copy.wait_for(|copy| !copy.nodes.keys().eq(&nodes)).await.map(drop) };
                tokio::select! {
                    _ = zones.changed() => break,
                    _ = other_nodes => break,
                    () = sleep(pause), if !left.is_empty() => pause = LONGEST_PAUSE.min(2 * pause),
                }
            }
        }
    }

    /// The zones, once every reachable node has been asked for its own. A node may just have started.
    pub(crate) async fn learn_zones(&self) -> Arc<Zones> {
        let mut nodes = self.node_ids();
        nodes.retain(|node| !self.heard.lock().contains(node));
        join_all(nodes.iter().map(|node| self.exchange_zones(node))).await;
        self.meta.zones()
    }

    /// Exchanges the copy with all nodes now. Fails unless a majority has stored it.
    pub(crate) async fn share_zones(&self) -> Result<(), String> {
        let nodes = self.node_ids();
        let answers = join_all(nodes.iter().map(|node| self.exchange_zones(node))).await;
        let (stored, all) = (answers.iter().flatten().count(), nodes.len());
        if 2 * stored > all {
            return Ok(());
        }
        Err(format!(
            "only {stored} of {all} nodes have stored the zones: a majority must be up, and run a \
             release that has zones"
        ))
    }

    /// Merges another copy into this node's, stores the result, and returns it.
    pub(in crate::agent) async fn merge_zones(
        &self,
        table: ZoneTable,
    ) -> Result<ZoneTable, RequestError> {
        let (store, copy) = (Arc::clone(&self.meta.zone_store), self.meta.copy().clone());
        store.change(|zones| {
            zones.merge(table);
            zones.prune(&copy, &self.info.node_id);
        });
        off_thread(move || store.save()).await?;
        Ok(self.meta.zones().table().clone())
    }

    async fn exchange_zones(&self, node: &str) -> Result<(), RequestError> {
        let exchange = async {
            let mut table = self.meta.zones().table().clone();
            if node != self.info.node_id {
                table = self.network.call(node_number(node), table).await?;
            }
            self.merge_zones(table).await.map(drop)
        };
        let silent = || Err(RequestError::Unavailable(format!("node {node} does not answer")));
        if !self.routing.is_reachable(node) {
            return silent();
        }
        let answer = timeout(ANSWER_WITHIN, exchange).await.unwrap_or_else(|_| silent());
        if answer.is_ok() {
            self.heard.lock().insert(node.to_owned());
        }
        answer
    }

    fn node_ids(&self) -> Vec<String> {
        self.meta.copy().nodes.keys().cloned().collect()
    }
}
