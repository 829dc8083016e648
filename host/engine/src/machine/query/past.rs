//! Readers of an earlier state, in a scratch database of the node's history. They give rows, and run no plugin.

use std::sync::Arc;

use raft_kv_storage::{OwnedSnapshot, PluginId, ReadView, ShardDescriptor, Storage, StorageError};

use super::{Machine, Shard, ShardReader};

/// The name and the version of a module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginLabel {
    pub name: String,
    pub version: String,
}

impl Machine {
    /// Readers of the wanted shards in a scratch database, in the order of their groups.
    pub fn past_readers(
        self: &Arc<Self>,
        scratch: Storage,
        is_wanted: impl Fn(&ShardDescriptor) -> bool,
        label_of: impl Fn(&PluginId) -> Option<PluginLabel>,
    ) -> Result<Vec<ShardReader>, StorageError> {
        let records = scratch.records()?;
        let (snapshot, mut readers) =
            (Arc::new(OwnedSnapshot::pinned(Arc::new(scratch))), Vec::new());
        for record in records.into_iter().filter(|record| is_wanted(&record.shard)) {
            let (applied, label) = (snapshot.apply_state(record.group)?, label_of(&record.plugin));
            readers.push(ShardReader {
                machine: Arc::clone(self),
                shard: Arc::new(Shard { label, ..Shard::new(record, None, applied) }),
                view: ReadView::Snapshot(Arc::clone(&snapshot)),
                applied,
                has_met_locks: true,
                may_have_locks: true,
            });
        }
        Ok(readers)
    }

    /// [`Machine::shards`], once the rows of those that were removed are deleted. This may wait for the disk.
    pub fn settled_shards(&self) -> Vec<Arc<Shard>> {
        let _turn = self.changing.lock();
        self.shards()
    }
}

impl ShardReader {
    /// The plugin whose rows this state has.
    pub fn plugin_label(&self) -> Option<PluginLabel> {
        let Some(module) = self.shard.module() else { return self.shard.label.clone() };
        let manifest = &module.info().manifest;
        Some(PluginLabel { name: manifest.name.clone(), version: manifest.version.clone() })
    }

    /// Whether no later state of the shard has begun to be stored.
    pub fn is_newest(&self) -> bool {
        !self.shard.has_passed(&self.applied) && !self.shard.is_outdated()
    }
}
