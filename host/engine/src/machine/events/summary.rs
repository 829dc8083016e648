//! Where the stretches lie in one segment of the journal. A summary is in memory only, and is made on demand.
//!
//! The segment is divided into equal *blocks*. A span has a *signpost* to its first record in each block that has any,
//! so a read begins less than a block before its position, and skips the blocks of other shards. The blocks double
//! whenever there are too many signposts.

use std::collections::BTreeMap;

use raft_kv_storage::{JournalSegment, Slot, SlotRange};
use raft_kv_topology::KeyspaceId;

use super::{EventRead, Position, Stretch, emitted, span::Span};

const STEP_BYTES: u64 = 1 << 20;
const LEAST_BLOCK_BYTES: u64 = 256 << 10;
/// A summary may have one signpost for this many bytes of the segment, two for each span, and the spare ones.
const BYTES_PER_SIGNPOST: u64 = 128 << 10;
const SPARE_SIGNPOSTS: u64 = 256;
/// The signposts that one page follows at most.
const TRAIL_SIGNPOSTS: usize = 64;

/// A stretch's beginning, and the offset of its record.
#[derive(Clone, Copy)]
struct Signpost {
    from: Position,
    offset: u64,
}

type Route = (Span, Vec<Signpost>);

/// The records between two offsets have a span's stretches up to a position.
pub(super) struct Leg {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) to: Position,
}

/// The places in a segment that have the next events of a read.
pub(super) struct Trail {
    pub(super) span: Span,
    pub(super) slots: SlotRange,
    pub(super) legs: Vec<Leg>,
}

#[derive(Default)]
pub(super) struct Summary {
    /// By keyspace and first slot, the oldest first.
    spans: BTreeMap<(KeyspaceId, Slot), Vec<Route>>,
    span_count: u64,
    signpost_count: u64,
    doublings: u32,
    /// The offset up to which the segment is summarized.
    offset: u64,
    /// The segment's length when nothing more could be read.
    finished_at: u64,
}

impl Summary {
    /// The way to a read's next events, if the segment has its position. This summarizes as much more of the segment
    /// as that takes, and deducts the bytes from `budget`. It gives up when nothing is left of that.
    pub(super) fn search(
        &mut self,
        segment: &JournalSegment,
        read: &EventRead,
        budget: &mut u64,
    ) -> Option<Trail> {
        // A slot's positions only grow within a segment.
        while !self.spans_for(read).any(|(span, _)| span.has_passed(read)) {
            if *budget == 0 || self.finished_at >= segment.bytes {
                return None;
            }
            *budget = budget.saturating_sub(self.extend(segment)?);
        }
        self.find(read)
    }

    /// Reads on for about [`STEP_BYTES`], and returns the bytes read. A damaged record hides the later ones.
    fn extend(&mut self, segment: &JournalSegment) -> Option<u64> {
        // Its point was removed meanwhile, or the node is out of file handles. The next read tries again.
        let mut records = segment.events_from(self.offset).ok()?;
        let (start, mut slots) = (self.offset, Vec::new());
        while self.offset - start < STEP_BYTES {
            let Ok(mut record) = records.read() else {
                self.finished_at = segment.bytes;
                break;
            };
            while let Some((stretch, _)) = emitted::take(&mut record, &mut slots) {
                self.add(&stretch);
            }
            self.offset = records.offset();
        }
        Some(self.offset - start)
    }

    fn block_bytes(&self) -> u64 {
        LEAST_BLOCK_BYTES << self.doublings
    }

    /// Notes a stretch of the record at `self.offset`.
    fn add(&mut self, stretch: &Stretch<'_>) {
        let Some(first) = stretch.slots.first() else { return };
        let (offset, block) = (self.offset, self.block_bytes());
        let spans = self.spans.entry((stretch.keyspace, first.start)).or_default();
        if !spans.last().is_some_and(|(span, _)| span.is_continued_by(stretch)) {
            spans.push((Span::before(stretch), Vec::new()));
            self.span_count += 1;
        }
        let (span, signposts) = spans.last_mut().expect("a span was found or added");
        span.end = stretch.to;
        if signposts.last().is_none_or(|last| last.offset / block != offset / block) {
            signposts.push(Signpost { from: stretch.from, offset });
            self.signpost_count += 1;
        }
        while self.signpost_count
            > offset / BYTES_PER_SIGNPOST + 2 * self.span_count + SPARE_SIGNPOSTS
        {
            self.double_blocks();
        }
    }

    fn double_blocks(&mut self) {
        self.doublings += 1;
        self.signpost_count = 0;
        let block = self.block_bytes();
        for (_, signposts) in self.spans.values_mut().flatten() {
            signposts.dedup_by_key(|signpost| signpost.offset / block);
            signposts.shrink_to_fit();
            self.signpost_count += signposts.len() as u64;
        }
    }

    /// The spans that may have the first slot of a read.
    fn spans_for(&self, read: &EventRead) -> impl Iterator<Item = &Route> {
        let keys = (read.keyspace, Slot(0))..=(read.keyspace, read.slots.start);
        self.spans.range(keys).rev().flat_map(|(_, spans)| spans)
    }

    fn find(&self, read: &EventRead) -> Option<Trail> {
        let mut spans = self.spans_for(read);
        let (span, signposts, slots) =
            spans.find_map(|(span, signposts)| Some((span, signposts, span.covers(read)?)))?;
        let first = signposts.partition_point(|it| it.from <= read.from).checked_sub(1)?;
        let (ahead, block) = (&signposts[first..], self.block_bytes());
        let ends = ahead[1..].iter().map(|next| next.from).chain([span.end]);
        let legs = ahead.iter().zip(ends).map(|(signpost, to)| {
            let start = signpost.offset;
            Leg { start, end: (start / block + 1) * block, to }
        });
        Some(Trail { span: span.clone(), slots, legs: legs.take(TRAIL_SIGNPOSTS).collect() })
    }
}
