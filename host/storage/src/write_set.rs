//! A typed builder for one atomic write.

use raft_kv_topology::{ApplyState, ShardRecord, Slot, SlotRange, meta::ChangedRows};
use raft_lite::{GroupId, ReplicaId};

use super::{
    blobs::sample,
    garbage::{Deletes, slots_between},
    key_index::DataKeys,
    keys::{self, SessionKey},
    options::LEAST_BLOB_BYTES,
    row_cache::WrittenKeys,
    write_buffer::{Batch, Write},
};

/// Changes to be written as one.
#[derive(Default)]
pub struct WriteSet {
    /// It bypasses the write buffer if it deletes a range or a plugin's key, or has a row that no command writes.
    pub(super) batch: Batch,
    pub(super) keys: WrittenKeys,
    pub(super) data_keys: DataKeys,
    pub(super) deletes: Option<Box<Deletes>>,
    pub(super) sizable: Vec<SizableRow>,
    /// Pieces of some values, for the choice of the blobs' threshold.
    pub(super) samples: Vec<u8>,
    row_bytes: u64,
}

/// A row of a slot that may become a blob.
pub(super) struct SizableRow {
    pub(super) slot: Slot,
    pub(super) value_bytes: usize,
    /// The size of its key and value.
    pub(super) bytes: u64,
}

impl WriteSet {
    /// An empty write set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Bytes of the stored keys and values that it puts or deletes one by one.
    pub fn bytes(&self) -> u64 {
        self.row_bytes
    }

    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        if value.len() >= LEAST_BLOB_BYTES && keys::is_in_slot(key) {
            let (slot, bytes) = (keys::slot_in(key), (key.len() + value.len()) as u64);
            self.sizable.push(SizableRow { slot, value_bytes: value.len(), bytes });
            if keys::is_data(key)
                && let Some(piece) = sample(key, value)
            {
                self.samples.extend_from_slice(piece);
            }
        }
        self.push(key, Some(value));
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        // RocksDB bounds the tombstones that a hasty scan passes, and can count only its own.
        if keys::is_data(key) {
            self.batch.bypass();
        }
        if keys::is_data(key) || keys::is_mail(key) {
            self.deletes.get_or_insert_default().add_key(key);
        }
        self.push(key, None);
    }

    fn push(&mut self, key: &[u8], write: Write<'_>) {
        self.keys.note(key);
        self.data_keys.note(key, write.is_some());
        self.row_bytes += (key.len() + write.map_or(0, <[u8]>::len)) as u64;
        if !keys::is_written_by_commands(key) {
            self.batch.bypass();
        }
        self.batch.push(key, write);
    }

    pub(super) fn delete_range(&mut self, low: &[u8], high: &[u8]) {
        self.batch.bypass().delete_range(low, high);
        self.data_keys.note_cleared(slots_between(low, high));
        self.deletes.get_or_insert_default().add_range(low, high);
    }

    /// Sets a plugin's key in a slot.
    pub fn put_row(&mut self, slot: Slot, key: &[u8], value: &[u8]) {
        self.put(&keys::data_key(slot, key), value);
    }

    /// Removes all of the plugin's keys in a slot.
    pub fn delete_rows(&mut self, slot: Slot) {
        self.delete_range(&keys::data_prefix(slot), &keys::data_end(slot));
    }

    /// Removes everything that is stored in some slots. Unlike a wipe, it is part of the atomic write.
    pub fn clear_slots(&mut self, ranges: &[SlotRange]) {
        for range in ranges.iter().filter(|range| range.start < range.end) {
            let [low, high] = keys::range_bounds(*range);
            self.delete_range(&low, &high);
        }
    }

    /// Sets the apply state of a group's replica.
    pub fn put_apply_state(&mut self, group: GroupId, state: &ApplyState) {
        self.put(&keys::applied_key(group), &state.encode());
    }

    /// Sets a session's row in a slot.
    pub fn put_session(&mut self, session: SessionKey, row: &[u8]) {
        self.put(&keys::session_key(session), row);
    }

    /// Removes a session's row in a slot.
    pub fn delete_session(&mut self, session: SessionKey) {
        self.delete(&keys::session_key(session));
    }

    /// Stores a command's outcome separately from its session's row.
    pub fn put_outcome(&mut self, session: SessionKey, sequence: u64, outcome: &[u8]) {
        self.put(&keys::outcome_key(session, sequence), outcome);
    }

    /// Removes a separately stored outcome.
    pub fn delete_outcome(&mut self, session: SessionKey, sequence: u64) {
        self.delete(&keys::outcome_key(session, sequence));
    }

    /// Marks the cluster's initial shards as created.
    pub fn put_founded(&mut self) {
        self.put(&keys::founded_key(), &[]);
    }

    /// Replaces a replica's records with a tombstone.
    pub fn bury(&mut self, group: GroupId, replica: ReplicaId) {
        self.put(&keys::tombstone_key(group), &replica.0.to_le_bytes());
        self.delete(&keys::record_key(group));
        self.delete(&keys::applied_key(group));
        self.delete(&keys::fence_key(group));
    }

    /// Changes rows of the cluster's own group.
    pub fn change_meta(&mut self, rows: &ChangedRows) {
        for (key, value) in &rows.put {
            self.put(&keys::meta_key(key), value);
        }
        for key in &rows.removed {
            self.delete(&keys::meta_key(key));
        }
    }

    /// Removes the state of the cluster's own group.
    pub fn delete_meta(&mut self) {
        let [low, high] = keys::meta_bounds();
        self.delete_range(&low, &high);
    }

    /// Stores a replica's record.
    pub fn put_record(&mut self, record: &ShardRecord) {
        self.put(&keys::record_key(record.group), &record.encode());
    }
}
