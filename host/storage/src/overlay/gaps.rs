//! Key intervals that are known to have no row, so that scans can seek past their tombstones.

use std::{collections::BTreeMap, ops::Bound};

use super::ScanBounds;

/// Memory for the gaps of one set: some ten thousand with short keys. Beyond it all are forgotten.
const MAX_BYTES: usize = 1 << 20;
/// A gap's memory overhead besides its two keys.
const GAP_BYTES: usize = 64;

/// Intervals `start <= key < end` of stored keys. None is empty, and no two overlap or touch.
#[derive(Default)]
pub(super) struct Gaps {
    /// The end of each gap, by its start.
    ends: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

impl Gaps {
    pub(super) fn clear(&mut self) {
        if !self.ends.is_empty() {
            *self = Gaps::default();
        }
    }

    /// Moves a scan past the gap in which it stands, if there is one.
    pub(super) fn skip(&self, ahead: &mut ScanBounds) -> bool {
        if ahead.reverse {
            let gap = self.last(Bound::Excluded(ahead.end.as_slice()));
            let Some((start, _)) = gap.filter(|(_, end)| **end >= ahead.end) else { return false };
            ahead.end.clone_from(start);
        } else {
            let gap = self.last(Bound::Included(ahead.start.as_slice()));
            let Some((_, end)) = gap.filter(|(_, end)| **end > ahead.start) else { return false };
            ahead.start.clone_from(end);
        }
        true
    }

    /// The keys that a scan passes before its next gap. The scan must not stand in one.
    pub(super) fn before_next(&self, ahead: &ScanBounds) -> ScanBounds {
        let mut part = ahead.clone();
        if ahead.reverse {
            if let Some((_, end)) = self.last(Bound::Excluded(ahead.end.as_slice())) {
                part.start = part.start.max(end.clone());
            }
        } else {
            let later = (Bound::Excluded(ahead.start.as_slice()), Bound::Unbounded);
            if let Some((start, _)) = self.ends.range::<[u8], _>(later).next() {
                part.end = part.end.min(start.clone());
            }
        }
        part
    }

    /// Notes that a scan found no row on its way from `from` to `ahead`.
    pub(super) fn note(&mut self, from: &ScanBounds, ahead: &ScanBounds) {
        let (mut start, mut end) = match from.reverse {
            true => (ahead.end.clone(), from.end.clone()),
            false => (from.start.clone(), ahead.start.clone()),
        };
        while let Some((other_start, other_end)) =
            self.take(&end, |other| other >= start.as_slice())
        {
            start = start.min(other_start);
            end = end.max(other_end);
        }
        self.add(start, end);
    }

    /// Takes a key out of the gap in which it lies, if there is one.
    pub(super) fn split(&mut self, key: &[u8]) {
        if !self.ends.is_empty()
            && let Some((start, end)) = self.take(key, |end| end > key)
        {
            self.add(start, key.to_vec());
            self.add([key, &[0]].concat(), end);
        }
    }

    /// The last gap that starts within `limit`.
    fn last(&self, limit: Bound<&[u8]>) -> Option<(&Vec<u8>, &Vec<u8>)> {
        self.ends.range::<[u8], _>((Bound::Unbounded, limit)).next_back()
    }

    /// Removes the last gap that starts at or before `key`, if `reaches` holds for its end.
    fn take(&mut self, key: &[u8], reaches: impl Fn(&[u8]) -> bool) -> Option<(Vec<u8>, Vec<u8>)> {
        let (start, end) = self.last(Bound::Included(key))?;
        let start = reaches(end.as_slice()).then(|| start.clone())?;
        let end = self.ends.remove(&start)?;
        self.bytes -= GAP_BYTES + start.len() + end.len();
        Some((start, end))
    }

    fn add(&mut self, start: Vec<u8>, end: Vec<u8>) {
        if start >= end {
            return;
        }
        let bytes = GAP_BYTES + start.len() + end.len();
        if self.bytes + bytes > MAX_BYTES {
            *self = Gaps::default();
        }
        self.bytes += bytes;
        self.ends.insert(start, end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(start: u32) -> ScanBounds {
        ScanBounds { start: start.to_be_bytes().to_vec(), end: vec![0xff], reverse: false }
    }

    #[test]
    fn gaps_that_touch_are_merged_and_the_others_take_bounded_memory() {
        let mut gaps = Gaps::default();
        for n in [0, 2, 1] {
            gaps.note(&from(n), &from(n + 1));
        }
        let mut ahead = from(0);
        assert!(gaps.skip(&mut ahead));
        assert_eq!(ahead.start, from(3).start);
        for n in 2..50_000 {
            gaps.note(&from(2 * n), &from(2 * n + 1));
            assert!((1..=MAX_BYTES / GAP_BYTES).contains(&gaps.ends.len()));
        }
    }
}
