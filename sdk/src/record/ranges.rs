//! The keys that a record knows, and the error of a replay that reads others.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound::{Included, Unbounded};

use super::shown;
use crate::ScanRange;

/// A set of keys, as ranges with an inclusive start and an exclusive end. No end is the end of the slot.
///
/// Invariant: no range is empty, and no two ranges overlap or touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(BTreeMap<Vec<u8>, Option<Vec<u8>>>);

/// The key that follows `key` directly.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

impl Ranges {
    /// All keys of a slot.
    #[must_use]
    pub fn whole() -> Self {
        Self(BTreeMap::from([(Vec::new(), None)]))
    }

    /// Whether it has all keys of a slot.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.covers(&[], None)
    }

    /// Adds one key.
    pub fn add_key(&mut self, key: &[u8]) {
        self.add(key, Some(&after(key)));
    }

    /// Adds the keys from `start` up to `end`.
    pub fn add(&mut self, start: &[u8], end: Option<&[u8]>) {
        if self.covers(start, end) {
            return;
        }
        let start = self.reaching(start).map_or(start, |(first, _)| first).to_vec();
        let last = end.and_then(|end| self.reaching(end).map_or(Some(end), |(_, last)| last));
        let end = last.map(<[u8]>::to_vec);
        let within = (Included(start.clone()), end.clone().map_or(Unbounded, Included));
        self.0.extract_if(within, |_, _| true).for_each(drop);
        self.0.insert(start, end);
    }

    /// The ranges, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.0.iter().map(|(start, end)| (start.as_slice(), end.as_deref()))
    }

    /// Whether it has `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.reaching(key).is_some_and(|(_, end)| end != Some(key))
    }

    /// Whether it has all keys from `start` up to `end`.
    #[must_use]
    pub fn covers(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        end.is_some_and(|end| end <= start)
            || self
                .reaching(start)
                .is_some_and(|(_, last)| last.is_none_or(|last| end.is_some_and(|end| end <= last)))
    }

    /// Checks that a replay may get `key`.
    pub fn check_get(&self, key: &[u8]) -> Result<(), Unrecorded> {
        if self.contains(key) { Ok(()) } else { Err(Unrecorded::Key(key.to_vec())) }
    }

    /// Checks that a replay's scan may give the row `next`, or may end if that is `None`.
    pub fn check_scan(&self, scan: &ScanRange<'_>, next: Option<&[u8]>) -> Result<(), Unrecorded> {
        let is_known = match next {
            None => self.covers(scan.start, scan.end),
            Some(key) if scan.reverse => self.covers(key, scan.end),
            Some(key) => self.covers(scan.start, Some(&after(key))),
        };
        if is_known {
            return Ok(());
        }
        Err(Unrecorded::Scan { start: scan.start.to_vec(), end: scan.end.map(<[u8]>::to_vec) })
    }

    /// The range that has `key`, or ends at it.
    fn reaching(&self, key: &[u8]) -> Option<(&[u8], Option<&[u8]>)> {
        let (start, end) = self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        let end = end.as_deref();
        end.is_none_or(|end| key <= end).then_some((start.as_slice(), end))
    }
}

/// A replay read rows that its record does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unrecorded {
    /// It got this key.
    Key(Vec<u8>),
    /// It scanned beyond the recorded part of this range.
    Scan {
        /// The range's first key.
        start: Vec<u8>,
        /// The range's exclusive end; `None` is the end of the slot.
        end: Option<Vec<u8>>,
    },
}

impl fmt::Display for Unrecorded {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => {
                write!(out, "this build reads the key {}, which is not in the record", shown(key))?;
            }
            Self::Scan { start, end } => write!(
                out,
                "this build scans from {} to {}, beyond the rows in the record",
                shown(start),
                end.as_deref().map_or_else(|| "the end of the slot".to_owned(), shown)
            )?,
        }
        out.write_str("; to try it on all rows, use `raft-kv-plugin deploy --shadow 1m --dry-run`")
    }
}

impl std::error::Error for Unrecorded {}
