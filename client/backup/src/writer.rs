//! Writes a backup from rows that do not come from a running cluster. Everything here blocks.

use std::path::Path;

use raft_kv_proto::{
    rows::{BLOCK_BYTES, ROW_OVERHEAD, push_row},
    v1::{PluginInfo, ShardPosition},
};

use crate::{
    create::{empty_manifest, part_of},
    error::{Error, Result},
    files::{self, RowWriter},
    folder::Folder,
    manifest::{Digests, FileSum, Manifest, Module},
};

/// A backup that is being written. The folder has no manifest before [`Writer::finish`].
///
/// # Errors
/// All methods fail with [`Error::File`] if a file cannot be written.
pub struct Writer {
    folder: Folder,
    manifest: Manifest,
}

/// Takes the rows of one shard.
pub struct PartWriter {
    file: RowWriter,
    slot: u32,
    block: Vec<u8>,
}

impl Writer {
    /// Begins a backup of a cluster with this many slots, in a new or empty folder.
    pub fn create(folder: &Path, cluster_id: String, slots: u32) -> Result<Self> {
        let folder = Folder::local(folder).make()?;
        Ok(Writer { folder, manifest: empty_manifest(cluster_id, slots) })
    }

    /// Adds a plugin's module.
    pub fn add_module(&mut self, plugin: PluginInfo, module: &[u8]) -> Result<()> {
        let PluginInfo { name, version, sha256, .. } = plugin;
        let file_name = format!("{sha256}.wasm");
        if !files::is_plain_name(&file_name) {
            return Err(Error::Refused(format!("{sha256:?} is not the hash of a module")));
        }
        let file = files::write_whole(&self.folder, &file_name, module)?;
        self.manifest.plugins.push(Module { name, version, sha256, file });
        Ok(())
    }

    /// Adds a shard with the rows that `fill` pushes.
    pub fn add_shard<E: From<Error>>(
        &mut self,
        shard: ShardPosition,
        fill: impl FnOnce(&mut PartWriter) -> Result<(), E>,
    ) -> Result<(), E> {
        let slot = shard.slots.first().map_or(0, |range| range.start);
        let mut part = PartWriter::create(&self.folder, &format!("slots-{slot:05}.rows"))?;
        fill(&mut part)?;
        let slots = shard.slots.iter().map(|range| [range.start, range.end]).collect();
        let plugin = shard.plugin.clone().unwrap_or_default();
        self.manifest.feature_level = self.manifest.feature_level.max(shard.feature_level);
        self.manifest.parts.push(part_of(shard, plugin, slots, part.finish()?));
        Ok(())
    }

    /// Writes the manifest.
    ///
    /// # Errors
    /// [`Error::Damaged`] unless the shards hold each slot once, and their modules were added.
    pub fn finish(self) -> Result<Manifest> {
        self.manifest.write(&self.folder)
    }
}

impl PartWriter {
    pub(crate) fn create(folder: &Folder, name: &str) -> Result<Self> {
        Ok(PartWriter { file: RowWriter::create(folder, name)?, slot: 0, block: Vec::new() })
    }

    /// As [`RowWriter::finish`].
    pub(crate) fn finish(mut self) -> Result<(FileSum, Digests)> {
        self.end_block()?;
        self.file.finish()
    }

    /// Adds a row. Rows must come in the order of their slots, and then of their keys.
    pub fn push(&mut self, slot: u32, key: &[u8], value: &[u8]) -> Result<()> {
        if slot != self.slot
            || self.block.len() + ROW_OVERHEAD + key.len() + value.len() > BLOCK_BYTES
        {
            self.end_block()?;
            self.slot = slot;
        }
        push_row(&mut self.block, key, value);
        Ok(())
    }

    fn end_block(&mut self) -> Result<()> {
        if !self.block.is_empty() {
            self.file.push(self.slot, &self.block)?;
            self.block.clear();
        }
        Ok(())
    }
}
