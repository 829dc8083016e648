//! The chunks that a scan has read beyond its limit, which the scan of the next page can take over.
//!
//! Invariant: chunks hold no snapshot. The next page takes its own, and uses the chunks only if it has the same
//! slots in the same applied states. It therefore returns exactly what it would have read itself.

use std::{cmp::Reverse, collections::BinaryHeap};

use bytes::Bytes;
use raft_kv_engine::ShardReader;
use raft_lite::GroupId;

use super::{ChunkSize, LocalScan, SlotScan};

/// A shard's group, applied index and replicated time.
type State = (GroupId, u64, u64);

pub(in crate::kv::scan) struct ReadAhead {
    prefix: Bytes,
    /// The cursor from which the chunks continue.
    after: Bytes,
    states: Vec<State>,
    slots: Vec<SlotScan>,
    heads: BinaryHeap<Reverse<(Bytes, usize)>>,
    chunk_size: ChunkSize,
    waiting_bytes: usize,
}

impl ReadAhead {
    /// The memory that it takes, roughly.
    pub(in crate::kv::scan) fn held_bytes(&self) -> usize {
        let slots = self.slots.iter().map(|slot| size_of::<SlotScan>() + slot.after.len());
        self.waiting_bytes + slots.sum::<usize>()
    }

    /// Whether `scan`, which has not begun, asks for the pairs that follow. Its snapshots may be newer.
    pub(in crate::kv::scan) fn is_meant_for(&self, scan: &LocalScan) -> bool {
        let groups = scan.shards.iter().map(|shard| shard.shard().group);
        self.after == scan.request.after
            && self.prefix == scan.request.prefix
            && self.states.iter().map(|(group, ..)| *group).eq(groups)
    }
}

impl LocalScan {
    /// Ends a scan whose pairs up to `after` were all returned. None if it has no chunks to pass on.
    pub(in crate::kv::scan) fn into_read_ahead(self, after: &[u8]) -> Option<ReadAhead> {
        // Raw commands can put one key into several slots, and the next page begins behind all of them.
        let repeats_key = self.heads.peek().is_some_and(|Reverse((key, _))| **key <= *after);
        if !self.unread.is_empty() || self.is_exhausted() || repeats_key {
            return None;
        }
        Some(ReadAhead {
            // Copies, so that they keep no buffer of a connection.
            prefix: Bytes::copy_from_slice(&self.request.prefix),
            after: Bytes::copy_from_slice(after),
            states: self.shards.iter().map(state_of).collect(),
            slots: self.slots,
            heads: self.heads,
            chunk_size: self.chunk_size,
            waiting_bytes: self.waiting_bytes,
        })
    }

    /// Continues from chunks that [are meant for](ReadAhead::is_meant_for) this scan, unless a shard has changed.
    pub(in crate::kv::scan) fn take_over(&mut self, earlier: ReadAhead) {
        let own = self.unread.iter().enumerate();
        let own = own.flat_map(|(shard, slots)| slots.iter().map(move |slot| (shard, *slot)));
        let fits = own.eq(earlier.slots.iter().map(|slot| (slot.shard, slot.slot)))
            && self.shards.iter().map(state_of).eq(earlier.states.iter().copied());
        // The chunks have no deadlines.
        if !fits || self.deadlines.is_some() {
            return;
        }
        self.unread.clear();
        (self.short_pairs, self.is_paged) = (None, true);
        (self.slots, self.heads) = (earlier.slots, earlier.heads);
        (self.chunk_size, self.waiting_bytes) = (earlier.chunk_size, earlier.waiting_bytes);
        self.share.set(self.waiting_bytes);
    }
}

fn state_of(reader: &ShardReader) -> State {
    (reader.shard().group, reader.state().applied.index.0, reader.time_ms())
}
