//! Applies the cluster's state to this node's routing table and peers, and stores a copy for the next start.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use raft_kv_storage::write_durably;
use raft_kv_topology::meta::{FeatureLevel, Grants, META_GROUP, MetaState, Table};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

use crate::part::part;

/// Retry delay after a failed write of the copy.
const STORE_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// Where a node keeps its copy of the cluster's state.
pub const COPY_FILE: &str = "cluster.state";

part! {
    /// Follows the cluster's state.
    pub struct TableKeeper {
        uses network, machine, info, meta, routing;
        owns
            /// Whether the node was removed from the cluster.
            removed: watch::Sender<bool>;
    }
}

impl TableKeeper {
    /// Resolves when the node was removed from the cluster.
    pub fn removed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut removed = self.removed.subscribe();
        async move {
            if removed.wait_for(|removed| *removed).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Updates the routing table whenever it may have changed, and applies the node list.
    pub async fn keep_table(self: Arc<Self>) {
        let (mut copies, mut records) = (self.meta.subscribe(), self.machine.changes());
        let (mut nodes, mut before) = (BTreeMap::new(), Arc::<MetaState>::default());
        let (mut level, mut removed) = (FeatureLevel::default(), BTreeMap::<String, u64>::new());
        let (mut keyspaces, mut grants, mut users) = (Table::default(), Grants::default(), 0);
        let mut stored = Ok(());
        // A stored copy implies that the node was a member.
        let mut was_member = self.meta.copy().version > 0;
        loop {
            let copy = copies.borrow_and_update().clone();
            records.borrow_and_update();
            let has_changed = copy.nodes != nodes || copy.removed_nodes != removed;
            let is_news = has_changed && !copy.nodes.is_empty();
            if is_news {
                (nodes, removed) = (copy.nodes.clone(), copy.removed_nodes.clone());
                let known = nodes.iter().map(|(id, node)| (id.as_str(), node.address.as_str()));
                self.network.set_nodes(known);
                let folders = nodes.iter().map(|(id, node)| (id.clone(), node.folder));
                self.network.set_folders(
                    copy.version,
                    folders.collect(),
                    removed.keys().cloned().collect(),
                );
            }
            self.routing.update_table();
            // The next start must know which shards have their only replica in this folder.
            let has_others_alone = copy.has_others_only_on(self.info.number, &before);
            before = Arc::clone(&copy);
            // Without a replica of meta, only the copy has the keyspaces' names after a restart.
            let lacks_names =
                self.machine.shard(META_GROUP).is_none() && copy.keyspaces != keyspaces;
            // A restart must not bring a revoked grant or user back.
            let has_other_rules =
                copy.level != level || *copy.grants() != grants || copy.users().version() != users;
            if is_news || lacks_names || has_others_alone || has_other_rules || stored.is_err() {
                (grants, users) = (copy.grants().clone(), copy.users().version());
                (level, keyspaces) = (copy.level, copy.keyspaces.clone());
                // A newly joined node may follow a node that does not know of it yet.
                let is_member = copy.version > 0 && copy.nodes.contains_key(&self.info.node_id);
                if is_member || was_member {
                    stored = self.store_copy(&copy, stored.is_ok()).await;
                }
                self.removed.send_replace(was_member && !is_member);
                was_member |= is_member;
            }
            if was_member {
                self.meta.enforcement.note_stored(stored.clone().map(|()| copy.version));
            }
            tokio::select! {
                () = sleep(STORE_AGAIN_AFTER), if stored.is_err() => {}
                changed = copies.changed() => if changed.is_err() { return },
                changed = records.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Persists the copy for the next start, when no peer may be reachable. The write can be slow,
    /// so it runs on a blocking thread.
    async fn store_copy(&self, copy: &MetaState, logs_failure: bool) -> Result<(), String> {
        if self.meta.may_predate_users() {
            return Err(format!(
                "it has lost {COPY_FILE}, and has not reached the meta group since"
            ));
        }
        let (path, bytes) = (self.info.data_folder.join(COPY_FILE), copy.encode());
        let name = path.display().to_string();
        let stored = spawn_blocking(move || write_durably(&path, &bytes)).await;
        stored.unwrap_or_else(|failed| Err(failed.into())).map_err(|error| {
            if logs_failure {
                tracing::warn!("cannot write {name}: {error}");
            }
            format!("cannot write {COPY_FILE}: {error}")
        })
    }
}
