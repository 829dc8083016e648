//! The payload of a record of events. An event often repeats the value of a row, so the payload is a list of
//! *pieces*: bytes of its own, and references to bytes of the write before it.
//!
//! ```text
//! piece:   0 | length | bytes     or     1 + offset in the write's payload | length
//! payload: pieces | size of the write's record, or 0 if no piece refers to it (4 bytes, little-endian)
//! ```
//! The numbers of a piece are varints.

#[cfg(test)]
mod tests;

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use super::{
    changes::{Change, push_number, push_string, take_change, take_number, take_string},
    records::HEADER_BYTES,
};
use crate::keys;

/// Shorter data is copied, which costs less than finding its row.
const LEAST_SHARED_BYTES: usize = 192;
/// A row and an event may each begin with a header, so this many bytes of the shorter one are not compared.
const HEAD_BYTES: usize = 16;

/// The hash of a plugin's key, and the place of its value in the write's payload.
type LongRow = (u64, Range<usize>);

/// Appends the events of one write to the journal. [`EventRecords`](crate::EventRecords) returns the same bytes.
pub struct EventWriter<'a> {
    out: &'a mut Vec<u8>,
    /// The place of the write's payload in `out`.
    write: Range<usize>,
    /// Sorted by hash. None until an event has long data.
    rows: Option<Vec<LongRow>>,
    has_references: bool,
}

impl EventWriter<'_> {
    /// Appends a copy of some bytes.
    #[inline]
    pub fn copy(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.out.push(0);
            push_string(bytes, self.out);
        }
    }

    /// The place of the last bytes of `data` in the write, if it sets this key of a plugin to a value that ends so too.
    #[inline]
    pub fn find_end(&mut self, key: &[u8], data: &[u8]) -> Option<Range<usize>> {
        if data.len() < LEAST_SHARED_BYTES {
            return None;
        }
        let write = &self.out[self.write.clone()];
        let rows = self.rows.get_or_insert_with(|| long_rows(write));
        let (_, value) = &rows[rows.binary_search_by_key(&xxh3_64(key), |row| row.0).ok()?];
        let length = data.len().min(value.len()) - HEAD_BYTES;
        let place = value.end - length..value.end;
        data.ends_with(&write[place.clone()]).then_some(place)
    }

    /// Appends the bytes at a place that [`EventWriter::find_end`] has returned.
    #[inline]
    pub fn refer(&mut self, place: Range<usize>) {
        push_number(place.start + 1, self.out);
        push_number(place.len(), self.out);
        self.has_references = true;
    }
}

fn long_rows(write: &[u8]) -> Vec<LongRow> {
    let (mut rest, mut rows) = (write, Vec::<LongRow>::new());
    while let Some(change) = take_change(&mut rest) {
        if let Change::Row(key, Some(value)) = change
            && value.len() >= LEAST_SHARED_BYTES
            && keys::is_data(key)
        {
            let end = write.len() - rest.len();
            rows.push((xxh3_64(&key[keys::DATA_PREFIX_LEN..]), end - value.len()..end));
        }
    }
    rows.sort_unstable_by_key(|row| row.0);
    rows
}

/// Appends a payload, which is empty if `events` appends nothing. `write` is the place of the write's record in `out`.
#[inline]
pub(super) fn encode(
    out: &mut Vec<u8>,
    write: Range<usize>,
    events: impl FnOnce(&mut EventWriter<'_>),
) {
    let (start, payload) = (out.len(), write.start + HEADER_BYTES..write.end);
    let mut writer = EventWriter { out, write: payload, rows: None, has_references: false };
    events(&mut writer);
    if writer.out.len() > start {
        let write_bytes = if writer.has_references { write.len() as u32 } else { 0 };
        writer.out.extend_from_slice(&write_bytes.to_le_bytes());
    }
}

/// The pieces of a payload, and the size of the write's record if they refer to it.
pub(super) fn split(payload: &[u8]) -> (&[u8], Option<u32>) {
    let Some((pieces, last)) = payload.split_last_chunk::<4>() else { return (payload, None) };
    let write_bytes = u32::from_le_bytes(*last);
    (pieces, (write_bytes > 0).then_some(write_bytes))
}

/// Replaces `out` with the bytes of some pieces; none if they are malformed.
pub(super) fn join<'a>(mut pieces: &[u8], write: &[u8], out: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    out.clear();
    while !pieces.is_empty() {
        match take_number(&mut pieces)?.checked_sub(1) {
            None => out.extend_from_slice(take_string(&mut pieces)?),
            Some(at) => out.extend_from_slice(write.get(at..)?.get(..take_number(&mut pieces)?)?),
        }
    }
    Some(out.as_slice())
}
