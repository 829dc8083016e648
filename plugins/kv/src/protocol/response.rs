//! Responses. Decoding gives ranges into the response, not slices of it, so that a caller who holds
//! it in a shared buffer can hand out parts without a copy.

use std::ops::Range;

use super::reader::Reader;
use super::{Malformed, version};

/// Bytes of a row before its key: two lengths and the version.
const ROW_HEADER: usize = 4 + 4 + 8;

/// Flag of a version: a time of 8 bytes follows it.
pub(crate) const HAS_TIME: u64 = 1 << 63;

/// The result of a get: a version, and the value's range in the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The value's version.
    pub version: u64,
    /// The remaining TTL in milliseconds of replicated time; `None` if the value does not expire.
    pub ttl_ms: Option<u64>,
    /// The value's bytes in the response.
    pub value: Range<usize>,
}

/// One row of a scan's page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRow {
    /// The key's bytes in the response.
    pub key: Range<usize>,
    /// The value's bytes in the response.
    pub value: Range<usize>,
    /// The value's version.
    pub version: u64,
    /// As [`Found::ttl_ms`], but `None` unless the query is [`Query::ScanWithTtls`](super::Query::ScanWithTtls).
    pub ttl_ms: Option<u64>,
}

/// The version that a put gave its value.
pub fn decode_put(response: &[u8]) -> Result<u64, Malformed> {
    let mut reader = Reader::new(response);
    let version = reader.u64("version")?;
    end(reader, "version")?;
    Ok(version)
}

/// Whether the deleted key existed.
pub fn decode_delete(response: &[u8]) -> Result<bool, Malformed> {
    let mut reader = Reader::new(response);
    let existed = bool(&mut reader, "flag of existence")?;
    end(reader, "flag of existence")?;
    Ok(existed)
}

/// The result of an increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incremented {
    /// The new value.
    pub value: i64,
    /// Its version.
    pub version: u64,
}

/// Decodes the response to an increment.
pub fn decode_increment(response: &[u8]) -> Result<Incremented, Malformed> {
    let mut reader = Reader::new(response);
    let version = reader.u64("version")?;
    let value = reader.i64("number")?;
    end(reader, "number")?;
    Ok(Incremented { value, version })
}

/// Decodes the response to a get; `None` if the key has no value.
pub fn decode_get(response: &[u8]) -> Result<Option<Found>, Malformed> {
    if response.is_empty() {
        return Ok(None);
    }
    let mut reader = Reader::new(response);
    let word = reader.u64("version")?;
    let ttl_ms = ttl_behind(word, &mut reader)?;
    let start = response.len() - reader.rest().len();
    Ok(Some(Found { version: word & !HAS_TIME, ttl_ms, value: start..response.len() }))
}

/// Whether a value may expire by the requested time.
pub fn decode_expiring(response: &[u8]) -> Result<bool, Malformed> {
    let mut reader = Reader::new(response);
    let expiring = bool(&mut reader, "flag")?;
    end(reader, "flag")?;
    Ok(expiring)
}

/// The response to a scan, checked as a whole when it is decoded.
#[derive(Clone, Copy, Debug)]
pub struct ScanPage<'a> {
    response: &'a [u8],
    more: bool,
    /// The byte range of the last key scanned.
    last_key: (usize, usize),
}

impl<'a> ScanPage<'a> {
    /// Checks all of the response and gives access to its rows.
    pub fn decode(response: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(response);
        let more = bool(&mut reader, "flag of more")?;
        let mut at = 1;
        let mut last_key = (at, at);
        while at < response.len() {
            let row = row(response, at)?;
            (at, last_key) = (row.value.end, (row.key.start, row.key.end));
        }
        Ok(Self { response, more, last_key })
    }

    /// The last key scanned, whether or not it has a value. The next page begins after it. Empty if
    /// there was none.
    #[must_use]
    pub fn last_key(&self) -> &'a [u8] {
        &self.response[self.last_key.0..self.last_key.1]
    }

    /// Whether there are more rows than fitted the limits.
    #[must_use]
    pub const fn more(&self) -> bool {
        self.more
    }

    /// The rows, in key order.
    pub fn rows(&self) -> impl Iterator<Item = PageRow> + use<'a> {
        let response = self.response;
        let mut at = 1;
        let rows = std::iter::from_fn(move || {
            if at == response.len() {
                return None;
            }
            let row = row(response, at).expect("decode checked every row");
            at = row.value.end;
            Some(row)
        });
        rows.filter(|row| row.version != version::NONE)
    }
}

/// Writes the response to a scan within its limits.
pub struct PageWriter<'a> {
    page: &'a mut Vec<u8>,
    rows_left: u32,
    max_bytes: usize,
}

impl<'a> PageWriter<'a> {
    /// Begins a page in the empty `page`.
    pub fn new(page: &'a mut Vec<u8>, max_rows: u32, max_bytes: u32) -> Self {
        page.push(u8::from(false));
        Self { page, rows_left: max_rows, max_bytes: max_bytes as usize }
    }

    /// Appends a row if the limits allow it; else marks the page as having more to come and says
    /// `false`.
    #[inline(always)]
    pub fn push(&mut self, key: &[u8], version: u64, ttl_ms: Option<u64>, value: &[u8]) -> bool {
        let len = ROW_HEADER + ttl_ms.map_or(0, |_| size_of::<u64>()) + key.len() + value.len();
        let first = self.page.len() == 1;
        if self.rows_left == 0 || (!first && self.page.len() + len > self.max_bytes) {
            self.page[0] = u8::from(true);
            return false;
        }
        self.rows_left -= 1;
        self.page.reserve(len);
        self.append(key, version, ttl_ms, value);
        true
    }

    /// Ends the page early. The scan resumes after `key`, which has no value.
    #[inline]
    pub fn pause(&mut self, key: &[u8]) {
        self.page[0] = u8::from(true);
        self.append(key, version::NONE, None, &[]);
    }

    #[inline(always)]
    fn append(&mut self, key: &[u8], version: u64, ttl_ms: Option<u64>, value: &[u8]) {
        let word = if ttl_ms.is_some() { version | HAS_TIME } else { version };
        let mut header = [0; ROW_HEADER];
        header[..4].copy_from_slice(&(key.len() as u32).to_le_bytes());
        header[4..8].copy_from_slice(&(value.len() as u32).to_le_bytes());
        header[8..].copy_from_slice(&word.to_le_bytes());
        self.page.extend_from_slice(&header);
        if let Some(ttl_ms) = ttl_ms {
            self.page.extend_from_slice(&ttl_ms.to_le_bytes());
        }
        self.page.extend_from_slice(key);
        self.page.extend_from_slice(value);
    }
}

/// The row that begins at `at`, which is no more than the length of the page.
fn row(page: &[u8], at: usize) -> Result<PageRow, Malformed> {
    let mut reader = Reader::new(&page[at..]);
    let key_len = reader.u32("length of a key")?;
    let value_len = reader.u32("length of a value")?;
    let word = reader.u64("version of a row")?;
    let ttl_ms = ttl_behind(word, &mut reader)?;
    let key_at = page.len() - reader.rest().len();
    reader.bytes(key_len, "key of a row")?;
    reader.bytes(value_len, "value of a row")?;
    let value_at = key_at + key_len as usize;
    let value = value_at..value_at + value_len as usize;
    Ok(PageRow { key: key_at..value_at, value, version: word & !HAS_TIME, ttl_ms })
}

/// Reads the TTL that follows a version with the flag [`HAS_TIME`].
fn ttl_behind(word: u64, reader: &mut Reader<'_>) -> Result<Option<u64>, Malformed> {
    (word & HAS_TIME != 0).then(|| reader.u64("time to live")).transpose()
}

pub(super) fn bool(reader: &mut Reader<'_>, part: &'static str) -> Result<bool, Malformed> {
    match reader.u8(part)? {
        0 => Ok(false),
        1 => Ok(true),
        byte => Err(Malformed::NotABool(byte)),
    }
}

pub(super) fn end(reader: Reader<'_>, after: &'static str) -> Result<(), Malformed> {
    if reader.rest().is_empty() { Ok(()) } else { Err(Malformed::Trailing(after)) }
}
