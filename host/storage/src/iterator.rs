//! Iterating over one state: the rows of the write buffer over those of the database.

use std::{cmp::Ordering, ops::Range, sync::Arc};

use rocksdb::{DBRawIterator, ReadOptions};

use super::{
    db::StorageError,
    overlay::ScanBounds,
    tombstones::count_buffered,
    write_buffer::{BufferedRows, Write},
};

/// A stored key and its value.
pub(super) type Row<'a> = (&'a [u8], &'a [u8]);

/// Options for an iterator over the stored keys with `start <= key < end`.
pub(super) fn bounded([start, end]: [impl AsRef<[u8]>; 2]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(start.as_ref());
    options.set_iterate_upper_bound(end.as_ref());
    options
}

/// The rows within some bounds, in either direction.
pub(super) struct RowIterator<'a> {
    stored: DBRawIterator<'a>,
    /// The buffered rows, and the ranks of those that it has not passed yet.
    buffered: Option<(Arc<BufferedRows>, Range<usize>)>,
    /// Whether the current row comes from the buffer instead of the database.
    is_at_buffered: bool,
    reverse: bool,
}

impl<'a> RowIterator<'a> {
    /// Moves to the first row. `stored` must have the same bounds.
    pub(super) fn new(
        mut stored: DBRawIterator<'a>,
        buffered: Option<&Arc<BufferedRows>>,
        bounds: &ScanBounds,
    ) -> Self {
        match bounds.reverse {
            true => stored.seek_to_last(),
            false => stored.seek_to_first(),
        }
        let buffered = buffered.map(|rows| (rows.clone(), rows.ranks(&bounds.start, &bounds.end)));
        let mut rows =
            RowIterator { stored, buffered, is_at_buffered: false, reverse: bounds.reverse };
        rows.settle();
        rows
    }

    /// Moves on to the first row from `key` on. It must run forward, and not have passed that row.
    pub(super) fn seek(&mut self, key: &[u8]) {
        self.stored.seek(key);
        if let Some((rows, ranks)) = &mut self.buffered {
            ranks.start = rows.rank(key).min(ranks.end);
        }
        self.settle();
    }

    /// The current row, if any.
    pub(super) fn row(&self) -> Result<Option<Row<'_>>, StorageError> {
        if self.is_at_buffered {
            return Ok(self.next_buffered().and_then(|(key, value)| Some((key, value?))));
        }
        match self.stored.item() {
            Some(row) => Ok(Some(row)),
            None => Ok(self.stored.status().map(|()| None)?),
        }
    }

    /// The key of that row; none also after an error.
    pub(super) fn key(&self) -> Option<&[u8]> {
        match self.is_at_buffered {
            true => self.next_buffered().map(|(key, _)| key),
            false => self.stored.key(),
        }
    }

    /// Whether the last step had to pass too many tombstones.
    pub(super) fn has_given_up(&self) -> bool {
        !self.stored.valid()
            && self.stored.status().is_err_and(|error| StorageError::from(error).is_incomplete())
    }

    pub(super) fn advance(&mut self) {
        match self.is_at_buffered {
            true => self.pass_buffered(),
            false => self.pass_stored(),
        }
        self.settle();
    }

    /// Passes the rows that the buffer deletes, and decides which of the two next rows comes first.
    fn settle(&mut self) {
        self.is_at_buffered = loop {
            let Some((key, write)) = self.next_buffered() else { break false };
            let is_stored_first = match self.stored.key() {
                Some(stored) => stored.cmp(key) == self.earlier(),
                // Rows after an error are unknown, and `row` reports the error.
                None => self.stored.status().is_err(),
            };
            if is_stored_first || write.is_some() {
                break !is_stored_first;
            }
            count_buffered();
            self.pass_buffered();
        };
    }

    /// How a key compares with one that the scan reaches later.
    fn earlier(&self) -> Ordering {
        if self.reverse { Ordering::Greater } else { Ordering::Less }
    }

    fn next_buffered(&self) -> Option<(&[u8], Write<'_>)> {
        let (rows, ranks) = self.buffered.as_ref()?;
        let rank = if self.reverse { ranks.clone().next_back() } else { ranks.clone().next() };
        Some(rows.row(rank?))
    }

    /// Passes the next buffered row, and the stored row that it hides.
    fn pass_buffered(&mut self) {
        if self.next_buffered().is_some_and(|(key, _)| self.stored.key() == Some(key)) {
            self.pass_stored();
        }
        if let Some((_, ranks)) = &mut self.buffered {
            _ = if self.reverse { ranks.next_back() } else { ranks.next() };
        }
    }

    fn pass_stored(&mut self) {
        match self.reverse {
            true => self.stored.prev(),
            false => self.stored.next(),
        }
    }
}
