//! The state of all shards on this node, in one RocksDB column family.
//!
//! Data, group records and applied positions are written together, with the Raft log as the only
//! write-ahead log. A crash therefore leaves the state after some prefix of each group's log, and
//! replaying from the applied position restores the rest.
//!
//! *Architecture invariant:* only this crate uses RocksDB. It never knows plugins,
//! requests or other nodes; `raft-kv-engine` joins it with the sandbox.

#![deny(unsafe_code)]

mod blobs;
mod byte_count;
mod db;
mod disk_waits;
mod fence;
mod first_keys;
mod flushes;
mod garbage;
mod health;
mod history;
mod iterator;
mod key_index;
mod keys;
mod keys_only;
mod mail;
mod offline;
mod options;
mod overlay;
mod prefetch;
mod row_cache;
mod tombstones;
mod transfer;
mod view;
mod wake_time;
mod write_buffer;
mod write_set;

pub use blobs::{BlobFiles, Census};
pub use byte_count::ByteCount;
pub use db::{Storage, StorageError};
pub use fence::Fence;
pub use first_keys::FirstKey;
pub use garbage::Garbage;
pub use health::Failure;
pub use history::{
    EventRecords, EventWriter, History, HistoryLack, HistoryTerms, JournalPlace, JournalSegment,
    MarkCursor, NewMark, Rebuild, Scrub, SlotChange, SlotRows, remove_history,
};
pub use key_index::{IndexedKey, KeyWalk};
pub use keys::{SessionKey, data_key, group_of};
pub use offline::copy_database;
pub use options::{LEAST_BLOB_BYTES, StorageOptions};
pub use overlay::{Fork, Overlay, RowChanges, RowSink, ScanBounds, Touched};
pub use raft_kv_common::{
    files::{draft_of, folder_bytes, open_parent, write_durably},
    folders::{SnapshotFolders, fetched, folder_of},
    refusals::Refusal as SnapshotRefusal,
};
pub use raft_kv_formats::stored::{SnapshotData, SnapshotFile};
pub use raft_kv_topology::{
    Allowance, ApplyState, BackupId, Frozen, MAX_SLOTS, MergeId, Phase, PluginId, ReplicaState,
    ShardDescriptor, ShardRecord, Slot, SlotRange, count, first_replica, flattened, node_number,
    normalized, overlap, slot_of, split_at, without,
};
pub use transfer::{Arrival, ExportedFile};
pub use view::{LazySnapshot, OwnedSnapshot, ReadView};
pub use write_set::WriteSet;
