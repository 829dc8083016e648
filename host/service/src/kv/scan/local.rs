//! The part of a scan that runs over this node's own replicas.
//!
//! A key's slot is a hash, so a prefix's keys lie in every slot. Each slot is read in
//! chunks, in key order, from one snapshot of its shard; the slots' chunks are merged, and
//! only a chunk that ran empty is read on. A slot's first chunk waits until the merge reaches the slot's
//! first key, so a short scan calls the plugin only for the slots that it has pairs of.
//! It reads no chunk at all if the replicas' indexes of keys serve it (`indexed`).

mod read_ahead;

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    mem, thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_engine::{Query, QueryError, QueryReply, ShardReader};
use raft_kv_plugin_kv::protocol;
use raft_kv_storage::{FirstKey, IndexedKey, Slot};
use raft_lite::Rejection;

use super::{
    PAGE_BYTES, PAGE_PAIRS, Pair, ScanRequest, chunks::ChunkSize, deadlines::Deadlines, indexed,
};
use crate::{
    ServiceError,
    admission::{Answers, Share},
};

pub(super) use read_ahead::ReadAhead;

/// A page that has taken this long reads only small chunks: its pairs may lie among many tombstones.
const SLOW_PAGE: Duration = Duration::from_millis(250);
/// Chunks after which a page begins no further round over the slots that have given no pair.
const FRUITLESS_CHUNKS: usize = 64;
/// Slots whose chunks are read together.
const SLOTS_AT_ONCE: usize = 8;
/// Longest value buffered in a chunk. Longer ones are read when the merge reaches them, so that one
/// chunk per slot takes little memory.
const HELD_VALUE_BYTES: usize = 4 << 10;

/// A scan of some slots in progress. It keeps its shards' snapshots until it is dropped.
pub(super) struct LocalScan {
    request: ScanRequest,
    shards: Vec<ShardReader>,
    /// Only in a scan of one moment.
    deadlines: Option<Deadlines>,
    slots: Vec<SlotScan>,
    /// The first pair of each slot that has one, and the first key of each that waits; least key first.
    heads: BinaryHeap<Reverse<(Bytes, usize)>>,
    /// Each shard's slots, until the chunks begin.
    unread: Vec<Vec<Slot>>,
    /// The most pairs for which an index would pay. None after the first page.
    short_pairs: Option<usize>,
    left: u64,
    /// It continues the chunks of an earlier page, so another page probably follows its limit.
    is_paged: bool,
    chunk_size: ChunkSize,
    page_began: Instant,
    /// Bytes of the buffered pairs, and their share of the response budget.
    waiting_bytes: usize,
    share: Share,
    answers: Answers,
}

/// A buffered pair that has not been merged yet.
struct Row {
    key: Bytes,
    /// `None` if it is too long to buffer.
    value: Option<Bytes>,
    value_bytes: usize,
    version: u64,
    expires_at_ms: u64,
}

impl Row {
    fn held_bytes(&self) -> usize {
        size_of::<Row>() + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// One slot's part of a scan.
struct SlotScan {
    slot: Slot,
    /// Its shard's index in `LocalScan::shards`.
    shard: usize,
    chunk: VecDeque<Row>,
    /// Last key read so far.
    after: Bytes,
    /// There may be more to read behind the chunk.
    more: bool,
    /// No chunk was read yet, and its first stored key is among the heads.
    waits: bool,
}

impl LocalScan {
    /// A scan of these slots of these shards.
    pub(super) fn new(
        request: ScanRequest,
        parts: Vec<(ShardReader, Vec<Slot>)>,
        deadlines: Option<Deadlines>,
        answers: &Answers,
    ) -> Self {
        let short_pairs = indexed::most_pairs(&parts);
        let (shards, unread): (Vec<_>, Vec<Vec<Slot>>) = parts.into_iter().unzip();
        let left = request.limit.unwrap_or(u64::MAX);
        let chunk_size = ChunkSize::new(unread.iter().map(Vec::len).sum(), left);
        let heads = BinaryHeap::new();
        let share = answers.share(0);
        LocalScan {
            request,
            shards,
            deadlines,
            slots: Vec::new(),
            heads,
            unread,
            short_pairs,
            left,
            is_paged: false,
            chunk_size,
            page_began: Instant::now(),
            waiting_bytes: 0,
            share,
            answers: answers.clone(),
        }
    }

    /// The keyspace of its shards.
    pub(super) fn tenant(&self) -> raft_lite::Tenant {
        self.shards.first().map(ShardReader::tenant).unwrap_or_default()
    }

    /// Whether no pairs follow those returned.
    pub(super) fn is_exhausted(&self) -> bool {
        self.unread.is_empty() && self.slots.iter().all(|slot| slot.chunk.is_empty() && !slot.more)
    }

    /// The key up to which all slots without a waiting pair were read. Later pairs have to wait.
    fn horizon(&self) -> Option<Bytes> {
        self.slots.iter().filter(|slot| slot.is_dry()).map(|slot| &slot.after).min().cloned()
    }

    /// A key up to which no further pair comes; empty if none is known.
    pub(super) fn passed(&self) -> Bytes {
        let next = self.heads.peek().map(|Reverse((key, _))| key);
        self.horizon().filter(|horizon| next.is_none_or(|key| key > horizon)).unwrap_or_default()
    }

    /// The next pairs, in key order. Empty at the end, or after a long run of rows without live
    /// values.
    pub(super) fn next_page(&mut self) -> Result<Vec<Pair>, ServiceError> {
        let mut page = self.read_page()?;
        if let Some(deadlines) = &self.deadlines {
            deadlines.complete(&mut page, &self.shards)?;
        }
        if self.left > 0 && !self.is_exhausted() {
            // Later snapshots may not fit this page, so these have to outlive splits, merges and moves.
            self.shards.iter().for_each(ShardReader::pin_for_scan);
        }
        Ok(page)
    }

    fn read_page(&mut self) -> Result<Vec<Pair>, ServiceError> {
        self.page_began = Instant::now();
        let Some(most) = self.short_pairs.take() else { return self.merge_chunks(Vec::new()) };
        let start_bytes = self.request.prefix.len().max(self.request.after.len());
        let (mut page, rest) =
            indexed::read(&self.shards, &self.request, self.deadlines.as_ref(), most)?;
        self.left -= page.len() as u64;
        if let Some(last) = page.last() {
            self.request.after = last.key.clone();
        }
        match rest {
            indexed::Rest::Nothing => self.unread.clear(),
            indexed::Rest::BeyondLimit => {}
            indexed::Rest::Unknown => page = self.merge_chunks(page)?,
        }
        let key_bytes = page.iter().map(|pair| pair.key.len()).fold(start_bytes, usize::max);
        let suits_index = page.len() <= most && key_bytes <= IndexedKey::MOST_BYTES;
        if suits_index && (self.left == 0 || self.is_exhausted()) {
            self.shards.iter().for_each(ShardReader::note_short_scan);
        }
        Ok(page)
    }

    fn begin_chunks(&mut self) -> Result<(), ServiceError> {
        for (shard, owned) in mem::take(&mut self.unread).into_iter().enumerate() {
            self.slots.extend(owned.into_iter().map(|slot| SlotScan {
                slot,
                shard,
                chunk: VecDeque::new(),
                after: self.request.after.clone(),
                more: true,
                waits: false,
            }));
        }
        if self.slots.len() > 1 { self.find_first_keys() } else { Ok(()) }
    }

    /// Fills a page from the slots' chunks.
    fn merge_chunks(&mut self, mut page: Vec<Pair>) -> Result<Vec<Pair>, ServiceError> {
        if !self.unread.is_empty() {
            self.begin_chunks()?;
        }
        let mut bytes: usize = page.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
        let mut chunks = 0;
        while chunks < FRUITLESS_CHUNKS {
            let slots = 0..self.slots.len();
            let dry: Vec<usize> = slots.filter(|place| self.slots[*place].is_dry()).collect();
            if dry.is_empty() {
                break;
            }
            if chunks > 0 {
                // After a round without a pair, yield the core to request threads.
                thread::yield_now();
            }
            chunks += dry.len();
            for places in dry.chunks(SLOTS_AT_ONCE) {
                self.refill(places)?;
            }
        }
        let (mut horizon, mut page_share) = (self.horizon(), self.answers.share(0));
        while let Some(Reverse((key, place))) = self.heads.peek() {
            if horizon.as_ref().is_some_and(|horizon| key > horizon) {
                break;
            }
            let place = *place;
            // Do this after the last pair too, so that an exhausted scan returns no cursor.
            if mem::take(&mut self.slots[place].waits) {
                self.waiting_bytes -= key.len();
                self.heads.pop();
                self.refill(&[place])?;
                if self.slots[place].is_dry() {
                    horizon = self.horizon();
                }
                continue;
            }
            if page.len() >= PAGE_PAIRS || self.left == 0 {
                break;
            }
            let Some(row) = self.slots[place].chunk.front() else {
                return Err(ServiceError::Internal("a scan lost its place".to_owned()));
            };
            bytes += row.key.len() + row.value_bytes;
            if bytes > PAGE_BYTES && !page.is_empty() {
                break;
            }
            if row.value.is_none() {
                page_share.try_set(bytes)?;
            }
            self.heads.pop();
            page.extend(self.take(place)?);
            self.left -= 1;
            if self.slots[place].is_dry() {
                // Its next key may come before all others.
                break;
            }
        }
        self.share.set(self.waiting_bytes);
        Ok(page)
    }

    /// Ends the slots that have no key with the prefix, and has the others wait for their first one.
    fn find_first_keys(&mut self) -> Result<(), ServiceError> {
        let (prefix, from) = (&self.request.prefix, self.request.start());
        let mut place = 0;
        for of_shard in self.slots.chunk_by_mut(|one, other| one.shard == other.shard) {
            let slots: Vec<Slot> = of_shard.iter().map(|slot| slot.slot).collect();
            let keys = self.shards[of_shard[0].shard].first_keys(&slots, &from);
            for (slot, first) in of_shard.iter_mut().zip(keys.map_err(of_query)?) {
                match first {
                    FirstKey::At(key) if key.starts_with(prefix) => {
                        self.waiting_bytes += key.len();
                        self.heads.push(Reverse((key.into(), place)));
                        slot.waits = true;
                    }
                    FirstKey::At(_) | FirstKey::None => slot.more = false,
                    FirstKey::Unknown => {}
                }
                place += 1;
            }
        }
        Ok(())
    }

    /// Pops the first row of a slot's chunk, and pushes the next one onto the heap.
    fn take(&mut self, place: usize) -> Result<Option<Pair>, ServiceError> {
        let slot = &mut self.slots[place];
        let Some(row) = slot.chunk.pop_front() else { return Ok(None) };
        self.waiting_bytes -= row.held_bytes();
        self.chunk_size.note(row.key.len() + row.value_bytes);
        match slot.chunk.front() {
            Some(next) => self.heads.push(Reverse((next.key.clone(), place))),
            None if slot.more && self.left > 1 => self.refill(&[place])?,
            None => {}
        }
        let value = match row.value {
            Some(value) => value,
            None => self.read_value(place, &row.key)?,
        };
        Ok(Some(Pair {
            key: row.key,
            value,
            version: row.version,
            expires_at_ms: row.expires_at_ms,
        }))
    }

    /// Reads a value that was too long to buffer, from the same snapshot.
    fn read_value(&self, place: usize, key: &[u8]) -> Result<Bytes, ServiceError> {
        let slot = &self.slots[place];
        let queries = [get_of(key, slot.slot)];
        let response = responses(&self.shards[slot.shard], &queries)?.pop().unwrap_or_default();
        let found = protocol::decode_get(&response).map_err(ServiceError::foreign_response)?;
        let gone = || ServiceError::Internal("a snapshot lost a value".to_owned());
        Ok(response.slice(found.ok_or_else(gone)?.value))
    }

    /// Reads the next chunk of slots whose chunk ran empty.
    fn refill(&mut self, places: &[usize]) -> Result<(), ServiceError> {
        for shard in 0..self.shards.len() {
            let of_shard: Vec<usize> =
                places.iter().copied().filter(|place| self.slots[*place].shard == shard).collect();
            let mut left = &of_shard[..];
            while !left.is_empty() {
                let queries: Vec<Query> = left.iter().map(|place| self.query(*place)).collect();
                let answered = responses(&self.shards[shard], &queries);
                if matches!(answered, Err(ServiceError::Plugin { .. }))
                    && self.deadlines.as_mut().is_some_and(|deadlines| deadlines.fall_back(shard))
                {
                    continue;
                }
                let responses = answered?;
                let (read, later) = left.split_at(responses.len());
                for (place, response) in read.iter().zip(responses) {
                    self.take_chunk(*place, &response)?;
                }
                left = later;
            }
        }
        self.share.try_set(self.waiting_bytes)
    }

    fn query(&self, place: usize) -> Query {
        let slot = &self.slots[place];
        let max_rows = match self.answers.are_many() || self.page_began.elapsed() > SLOW_PAGE {
            true => self.chunk_size.first_pairs(),
            false => self.chunk_size.grown_pairs(if self.is_paged { u64::MAX } else { self.left }),
        };
        let scan = protocol::Scan {
            prefix: &self.request.prefix,
            after: (!slot.after.is_empty()).then_some(slot.after.as_ref()),
            max_rows,
            max_bytes: self.chunk_size.bytes(),
        };
        let query = match self.deadlines.as_ref().is_some_and(|all| all.are_in_pages(slot.shard)) {
            true => protocol::Query::ScanWithTtls(scan),
            false => protocol::Query::Scan(scan),
        };
        Query { slot: slot.slot, request: query.encode().into(), key: None, caller: None }
    }

    /// Buffers a chunk's rows. They are copied, so that the response can be freed.
    fn take_chunk(&mut self, place: usize, response: &[u8]) -> Result<(), ServiceError> {
        let chunk = protocol::ScanPage::decode(response).map_err(ServiceError::foreign_response)?;
        let (slot, deadlines) = (&mut self.slots[place], self.deadlines.as_ref());
        slot.more = chunk.more();
        for row in chunk.rows() {
            let value = &response[row.value];
            let held = value.len() <= HELD_VALUE_BYTES;
            let row = Row {
                key: Bytes::copy_from_slice(&response[row.key]),
                value: held.then(|| Bytes::copy_from_slice(value)),
                value_bytes: value.len(),
                version: row.version,
                expires_at_ms: deadlines.map_or(0, |all| all.of(slot.shard, row.ttl_ms)),
            };
            self.waiting_bytes += row.held_bytes();
            slot.chunk.push_back(row);
        }
        if !chunk.last_key().is_empty() {
            slot.after = Bytes::copy_from_slice(chunk.last_key());
        }
        if let Some(first) = slot.chunk.front() {
            self.heads.push(Reverse((first.key.clone(), place)));
        }
        Ok(())
    }
}

impl SlotScan {
    fn is_dry(&self) -> bool {
        self.chunk.is_empty() && self.more && !self.waits
    }
}

pub(super) fn get_of(key: &[u8], slot: Slot) -> Query {
    Query { slot, request: protocol::Query::Get { key }.encode().into(), key: None, caller: None }
}

/// The plugin's responses to queries of one shard: to all, or to the first ones if they are large.
pub(super) fn responses(
    shard: &ShardReader,
    queries: &[Query],
) -> Result<Vec<Bytes>, ServiceError> {
    let replies = shard.query(queries, false).map_err(of_query)?;
    let response = |reply| match reply {
        QueryReply::Done(result) => Ok(result?),
        QueryReply::SlotNotOwned | QueryReply::TooLong => {
            let text = "a snapshot does not own its shard's slots";
            Err(ServiceError::Internal(text.to_owned()))
        }
    };
    replies.replies.into_iter().map(response).collect()
}

/// The replica may have gone meanwhile, and with it files that the snapshot needs.
pub(super) fn of_query(error: QueryError) -> ServiceError {
    match error {
        QueryError::NoShard(_) => ServiceError::of_rejection(Rejection::SlotNotOwned, ""),
        QueryError::Frozen => ServiceError::of_rejection(Rejection::Frozen, ""),
        error => ServiceError::Internal(error.to_string()),
    }
}
