//! Decides which plugin versions are in use, and releases the compiled code of the others.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

use raft_kv_sandbox::manifest_of;
use raft_kv_storage::PluginId;
use raft_kv_topology::{
    KeyspaceId,
    meta::{META_GROUP, MetaState, OperationKind},
};
use tokio::task::spawn_blocking;

use super::{PluginKeeper, PluginManifest};

/// This many of the latest uploads stay compiled, since they may be activated next.
const LATEST_UPLOADS: usize = 3;

/// The versions that every node keeps compiled without an operation: the most urgent first, with repeats.
pub(crate) fn kept_compiled(copy: &MetaState) -> impl Iterator<Item = PluginId> {
    let mut uploads =
        Vec::from_iter(copy.plugins.iter().map(|(id, entry)| (Reverse(entry.uploaded_ms), *id)));
    uploads.sort_unstable();
    (copy.user_shards().map(|shard| shard.plugin))
        .chain(copy.user_shards().filter_map(|shard| shard.previous))
        .chain(uploads.into_iter().take(LATEST_UPLOADS).map(|(_, id)| id))
}

/// The versions that running operations need, also for their undoing.
fn of_operations(copy: &MetaState) -> Vec<PluginId> {
    let named = |name, version| copy.plugin_named(name, version).ok().map(|(id, _)| id);
    let mut needed = Vec::new();
    for operation in copy.operations.values().filter(|operation| operation.is_running()) {
        match &operation.kind {
            OperationKind::AddPlugin(added) => needed.extend(named(&added.plugin, &added.version)),
            OperationKind::Activate(activate) => {
                needed.extend(named(&activate.terms.plugin, &activate.terms.version));
                for switch in activate.switched.values() {
                    needed.extend([switch.from, switch.to]);
                    needed.extend(switch.previous_before.plugin);
                }
            }
            _ => {}
        }
    }
    needed
}

impl PluginKeeper {
    /// The versions that are not idle on this node: the most urgent first, with repeats.
    pub(super) fn in_use(&self, copy: &MetaState) -> Vec<PluginId> {
        // A keyspace without shards, such as a new one, names the version of its first.
        let with_shards = BTreeSet::from_iter(copy.user_shards().map(|shard| shard.keyspace.id));
        let empty = copy.keyspaces.values().filter(|row| !with_shards.contains(&row.keyspace.id));
        // A replica may be ahead of the copy, or far behind.
        (self.machine.shards().iter().map(|shard| shard.record().plugin))
            .chain(of_operations(copy))
            .chain(kept_compiled(copy))
            .chain(empty.map(|row| row.plugin))
            .collect()
    }

    /// Whether a later copy may need a module that `copy` did not. A check of the modules walks over all shards,
    /// so other changes wait for the periodic one.
    pub(super) fn has_news(&self, copy: &MetaState, later: &MetaState) -> bool {
        if later.version == copy.version {
            return false;
        }
        let groups = later.shards.changed_since(&copy.shards);
        let groups = groups.iter().filter(|group| **group != META_GROUP);
        let shards = groups.filter_map(|group| later.shards.get(group));
        let ids = later.keyspaces.changed_since(&copy.keyspaces);
        let ids = ids.iter().filter(|id| **id != KeyspaceId::DEFAULT);
        let mut named = (shards.flat_map(|shard| [Some(shard.plugin), shard.previous]))
            .chain(ids.map(|id| later.keyspaces.get(id).map(|row| row.plugin)))
            .flatten();
        copy.version == 0
            || later.nodes != copy.nodes
            || later.plugins != copy.plugins
            || of_operations(later) != of_operations(copy)
            || named.any(|id| self.machine.plugin(&id).is_none())
    }

    /// Leaves only the files of idle versions.
    pub(super) async fn release_idle(&self) {
        let copy = self.meta.copy().clone();
        let (used, store) = (BTreeSet::from_iter(self.in_use(&copy)), self.machine.plugins());
        for &id in copy.plugins.keys().filter(|id| !used.contains(*id)) {
            let is_described = self.manifests.lock().contains_key(&id);
            if !is_described
                && store.was_intact(&id)
                && let Some(module) = self.stored_module(id).await
            {
                let manifest = manifest_of(&module).map(|found| PluginManifest::of(&id, &found));
                self.manifests.lock().insert(id, manifest);
            }
            if store.can_release(&id) {
                let store = Arc::clone(store);
                drop(spawn_blocking(move || drop(store.release(&id))).await);
            }
        }
        self.manifests.lock().retain(|id, _| copy.plugins.contains_key(id));
        self.machine.drop_stale_instances();
    }
}
