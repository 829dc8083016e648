//! Scans: a [`Scan`] selects rows, and [`Rows`] iterates over them.
//!
//! Rows are fetched from the host in chunks, into one buffer. The chunk size starts small and
//! doubles, so that a short scan reads little ahead and a long one makes few host calls. A scan
//! that [expects](Scan::expect_rows) a number of rows requests only their estimated size.

use std::cmp::Ordering;

use crate::{Buffer, MAX_KEY_LEN, QueryContext};

/// The size of the first chunk, in bytes.
const FIRST_CHUNK: usize = 4 * 1024;

/// The maximum size of a chunk, unless a single row is larger.
const LAST_CHUNK: usize = 64 * 1024;

/// Bytes assumed for an expected row until the first rows were read.
const ASSUMED_ROW: usize = 512;

/// Bytes of a row before its key: the lengths of key and value.
pub(crate) const ROW_HEADER: usize = 8;

/// A builder for a scan. Each limit narrows it: `scan().prefix(p).after(k)` gives the keys that
/// begin with `p` and come after `k`.
#[must_use = "a scan does nothing until `rows` opens it"]
pub struct Scan<'c, 'h> {
    context: &'c QueryContext<'h>,
    start: Buffer,
    end: Option<Buffer>,
    reverse: bool,
    expected_rows: usize,
}

impl<'c, 'h> Scan<'c, 'h> {
    pub(crate) fn new(context: &'c QueryContext<'h>) -> Self {
        Self { context, start: Buffer::new(), end: None, reverse: false, expected_rows: 0 }
    }

    /// Only keys that begin with `prefix`.
    pub fn prefix(self, prefix: &[u8]) -> Self {
        let scan = self.start(prefix);
        match successor(prefix) {
            Some(end) => scan.end(&end),
            None => scan,
        }
    }

    /// Only keys at or after `key`.
    pub fn start(mut self, key: &[u8]) -> Self {
        if key > self.start.as_slice() {
            self.start.clear();
            self.start.extend_from_slice(key);
        }
        self
    }

    /// Only keys after `key`, for example to resume an earlier scan.
    pub fn after(self, key: &[u8]) -> Self {
        if key.len() < MAX_KEY_LEN {
            let mut next = Buffer::from(key);
            next.push(0);
            return self.start(&next);
        }
        // The key has the maximum length, so it is not a prefix of the next key.
        match successor(key) {
            Some(next) => self.start(&next),
            None => self.end(&[]),
        }
    }

    /// Only keys before `key`.
    pub fn end(mut self, key: &[u8]) -> Self {
        if self.end.as_ref().is_none_or(|end| key < end.as_slice()) {
            self.end = Some(key.into());
        }
        self
    }

    /// From the last row to the first.
    pub fn reverse(mut self) -> Self {
        self.reverse = true;
        self
    }

    /// Announces that about `rows` rows will be taken, so that few are read ahead, which saves time
    /// and fuel. The scan gives the same rows as without it, also beyond that number.
    pub fn expect_rows(mut self, rows: usize) -> Self {
        self.expected_rows = rows;
        self
    }

    /// Opens the scan. It does not see what the same command writes from here on.
    ///
    /// At most [`MAX_OPEN_SCANS`](crate::MAX_OPEN_SCANS) can be open at once; one closes when its
    /// [`Rows`] came to their end or were dropped.
    #[must_use]
    pub fn rows(self) -> Rows<'c, 'h> {
        let empty = self.end.as_ref().is_some_and(|end| self.start.cmp(end) != Ordering::Less);
        let handle = (!empty).then(|| {
            self.context.backend().scan_open(&ScanRange {
                start: &self.start,
                end: self.end.as_deref().map(Vec::as_slice),
                reverse: self.reverse,
            })
        });
        Rows {
            context: self.context,
            handle,
            chunk: Buffer::new(),
            at: 0,
            taken: 0,
            expected: self.expected_rows,
            ask: FIRST_CHUNK,
        }
    }
}

/// The range of a scan, as passed to the host.
#[derive(Clone, Copy, Debug)]
pub struct ScanRange<'a> {
    /// First key, included.
    pub start: &'a [u8],
    /// Last key, excluded; `None` for no upper bound.
    pub end: Option<&'a [u8]>,
    /// From the last row to the first.
    pub reverse: bool,
}

/// One row of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
}

/// The rows of an open scan.
///
/// Not an `Iterator`, because a row lives in the buffer that the next ones will be read into:
///
/// ```
/// # use raft_kv_sdk::QueryContext;
/// fn count(context: &QueryContext<'_>, prefix: &[u8]) -> u64 {
///     let mut count = 0;
///     let mut rows = context.scan().prefix(prefix).rows();
///     while let Some(_row) = rows.next_row() {
///         count += 1;
///     }
///     count
/// }
/// ```
pub struct Rows<'c, 'h> {
    context: &'c QueryContext<'h>,
    /// `None` when there is nothing more to come.
    handle: Option<u32>,
    /// Whole rows, each `u32` key length, `u32` value length, key, value.
    chunk: Buffer,
    /// Where in `chunk` the next row begins.
    at: usize,
    /// Rows of `chunk` that were given out.
    taken: usize,
    /// Rows that are expected from the beginning of `chunk` on; 0 if that is not known.
    expected: usize,
    /// The maximum size of the next chunk.
    ask: usize,
}

impl Rows<'_, '_> {
    /// The next row, or `None` at the end.
    #[cfg_attr(not(feature = "small-allocator"), inline(always))]
    pub fn next_row(&mut self) -> Option<Row<'_>> {
        if self.at == self.chunk.len() && !self.refill() {
            return None;
        }
        self.taken += 1;
        let key_at = self.at + ROW_HEADER;
        let value_at = key_at + self.len_at(self.at);
        self.at = value_at + self.len_at(self.at + 4);
        Some(Row { key: &self.chunk[key_at..value_at], value: &self.chunk[value_at..self.at] })
    }

    #[inline]
    fn len_at(&self, at: usize) -> usize {
        let bytes = self.chunk[at..].first_chunk().expect("the host gives whole rows only");
        u32::from_le_bytes(*bytes) as usize
    }

    /// Reads more rows and says whether there were any.
    #[inline(never)]
    fn refill(&mut self) -> bool {
        let Some(handle) = self.handle else {
            return false;
        };
        self.expected = self.expected.saturating_sub(self.taken);
        let max_bytes = self.next_chunk_bytes();
        (self.at, self.taken) = (0, 0);
        self.chunk.clear();
        self.context.scan_next(handle, max_bytes, &mut self.chunk);
        self.ask = LAST_CHUNK.min(2 * self.ask);
        if self.chunk.is_empty() {
            self.close();
        }
        !self.chunk.is_empty()
    }

    /// The expected rows are taken to be as long as those of the last chunk.
    fn next_chunk_bytes(&self) -> usize {
        if self.expected == 0 {
            return self.ask;
        }
        let row_bytes = match self.taken {
            0 => ASSUMED_ROW,
            taken => self.chunk.len().div_ceil(taken),
        };
        self.ask.min(self.expected.saturating_mul(row_bytes))
    }

    fn close(&mut self) {
        if let Some(handle) = self.handle.take() {
            self.context.backend().scan_close(handle);
        }
    }
}

impl Drop for Rows<'_, '_> {
    fn drop(&mut self) {
        self.close();
    }
}

/// The smallest key above every key that begins with `prefix`, if there is one.
pub(crate) fn successor(prefix: &[u8]) -> Option<Buffer> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut next = Buffer::from(&prefix[..=last]);
    next[last] += 1;
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::successor;
    use crate::testing::TestHost;
    use crate::{Context, Failure, QueryContext, Response, StateMachine};

    /// Expects and takes the numbers of rows that a request's two bytes say. Answers with the first
    /// byte of each key, and then with the number of bytes that were read ahead.
    struct Taker;

    impl StateMachine for Taker {
        fn apply(_: &Context<'_>, _: &[u8]) -> Result<Response, Failure> {
            Ok(Response::empty())
        }

        fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
            let mut rows = context.scan().expect_rows(request[0].into()).rows();
            let mut answer: Vec<u8> =
                (0..request[1]).map_while(|_| rows.next_row().map(|row| row.key[0])).collect();
            answer.extend_from_slice(&(rows.chunk.len() - rows.at).to_le_bytes());
            Ok(answer.into())
        }
    }

    /// The keys that were taken from 100 rows, and the bytes that were read ahead.
    fn take(value_len: fn(usize) -> usize, expected: u8, taken: u8) -> (Vec<u8>, usize) {
        let mut host = TestHost::<Taker>::new();
        for key in 0..100 {
            host.stored().insert(vec![key], vec![0; value_len(key.into())]);
        }
        let answer = host.query(&[expected, taken]).unwrap();
        let (keys, ahead) = answer.split_last_chunk().unwrap();
        (keys.to_vec(), usize::from_le_bytes(*ahead))
    }

    #[test]
    fn a_scan_reads_no_row_beyond_those_it_expects_if_they_are_alike() {
        assert_eq!(take(|_| 280, 31, 31), ((0..31).collect(), 0));
        assert!(take(|_| 280, 0, 31).1 > 0);
    }

    #[test]
    fn expected_rows_do_not_change_what_a_scan_gives() {
        let lengths: [fn(usize) -> usize; 3] =
            [|_| 0, |key| key * key, |key| 10_000_usize >> (key % 14)];
        for expected in [0, 1, 2, 31, 100, 255] {
            for value_len in lengths {
                assert_eq!(take(value_len, expected, 255), ((0..100).collect(), 0));
            }
        }
    }

    #[test]
    fn the_successor_of_a_prefix_drops_trailing_0xff() {
        assert_eq!(successor(b"ab"), Some(b"ac".as_slice().into()));
        assert_eq!(successor(b"a\xff\xff"), Some(b"b".as_slice().into()));
        assert_eq!(successor(b"\xff"), None);
        assert_eq!(successor(b""), None);
    }
}
