//! Iterates over a table that may be changed meanwhile. It reads pages, and holds no scan of the host.

use std::ops::{Bound, Range};

use raft_kv_sdk::object::__private as sdk;

use super::{Scan, Table, new_scan};
use crate::codec::append;
use crate::js::{Js, Result, iterator};
use crate::object::TableKey;

/// The rows of a page: the first, one after a write, and the largest. Each has twice those of the one before.
const FIRST_PAGE_ROWS: usize = 4;
const CHANGED_PAGE_ROWS: usize = 1;
const MAX_PAGE_ROWS: usize = 512;
/// A page ends once it has this many bytes.
const PAGE_BYTES: usize = 64 * 1024;

#[derive(Clone, Copy, PartialEq)]
enum Part {
    Keys,
    Values,
    Entries,
}

struct Cursor {
    table: &'static Table,
    scan: Scan,
    part: Part,
    bounds: [Bound<TableKey>; 2],
    is_reversed: bool,
    page: Vec<u8>,
    /// Each row's key in the page, and the end of the value that follows it.
    rows: Vec<(Range<usize>, usize)>,
    taken: usize,
    page_rows: usize,
    has_more: bool,
    /// The table's, when the page was read.
    writes: u64,
}

impl Cursor {
    #[inline(never)]
    fn read_page(&mut self) {
        if let Some((last, _)) = self.rows[..self.taken].last() {
            self.bounds[usize::from(self.is_reversed)] =
                Bound::Excluded(TableKey::stored(&self.page[last.clone()]));
        }
        self.page.clear();
        self.rows.clear();
        (self.taken, self.has_more, self.writes) = (0, false, self.table.writes.get());
        let (range, mut bytes) = ((self.bounds[0].as_ref(), self.bounds[1].as_ref()), 0);
        sdk::scan::<TableKey>(
            &self.table.declared.name,
            range,
            (self.is_reversed, self.page_rows),
            |key, json| {
                let start = self.page.len();
                append(&mut self.page, key);
                if self.part != Part::Keys {
                    append(&mut self.page, json);
                }
                self.rows.push((start..start + key.len(), self.page.len()));
                bytes += key.len() + json.len();
                self.has_more = self.rows.len() == self.page_rows || bytes >= PAGE_BYTES;
                !self.has_more
            },
        );
        self.page_rows = MAX_PAGE_ROWS.min(2 * self.page_rows);
    }

    fn next(&mut self) -> Result<Option<Js>> {
        if self.writes != self.table.writes.get() {
            self.page_rows = CHANGED_PAGE_ROWS;
            self.read_page();
        } else if self.taken == self.rows.len() && self.has_more {
            self.read_page();
        }
        let Some((key, end)) = self.rows.get(self.taken) else { return Ok(None) };
        self.taken += 1;
        let (key, json) = (&self.page[key.clone()], &self.page[key.end..*end]);
        if self.part == Part::Entries {
            return self.table.entry(key, json, self.scan);
        }
        match self.table.read_key(key, self.part == Part::Keys)? {
            Some(_) if self.part == Part::Values => self.table.value(key, json, self.scan),
            key => Ok(key),
        }
    }
}

/// Parses a range bound: `[KEY` is inclusive, `(KEY` is exclusive, and the empty string is unbounded.
fn bound(table: &Table, text: &Js) -> Result<Bound<TableKey>> {
    Ok(match text.text().split_at_checked(1) {
        Some(("[", json)) => Bound::Included(table.parse_key(json)?),
        Some((_, json)) => Bound::Excluded(table.parse_key(json)?),
        None => Bound::Unbounded,
    })
}

/// Like a generator, it asks the function `range` for the bounds and the direction when it is first advanced.
pub fn rows([table, part, range]: &[Js; 3]) -> Result {
    let (table, part, range) = (Table::at(table), part.clone(), range.clone());
    let mut cursor: Option<Cursor> = None;
    Ok(iterator::new(move || {
        let cursor = match &mut cursor {
            Some(cursor) => cursor,
            unopened => unopened.insert(open(table, &part, &range)?),
        };
        cursor.next()
    }))
}

#[inline(never)]
fn open(table: &'static Table, part: &Js, range: &Js) -> Result<Cursor> {
    let range = range.call(&[])?.items(Ok)?;
    let [start, end, is_reversed] = &range[..] else { unreachable!("the library gives these") };
    Ok(Cursor {
        table,
        scan: new_scan(),
        part: part.with_bytes(|part| match part {
            b"keys" => Part::Keys,
            b"values" => Part::Values,
            _ => Part::Entries,
        }),
        bounds: [bound(table, start)?, bound(table, end)?],
        is_reversed: is_reversed.is_truthy(),
        page: Vec::new(),
        rows: Vec::new(),
        taken: 0,
        page_rows: FIRST_PAGE_ROWS,
        has_more: true,
        writes: table.writes.get(),
    })
}
