//! Reading all rows of a shard from one of its states, without its plugin: for a backup.

use std::{ops::ControlFlow, sync::Arc};

use raft_kv_sandbox::PluginModule;
use raft_kv_storage::{ApplyState, OwnedSnapshot, ReadView, ShardDescriptor, Slot};
use raft_kv_topology::rows::{Digest, ROW_OVERHEAD, push_row};

use super::{QueryError, ShardReader};
use crate::machine::contents;

/// The rows of a shard at one position of its log, block by block.
pub struct ShardRows {
    reader: ShardReader,
    snapshot: Arc<OwnedSnapshot>,
    /// The slots that are left, the next one last.
    slots: Vec<Slot>,
    /// The key at which the next block begins, and the digest of the slot's rows before it.
    from: Vec<u8>,
    digest: Digest,
    with_mail: bool,
    is_at_mail: bool,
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
        Ok(ShardRows { reader, snapshot, slots, from, digest, with_mail: false, is_at_mail: false })
    }

    /// Whether each slot's mail rows follow its plugin's rows. By default they do not.
    #[must_use]
    pub fn with_mail(self, with_mail: bool) -> Self {
        ShardRows { with_mail, ..self }
    }

    /// Whether the next block has mail rows.
    pub fn is_at_mail(&self) -> bool {
        self.is_at_mail
    }

    /// Whether any of the shard's slots has ever sent a message.
    pub fn has_sent(&self) -> Result<bool, QueryError> {
        let has_sent = contents::has_sent(self.shard(), &self.reader.view)?;
        self.reader.check_present()?;
        Ok(has_sent)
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

    /// Whether the plugin has stored nothing in any of the shard's slots, and they have no messages.
    pub fn is_empty(&self) -> Result<bool, QueryError> {
        let is_empty = contents::is_empty(self.shard(), &self.reader.view)?;
        self.reader.check_present()?;
        Ok(is_empty)
    }

    /// The next block: at most `bytes` long, or a single row. Each slot has at least one, which may be
    /// empty. None after the last slot.
    ///
    /// # Errors
    /// [`QueryError::NoShard`] if the replica was removed or its slots changed: the rows may be gone.
    pub fn next_block(&mut self, bytes: usize) -> Result<Option<RowBlock>, QueryError> {
        let Some(&slot) = self.slots.last() else { return Ok(None) };
        let (mut rows, mut next) = (Vec::new(), None);
        let (digest, is_mail) = (&mut self.digest, self.is_at_mail);
        let mut take = |key: &[u8], value: &[u8]| {
            if !rows.is_empty() && rows.len() + ROW_OVERHEAD + key.len() + value.len() > bytes {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            push_row(&mut rows, key, value);
            match is_mail {
                true => digest.add_mail(key, value),
                false => digest.add(key, value),
            }
            ControlFlow::Continue(())
        };
        match is_mail {
            true => self.reader.view.scan_mail(slot, &self.from, None, &mut take)?,
            false => self.snapshot.scan_uncached(slot, &self.from, &mut take)?,
        }
        if next.is_none() {
            self.is_at_mail =
                self.with_mail && !is_mail && contents::has_mail_rows(slot, &self.reader.view)?;
        }
        self.reader.check_present()?;
        let digest = (next.is_none() && !self.is_at_mail).then(|| std::mem::take(&mut self.digest));
        if digest.is_some() {
            self.slots.pop();
        }
        self.from = next.unwrap_or_default();
        Ok(Some(RowBlock { slot, rows, digest }))
    }
}
