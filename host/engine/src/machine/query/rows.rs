//! Reading all rows of a shard from one of its states, without its plugin: for a backup.

use std::{ops::ControlFlow, sync::Arc};

use prost::Message;
use raft_kv_storage::{ApplyState, OwnedSnapshot, ReadView, ShardDescriptor, Slot};
use raft_kv_topology::{
    mail::OUTBOX,
    rows::{Digest, ROW_OVERHEAD, push_row},
};

use super::{PluginLabel, QueryError, ShardReader};
use crate::machine::{contents, sessions::row::saved::SavedShard};

/// The rows of a shard at one position of its log, block by block.
pub struct ShardRows {
    reader: ShardReader,
    snapshot: Arc<OwnedSnapshot>,
    /// The slots that are left, the next one last.
    slots: Vec<Slot>,
    /// The kind and the key at which the next block begins, and the digest of the slot's rows before it.
    kind: RowKind,
    from: Vec<u8>,
    digest: Digest,
    with_mail: bool,
    with_outcomes: bool,
}

/// The kinds of a slot's rows, in the order in which they are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum RowKind {
    /// The outcomes that are kept for retries. They are in no digest.
    Outcomes = 0,
    /// The plugin's rows.
    Plugin = 1,
    /// The rows of messages.
    Mail = 2,
}

/// Some rows of one slot.
pub struct RowBlock {
    /// The slot.
    pub slot: Slot,
    /// The kind of the rows.
    pub kind: RowKind,
    /// The rows, encoded.
    pub rows: Vec<u8>,
    /// The digest of the whole slot, if these are its last rows.
    pub digest: Option<Digest>,
}

/// The place of the next block. A node of another release may continue from it.
#[derive(Message)]
struct Bookmark {
    #[prost(uint32, tag = "1")]
    slot: u32,
    #[prost(enumeration = "RowKind", tag = "2")]
    kind: i32,
    #[prost(bytes = "vec", tag = "3")]
    from: Vec<u8>,
    /// The fields of the slot's digest so far.
    #[prost(int64, tag = "4")]
    rows: i64,
    #[prost(int64, tag = "5")]
    bytes: i64,
    #[prost(fixed64, tag = "6")]
    hash: u64,
    /// Always set, so that no bookmark is empty.
    #[prost(bool, tag = "7")]
    is_set: bool,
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
        let (kind, from, digest) = (RowKind::Outcomes, Vec::new(), Digest::default());
        let (with_mail, with_outcomes) = (false, false);
        Ok(ShardRows { reader, snapshot, slots, kind, from, digest, with_mail, with_outcomes })
    }

    /// Whether each slot's mail rows follow its plugin's rows. By default they do not.
    #[must_use]
    pub fn with_mail(self, with_mail: bool) -> Self {
        ShardRows { with_mail, ..self }
    }

    /// Whether each slot's outcomes precede its plugin's rows. By default they do not.
    #[must_use]
    pub fn with_outcomes(self, with_outcomes: bool) -> Self {
        ShardRows { with_outcomes, ..self }
    }

    /// The place of the next block, for [`ShardRows::skip_to`].
    pub fn bookmark(&self) -> Vec<u8> {
        let slot = self.slots.last().map_or(u32::MAX, |slot| slot.0);
        let (kind, from, Digest { rows, bytes, hash }) =
            (self.kind.into(), self.from.clone(), self.digest);
        let (rows, bytes) = (rows.cast_signed(), bytes.cast_signed());
        Bookmark { slot, kind, from, rows, bytes, hash, is_set: true }.encode_to_vec()
    }

    /// Skips the blocks before a bookmark; none if that is malformed. An empty one skips nothing.
    pub fn skip_to(&mut self, bookmark: &[u8]) -> Option<()> {
        let Bookmark { slot, kind, from, rows, bytes, hash, .. } =
            Bookmark::decode(bookmark).ok()?;
        self.slots.retain(|own| own.0 >= slot);
        if self.slots.last() == Some(&Slot(slot)) {
            (self.kind, self.from) = (kind.try_into().ok()?, from);
            self.digest =
                Digest { rows: rows.try_into().ok()?, bytes: bytes.try_into().ok()?, hash };
        }
        Some(())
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
    pub fn plugin_label(&self) -> Option<PluginLabel> {
        self.reader.plugin_label()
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
        let (mut kind, mut rows) = (self.kind, Vec::new());
        let mut next = self.read(slot, bytes, &mut rows)?;
        if kind == RowKind::Outcomes && rows.is_empty() {
            (kind, self.kind, self.from) = (RowKind::Plugin, RowKind::Plugin, Vec::new());
            next = self.read(slot, bytes, &mut rows)?;
        }
        let mut digest = None;
        self.kind = match kind {
            _ if next.is_some() => kind,
            RowKind::Outcomes => RowKind::Plugin,
            RowKind::Plugin
                if self.with_mail && contents::has_mail_rows(slot, &self.reader.view)? =>
            {
                RowKind::Mail
            }
            RowKind::Plugin | RowKind::Mail => {
                digest = Some(std::mem::take(&mut self.digest));
                self.slots.pop();
                RowKind::Outcomes
            }
        };
        self.reader.check_present()?;
        self.from = next.unwrap_or_default();
        Ok(Some(RowBlock { slot, kind, rows, digest }))
    }

    /// Fills a block with rows of the current kind. Returns the first key that did not fit.
    fn read(
        &mut self,
        slot: Slot,
        bytes: usize,
        rows: &mut Vec<u8>,
    ) -> Result<Option<Vec<u8>>, QueryError> {
        let ShardRows { reader, snapshot, kind, from, digest, with_outcomes, .. } = self;
        let (kind, mut next) = (*kind, None);
        let mut take = |key: &[u8], value: &[u8]| {
            if !rows.is_empty() && rows.len() + ROW_OVERHEAD + key.len() + value.len() > bytes {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            push_row(rows, key, value);
            match kind {
                RowKind::Outcomes => {}
                RowKind::Plugin => digest.add(key, value),
                RowKind::Mail => digest.add_mail(key, value),
            }
            ControlFlow::Continue(())
        };
        let (view, shard, time_ms) = (&reader.view, reader.shard(), reader.applied.time_ms);
        match kind {
            RowKind::Outcomes if !*with_outcomes => {}
            RowKind::Outcomes => SavedShard { view, shard, time_ms }.scan(slot, from, &mut take)?,
            RowKind::Plugin => snapshot.scan_uncached(slot, from, &mut take)?,
            // The rows of first attempts, which follow the outbox, do not hold after a restore.
            RowKind::Mail => view.scan_mail(slot, from, Some(OUTBOX[1]), &mut take)?,
        }
        Ok(next)
    }
}
