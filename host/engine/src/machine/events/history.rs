//! The recorded stretches of one keyspace, joined where one continues another.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use raft_kv_sandbox::Events;
use raft_kv_storage::Slot;

use super::{EventPage, EventRead, Position, Stretch, span::Span};

/// The memory of a chunk besides its events, with the spare room of its queues.
const CHUNK_OVERHEAD: usize = 96;
/// One read searches about this many bytes.
const SEARCHED_BYTES: usize = 512 << 10;
/// Segments that are kept without events after another took their place.
const MAX_SPENT_SEGMENTS: usize = 256;

/// The packed events of one stretch.
struct Chunk {
    to: Position,
    events: Arc<Vec<u8>>,
}

impl Chunk {
    fn bytes(&self) -> usize {
        CHUNK_OVERHEAD + self.events.capacity()
    }
}

/// Invariant: `chunks` has all events of `span`, in order.
struct Segment {
    span: Span,
    is_replaced: bool,
    chunks: VecDeque<Chunk>,
}

#[derive(Default)]
pub(super) struct History {
    /// Oldest first.
    segments: BTreeMap<u64, Segment>,
    /// The newest segment for each first slot, of the node's own events and of copies.
    newest: BTreeMap<(Slot, bool), u64>,
    /// The segment of each chunk, the oldest chunk first.
    arrivals: VecDeque<u64>,
    bytes: usize,
}

impl History {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the bytes that it added.
    pub(super) fn append(&mut self, stretch: &Stretch<'_>, events: Option<Arc<Vec<u8>>>) -> usize {
        let Some(first) = stretch.slots.first() else { return 0 };
        let key = (first.start, stretch.is_copy);
        let continued =
            self.newest.get(&key).filter(|id| self.segments[id].span.is_continued_by(stretch));
        let id = continued.copied().unwrap_or_else(|| self.begin_segment(key, stretch));
        let segment = self.segments.get_mut(&id).expect("a newest segment is kept");
        segment.span.end = stretch.to;
        let Some(events) = events else { return 0 };
        let chunk = Chunk { to: stretch.to, events };
        let added = chunk.bytes();
        segment.chunks.push_back(chunk);
        self.arrivals.push_back(id);
        self.bytes += added;
        added
    }

    fn begin_segment(&mut self, key: (Slot, bool), stretch: &Stretch<'_>) -> u64 {
        let id = self.segments.last_key_value().map_or(0, |(last, _)| last + 1);
        if let Some(before) = self.newest.insert(key, id).and_then(|id| self.segments.get_mut(&id))
        {
            before.is_replaced = true;
        }
        let is_spent = |segment: &Segment| segment.is_replaced && segment.chunks.is_empty();
        let mut spent = self.segments.values().filter(|segment| is_spent(segment)).count();
        self.segments.retain(|_, segment| {
            let goes = spent > MAX_SPENT_SEGMENTS && is_spent(segment);
            spent -= usize::from(goes);
            !goes
        });
        let segment =
            Segment { span: Span::before(stretch), is_replaced: false, chunks: VecDeque::new() };
        self.segments.insert(id, segment);
        id
    }

    /// Drops the oldest chunks until `wanted` bytes are free, or none is left. Returns the bytes freed.
    pub(super) fn evict(&mut self, wanted: usize) -> usize {
        let mut freed = 0;
        while freed < wanted
            && let Some(id) = self.arrivals.pop_front()
        {
            let segment = self.segments.get_mut(&id).expect("a segment with chunks is kept");
            let chunk = segment.chunks.pop_front().expect("each arrival has a chunk");
            segment.span.floor = chunk.to;
            freed += chunk.bytes();
            trim(&mut segment.chunks);
        }
        trim(&mut self.arrivals);
        self.bytes -= freed;
        freed
    }

    /// An empty page for a read, and the chunks that have its events.
    pub(super) fn find(&self, read: &EventRead) -> Option<(EventPage, Vec<Arc<Vec<u8>>>)> {
        let mut segments = self.segments.values().rev();
        let (segment, slots) =
            segments.find_map(|segment| Some((segment, segment.span.covers(read)?)))?;
        let (to, is_kv) = (segment.span.end, segment.span.is_kv);
        let mut page = EventPage { slots, to, is_kv, events: Events::default() };
        let (mut chunks, mut bytes) = (Vec::new(), 0);
        let first = segment.chunks.partition_point(|chunk| chunk.to <= read.from);
        for chunk in segment.chunks.range(first..) {
            chunks.push(Arc::clone(&chunk.events));
            bytes += chunk.bytes();
            if bytes >= SEARCHED_BYTES {
                page.to = chunk.to;
                break;
            }
        }
        Some((page, chunks))
    }
}

fn trim<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > 4 * queue.len() {
        queue.shrink_to(2 * queue.len());
    }
}
