//! One range of a long response. It is measured without its values, and then read page by page.

use bytes::Bytes;
use prost::{Message, length_delimiter_len};
use raft_kv_plugin_etcd::protocol::{
    KeyValue, Position, RangeRequest, Read,
    lists::{Entry, Survey},
};
use tonic::Status;

use super::{
    counts, limit_of, order,
    pages::{Pages, Place, Turn},
    passes,
};
use crate::error;

/// A response keeps this many places (2 MiB) from measuring, and finds further ones again.
/// Sorting more takes a turn of its own.
pub(super) const KEPT_PLACES: usize = 1 << 16;

/// The encoded length of a field with a number below 16, and a message of this length.
pub(super) fn field_bytes(length: usize) -> usize {
    1 + length_delimiter_len(length) + length
}

pub(super) struct List {
    /// The keys in the range, and whether the limit has left pairs out.
    pub count: i64,
    pub more: bool,
    /// The encoded length of the pairs that are not read yet, as fields.
    pub bytes: usize,
    /// Finds the places that follow `places`.
    scan: Scan,
    places: Vec<Place>,
    /// How many of `places` are read.
    done: usize,
}

impl List {
    /// `room` is the number of places that the response may still keep.
    pub async fn measure(
        pages: &Pages,
        range: &RangeRequest,
        at: Position,
        room: &mut usize,
    ) -> Result<Self, Status> {
        let (mut scan, mut bytes) = (Scan::new(range, at), 0);
        let mut kept = (!scan.needs_no_fetch()).then(Vec::new);
        while !scan.has_ended() {
            let places = scan.next_places(pages).await?;
            bytes += places.iter().map(|one| field_bytes(one.shown_bytes as usize)).sum::<usize>();
            match &mut kept {
                Some(all) if all.len() + places.len() <= *room => all.extend(places),
                _ => kept = None,
            }
        }
        let (places, more) = (kept.unwrap_or_default(), scan.passed > limit_of(range));
        if more {
            counts::note(&pages.store, range, at, (scan.count, &scan.last_key[..]));
        }
        *room -= places.len();
        Ok(List { count: scan.count, more, bytes, scan: Scan::new(range, at), places, done: 0 })
    }

    /// The next pairs, encoded. It must be called only while `bytes` are left, and never exceeds them.
    pub async fn next_pairs(&mut self, pages: &Pages) -> Result<Vec<Bytes>, Status> {
        let pairs = match self.scan.needs_no_fetch() {
            true => {
                let entries = self.scan.next_entries(pages).await?;
                entries.iter().map(|entry| Bytes::from(entry.kv.encode_to_vec())).collect()
            }
            false => self.fetch(pages).await?,
        };
        let bytes = pairs.iter().map(|pair: &Bytes| field_bytes(pair.len())).sum();
        self.bytes = self.bytes.checked_sub(bytes).ok_or_else(error::foreign_reply)?;
        Ok(pairs)
    }

    async fn fetch(&mut self, pages: &Pages) -> Result<Vec<Bytes>, Status> {
        while self.done == self.places.len() {
            (self.places, self.done) = (self.scan.next_places(pages).await?, 0);
        }
        let pairs = pages.fetch(self.scan.read.at, &self.places[self.done..]).await?;
        self.done += pairs.len();
        match self.scan.range.keys_only {
            true => pairs.into_iter().map(without_value).collect(),
            false => Ok(pairs),
        }
    }
}

fn without_value(pair: Bytes) -> Result<Bytes, Status> {
    let kv = KeyValue::decode(pair).map_err(|_| error::foreign_reply())?;
    Ok(KeyValue { value: Bytes::new(), ..kv }.encode_to_vec().into())
}

/// One pass over the keys of a range.
struct Scan {
    range: RangeRequest,
    /// The rest of the range.
    read: Read,
    count: i64,
    /// The pairs that have passed the filters.
    passed: usize,
    /// The key of the last pair so far that may be in the response.
    last_key: Bytes,
    large_sort: Option<Turn>,
}

impl Scan {
    fn new(range: &RangeRequest, at: Position) -> Self {
        let (range, read) = (range.clone(), range.read(at));
        Scan { range, read, count: 0, passed: 0, last_key: Bytes::new(), large_sort: None }
    }

    fn has_ended(&self) -> bool {
        self.read.key.is_empty()
    }

    fn needs_no_fetch(&self) -> bool {
        self.range.keys_only && order::is_by_key(&self.range)
    }

    /// The pairs of the next page that may be in the response.
    async fn next_entries(&mut self, pages: &Pages) -> Result<Vec<Entry>, Status> {
        if self.has_ended() {
            return Err(error::foreign_reply());
        }
        let page = pages.ask(&Survey::of(self.read.clone())).await?;
        let mut entries = page.entries;
        // A copy, so that the key does not keep its page.
        self.read.key = Bytes::copy_from_slice(&page.next);
        self.read.take = self.read.take.saturating_sub(entries.len() as u64);
        self.count += page.count;
        if self.read.take == 0
            && !entries.is_empty()
            && !self.has_ended()
            && let Some(count) = counts::of(&pages.store, &self.range, self.read.at).await?
        {
            (self.count, self.read.key) = (count, Bytes::new());
        }
        entries.retain(|entry| passes(&self.range, &entry.kv));
        let wanted = limit_of(&self.range).saturating_sub(self.passed);
        self.passed += entries.len();
        if order::is_by_key(&self.range) {
            entries.truncate(wanted);
        }
        if let Some(last) = entries.last() {
            self.last_key = Bytes::copy_from_slice(&last.kv.key);
        }
        Ok(entries)
    }

    async fn places_of_page(&mut self, pages: &Pages) -> Result<Vec<Place>, Status> {
        let first = self.passed;
        let entries = self.next_entries(pages).await?;
        let place = |(Entry { kv, ordinal, bytes, .. }, number): (&Entry, usize)| Place {
            position: Position { revision: kv.mod_revision, ordinal: *ordinal },
            stored_bytes: *bytes,
            shown_bytes: if self.range.keys_only { kv.encoded_len() as u32 } else { *bytes },
            rank: order::rank(&self.range, kv, number),
        };
        Ok(entries.iter().zip(first..).map(place).collect())
    }

    /// The response's next pairs: those of one page, or all if they have to be sorted.
    async fn next_places(&mut self, pages: &Pages) -> Result<Vec<Place>, Status> {
        let mut places = self.places_of_page(pages).await?;
        if order::is_by_key(&self.range) {
            return Ok(places);
        }
        while !self.has_ended() {
            if places.len() / 2 > limit_of(&self.range) {
                places = order::first(pages, &self.range, self.read.at, places).await?;
            }
            if places.len() > KEPT_PLACES && self.large_sort.is_none() {
                self.large_sort = Some(pages.large_sort().await);
            }
            places.extend(self.places_of_page(pages).await?);
        }
        order::first(pages, &self.range, self.read.at, places).await
    }
}
