//! Where in its log a replica was last written, for reads that must see all of a transaction or none of it.
//!
//! *Invariant:* no index is too low. Each is raised before its batch is stored, and a replica that is loaded or
//! gets other slots counts as written at its applied index. They are in memory only, and differ between replicas.

use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Release},
};

use raft_kv_topology::transaction::TRANSACTION_PROTOCOL;
use raft_lite::{Command, Entry, Index};

use super::{ShardReader, apply::Progress};

/// The first byte of the key-value store's command for several keys of one slot.
const KV_ATOMIC: u8 = 5;

/// Upper bounds of the indexes of the last writes in one state of a shard.
#[derive(Clone, Copy, Debug)]
pub struct LastWrites {
    /// Of any write.
    pub any: u64,
    /// Of a transaction or an atomic batch.
    pub joint: u64,
    /// Of a part of a transaction that took locks.
    pub part: u64,
}

pub(super) struct WriteMarks {
    any: AtomicU64,
    joint: AtomicU64,
    part: AtomicU64,
}

impl WriteMarks {
    pub(super) fn new(Index(applied): Index) -> Self {
        WriteMarks { any: applied.into(), joint: applied.into(), part: applied.into() }
    }

    /// Call before a batch of these entries is stored.
    pub(super) fn announce(&self, progress: &Progress, entries: &[Entry]) {
        if progress.written.is_empty() && !progress.has_migrated {
            return;
        }
        let Index(index) = progress.state.applied.index;
        self.any.store(index, Release);
        if entries.iter().flat_map(|entry| &entry.commands).any(may_be_joint) {
            self.joint.store(index, Release);
        }
        // A part takes effect with the release of its lock, or with its home's record of the commit.
        if progress.locks.is_some() {
            self.part.store(index, Release);
        }
    }
}

fn may_be_joint(command: &Command) -> bool {
    command.protocol == TRANSACTION_PROTOCOL || command.payload.first() == Some(&KV_ATOMIC)
}

impl ShardReader {
    /// The last writes in this state. The bounds are tightest just after the snapshot was taken.
    pub fn last_writes(&self) -> LastWrites {
        let WriteMarks { any, joint, part } = &*self.shard.write_marks;
        let bound = |mark: &AtomicU64| mark.load(Acquire).min(self.applied.applied.index.0);
        LastWrites { any: bound(any), joint: bound(joint), part: bound(part) }
    }
}
