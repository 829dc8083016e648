//! The rows whose values the author's code holds, and may still edit.

use std::cell::Cell;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::num::NonZeroU32;

use crate::codec::{Marks, append};
use crate::js::Js;

/// The pass over a table or an index that reads a row, if one does.
pub type Scan = Option<NonZeroU32>;

pub fn new_scan() -> Scan {
    thread_local! {
        static COUNT: Cell<u32> = const { Cell::new(0) };
    }
    COUNT.set(COUNT.get() + 1);
    NonZeroU32::new(COUNT.get())
}

pub struct Row {
    /// The key and the JSON in storage.
    stored: Vec<u8>,
    key_len: usize,
    pub value: Js,
    marks: Marks,
}

impl Row {
    #[inline(always)]
    pub fn new(key: &[u8], json: &[u8], value: Js, marks: Marks) -> Self {
        let mut stored = Vec::with_capacity(key.len() + json.len());
        append(&mut stored, key);
        append(&mut stored, json);
        Self { stored, key_len: key.len(), value, marks }
    }

    pub fn key(&self) -> &[u8] {
        &self.stored[..self.key_len]
    }

    pub fn json(&self) -> &[u8] {
        &self.stored[self.key_len..]
    }
}

#[derive(Default)]
pub struct Held {
    rows: Vec<Option<Row>>,
    /// The place of each key among the first `indexed` rows.
    places: HashMap<Vec<u8>, usize, BuildHasherDefault<DefaultHasher>>,
    indexed: usize,
    /// The scan that has added all other rows. It meets no key twice, so it need not find them.
    scan: Scan,
}

impl Held {
    fn index(&mut self) {
        for (place, row) in (self.indexed..).zip(&self.rows[self.indexed..]) {
            let row = row.as_ref().expect("only indexed rows are removed");
            self.places.insert(row.key().to_vec(), place);
        }
        self.indexed = self.rows.len();
    }

    #[inline(always)]
    pub fn value(&mut self, key: &[u8], scan: Scan) -> Option<Js> {
        if scan.is_none() || scan != self.scan {
            self.index();
        }
        Some(self.rows[*self.places.get(key)?].as_ref()?.value.clone())
    }

    #[inline(always)]
    pub fn add(&mut self, row: Row, scan: Scan) {
        self.scan = scan.filter(|_| scan == self.scan || self.indexed == self.rows.len());
        self.rows.push(Some(row));
    }

    /// Forgets a row, and holds the new one.
    pub fn replace(&mut self, key: &[u8], row: Option<Row>) {
        self.index();
        if let Some(&place) = self.places.get(key) {
            self.rows[place] = row;
        } else if let Some(row) = row {
            self.add(row, None);
        }
    }

    /// A copy of the first row from `next` on that may have been edited. Moves `next` behind it.
    pub fn next_touched(&self, next: &mut usize) -> Option<Row> {
        let mut rows = self.rows.get(*next..)?.iter().inspect(|_| *next += 1).flatten();
        let row = rows.find(|row| !row.marks.is_untouched())?;
        Some(Row::new(row.key(), row.json(), row.value.clone(), Marks::new()))
    }
}
