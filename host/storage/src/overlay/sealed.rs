//! The state below the running command: the batch layer over the database.
//!
//! Scans pay no fuel for tombstones, so a long run of them is walked once and then remembered as a gap.
//! Gaps change no result. They never depend on the command layer, so they outlive failed commands.

use std::mem;

use super::{Layer, ScanBounds, Shared, Write, gaps::Gaps, layer_range};
use crate::{
    db::StorageError,
    iterator::Row,
    view::{OwnedIterator, ReadView},
};

/// A run of this many tombstones takes as long as a few seeks, and is remembered.
const LONG_RUN: u64 = 128;
/// A batch layer of this many rows fits one node of its tree.
const FEW_ROWS: usize = 8;

/// The rows that the database and the sealed commands leave. The stored rows must not change
/// until [`drain`](Self::drain).
pub(super) struct Sealed {
    pub(super) view: ReadView,
    batch: Layer,
    /// The database has no row in these.
    stored_gaps: Gaps,
    /// The batch layer has no put in these, and deletes every stored row.
    batch_gaps: Gaps,
}

impl Sealed {
    pub(super) fn new(view: ReadView) -> Self {
        let (stored_gaps, batch_gaps) = (Gaps::default(), Gaps::default());
        Sealed { view, batch: Layer::new(), stored_gaps, batch_gaps }
    }

    #[inline]
    pub(super) fn batch(&self) -> &Layer {
        &self.batch
    }

    /// Adds a write to the batch layer. No scan may be open.
    pub(super) fn insert(&mut self, key: Shared, write: Write) {
        if write.is_some() {
            self.batch_gaps.split(&key);
        }
        self.batch.insert(key, write);
    }

    /// Gives a key of the batch layer its earlier write, or none, and returns the present one. No scan may be open.
    pub(super) fn revert(&mut self, key: &Shared, earlier: Option<Write>) -> Write {
        // A row whose delete is taken back must not stay hidden in a gap.
        self.batch_gaps.split(key);
        match earlier {
            Some(write) => self.batch.insert(Shared::clone(key), write).flatten(),
            None => self.batch.remove(key).flatten(),
        }
    }

    /// Empties the batch layer into `each`, in key order.
    pub(super) fn drain(&mut self, mut each: impl FnMut(Shared, Write)) {
        self.stored_gaps.clear();
        self.batch_gaps.clear();
        if self.batch.len() > FEW_ROWS {
            mem::take(&mut self.batch).into_iter().for_each(|(key, write)| each(key, write));
        } else {
            // This keeps the node for the next batch, but would rebalance a larger tree at every step.
            while let Some((key, write)) = self.batch.pop_first() {
                each(key, write);
            }
        }
    }
}

/// A scan of [`Sealed`].
pub(super) struct SealedScan {
    /// The keys that it has not passed yet.
    pub(super) ahead: ScanBounds,
    stored: StoredScan,
    /// The current row, if it comes from the batch layer.
    written: Option<(Shared, Shared)>,
}

impl SealedScan {
    pub(super) fn new(bounds: ScanBounds) -> Self {
        SealedScan { ahead: bounds, stored: StoredScan::Unopened, written: None }
    }

    /// Moves past deleted rows. Required before [`row`](Self::row) and [`advance`](Self::advance).
    pub(super) fn settle(&mut self, sealed: &mut Sealed) -> Result<(), StorageError> {
        let (mut from, mut deletes) = (None, 0);
        self.written = None;
        loop {
            self.stored.settle(&sealed.view, &mut sealed.stored_gaps, &self.ahead)?;
            let Some((key, write)) = self.batch_row(&sealed.batch)? else { break };
            if let Some(value) = write {
                self.written = Some((Shared::clone(key), Shared::clone(value)));
                break;
            }
            if from.is_none() {
                from = Some(self.ahead.clone());
            }
            self.pass(key);
            deletes += 1;
            if sealed.batch_gaps.skip(&mut self.ahead) {
                self.stored = StoredScan::Unopened;
                deletes += LONG_RUN;
            }
        }
        if let Some(from) = from
            && deletes >= LONG_RUN
        {
            sealed.batch_gaps.note(&from, &self.ahead);
        }
        Ok(())
    }

    /// The current row, if any.
    pub(super) fn row(&self) -> Result<Option<Row<'_>>, StorageError> {
        match &self.written {
            Some((key, value)) => Ok(Some((&**key, &**value))),
            None => self.stored.row(),
        }
    }

    pub(super) fn advance(&mut self) {
        if let Some((key, _)) = self.written.take() {
            self.pass(&key);
        } else if let Some(key) = self.stored.key() {
            self.ahead.move_past(key);
            self.stored.advance();
        }
    }

    /// Passes a key of the batch layer, and the stored row that it hides.
    fn pass(&mut self, key: &[u8]) {
        self.ahead.move_past(key);
        if self.stored.key() == Some(key) {
            self.stored.advance();
        }
    }

    /// The batch layer's next row, unless a stored row comes before it.
    fn batch_row<'a>(
        &self,
        batch: &'a Layer,
    ) -> Result<Option<(&'a Shared, &'a Write)>, StorageError> {
        if batch.is_empty() {
            return Ok(None);
        }
        let mut rows = layer_range(batch, &self.ahead.start, &self.ahead.end);
        let found = if self.ahead.reverse { rows.next_back() } else { rows.next() };
        let Some((key, write)) = found else { return Ok(None) };
        let is_later = self.stored.row()?.is_some_and(|row| self.ahead.precedes(row.0, key));
        Ok((!is_later).then_some((key, write)))
    }
}

/// A scan of the database.
enum StoredScan {
    Unopened,
    /// The iterator covers the rest of the scan, and gives up at a long run of tombstones.
    Open(OwnedIterator),
    /// The iterator is at the first row after such a run, and is valid for that row only.
    BehindGap(OwnedIterator),
    Exhausted,
}

impl StoredScan {
    /// Moves to the first stored row of `ahead`.
    fn settle(
        &mut self,
        view: &ReadView,
        gaps: &mut Gaps,
        ahead: &ScanBounds,
    ) -> Result<(), StorageError> {
        if matches!(self, StoredScan::Unopened) {
            let mut rest = ahead.clone();
            gaps.skip(&mut rest);
            *self = match rest.is_empty() {
                true => StoredScan::Exhausted,
                false => StoredScan::Open(view.iterate_skipping(&rest, Some(LONG_RUN))),
            };
        }
        if matches!(&*self, StoredScan::Open(rows) if rows.has_given_up()) {
            *self = StoredScan::cross(view, gaps, ahead)?;
        }
        Ok(())
    }

    /// Walks to the first row of `from`, and notes the gap before it. RocksDB passes a run of
    /// tombstones in one step, so each stretch between known gaps needs an iterator of its own.
    fn cross(view: &ReadView, gaps: &mut Gaps, from: &ScanBounds) -> Result<Self, StorageError> {
        let mut ahead = from.clone();
        let scan = loop {
            gaps.skip(&mut ahead);
            if ahead.is_empty() {
                break StoredScan::Exhausted;
            }
            let part = gaps.before_next(&ahead);
            let rows = view.iterate(&part);
            let found = rows.row()?;
            if let Some((key, _)) = found {
                ahead.move_to(key);
                break StoredScan::BehindGap(rows);
            }
            match ahead.reverse {
                true => ahead.end = part.start,
                false => ahead.start = part.end,
            }
        };
        gaps.note(from, &ahead);
        Ok(scan)
    }

    fn iterator(&self) -> Option<&OwnedIterator> {
        match self {
            StoredScan::Open(rows) | StoredScan::BehindGap(rows) => Some(rows),
            StoredScan::Unopened | StoredScan::Exhausted => None,
        }
    }

    fn row(&self) -> Result<Option<Row<'_>>, StorageError> {
        self.iterator().map_or(Ok(None), OwnedIterator::row)
    }

    fn key(&self) -> Option<&[u8]> {
        self.iterator()?.key()
    }

    fn advance(&mut self) {
        match self {
            StoredScan::Open(rows) => rows.advance(),
            _ => *self = StoredScan::Unopened,
        }
    }
}
