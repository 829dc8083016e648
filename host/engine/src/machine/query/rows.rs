//! Reading all rows of a shard from one of its states, without its plugin: for a backup.

use std::{ops::ControlFlow, sync::Arc};

use raft_kv_topology::rows::{Digest, ROW_OVERHEAD, push_row};

use super::{QueryError, ShardReader};
use crate::{
    machine::activation::slots_with_data,
    storage::{ApplyState, OwnedSnapshot, ReadView, ShardDescriptor, Slot},
    wasm::PluginModule,
};

/// The rows of a shard at one position of its log, block by block.
pub struct ShardRows {
    reader: ShardReader,
    snapshot: Arc<OwnedSnapshot>,
    /// The slots that are left, the next one last.
    slots: Vec<Slot>,
    /// The key at which the next block begins, and the digest of the slot's rows before it.
    from: Vec<u8>,
    digest: Digest,
}

/// Some rows of one slot.
pub struct RowBlock {
    /// The slot.
    pub slot: Slot,
    /// The rows, encoded.
    pub rows: Vec<u8>,
    /// The digest of the whole slot, if these are its last rows.
    pub digest: Option<Digest>,
}

impl ShardRows {
    /// The rows of those of the reader's slots that are `wanted`.
    ///
    /// # Errors
    /// [`QueryError::Switching`] if the shard changed while the reader was made.
    pub fn new(reader: ShardReader, wanted: impl Fn(Slot) -> bool) -> Result<Self, QueryError> {
        let ReadView::Snapshot(snapshot) = &reader.view else { unreachable!("readers hold one") };
        let (snapshot, record) = (Arc::clone(snapshot), &reader.shard.record);
        // The reader's record is published after its entry is stored, and may be older.
        if snapshot.record(record.group)?.is_none_or(|stored| stored.epoch != record.epoch) {
            return Err(QueryError::Switching);
        }
        let owned = record.slots.iter().flat_map(|range| range.slots());
        let mut slots: Vec<Slot> = owned.filter(|slot| wanted(*slot)).collect();
        slots.reverse();
        let (from, digest) = (Vec::new(), Digest::default());
        Ok(ShardRows { reader, snapshot, slots, from, digest })
    }

    /// The shard at this position.
    pub fn shard(&self) -> &ShardDescriptor {
        &self.reader.shard.record.shard
    }

    /// The position.
    pub fn state(&self) -> ApplyState {
        self.reader.applied
    }

    /// The plugin whose rows these are.
    pub fn module(&self) -> Option<&PluginModule> {
        self.reader.shard.module()
    }

    /// Whether the plugin has stored nothing in any of the shard's slots.
    pub fn is_empty(&self) -> Result<bool, QueryError> {
        let first = slots_with_data(self.shard(), &self.reader.view).next().transpose()?;
        self.reader.check_present()?;
        Ok(first.is_none())
    }

    /// The next block: at most `bytes` long, or a single row. Each slot has at least one, which may be
    /// empty. None after the last slot.
    ///
    /// # Errors
    /// [`QueryError::NoShard`] if the replica was removed or its slots changed: the rows may be gone.
    pub fn next_block(&mut self, bytes: usize) -> Result<Option<RowBlock>, QueryError> {
        let Some(&slot) = self.slots.last() else { return Ok(None) };
        let (mut rows, mut next) = (Vec::new(), None);
        let digest = &mut self.digest;
        self.snapshot.scan_uncached(slot, &self.from, &mut |key, value| {
            if !rows.is_empty() && rows.len() + ROW_OVERHEAD + key.len() + value.len() > bytes {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            push_row(&mut rows, key, value);
            digest.add(key, value);
            ControlFlow::Continue(())
        })?;
        self.reader.check_present()?;
        let digest = next.is_none().then(|| std::mem::take(&mut self.digest));
        if digest.is_some() {
            self.slots.pop();
        }
        self.from = next.unwrap_or_default();
        Ok(Some(RowBlock { slot, rows, digest }))
    }
}
