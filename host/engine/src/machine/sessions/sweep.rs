//! Removes the rows of expired sessions.
//!
//! Each slot has a cursor that goes round its rows, several rows for each row that is created. So the
//! number of expired rows stays in proportion to the live ones, whatever ids clients choose. The cursor
//! is stored as the row of session 0, which no client can have, and moves with the slot.
//!
//! Invariant: a sweep visits the same rows whether they are stored, cached or only in the batch.

use std::{cmp::Reverse, collections::btree_map::Entry, mem, ops::ControlFlow};

use raft_kv_storage::{Slot, Storage, StorageError};

use super::{
    BatchRow, BatchRows, Sessions,
    row::{Row, decode},
};

/// The session whose row is the slot's cursor.
const CURSOR: u64 = 0;
/// Rows that are visited for each row that is created.
pub(crate) const ROWS_PER_CREATED: u64 = 4;
/// A sweep waits until this number of rows is due, because it costs an iterator.
pub(crate) const MIN_ROWS_DUE: u64 = 256;
/// Rows plus outcomes that one entry visits for the rows it created; the rest stays due.
pub(crate) const MAX_ENTRY_WEIGHT: usize = 1 << 18;
/// Rows plus outcomes that a periodic sweep visits.
pub(crate) const PERIODIC_WEIGHT: usize = 1 << 12;

/// How far a sweep may still go.
#[derive(Clone, Copy)]
struct Budget {
    rows: u64,
    weight: usize,
}

impl Budget {
    fn spend(&mut self, weight: usize) {
        self.rows = self.rows.saturating_sub(1);
        self.weight = self.weight.saturating_sub(weight);
    }

    fn is_spent(self) -> bool {
        self.rows == 0 || self.weight == 0
    }
}

impl Sessions {
    /// Sweeps in proportion to the rows that the batch's current entry has created.
    pub(in crate::machine) fn sweep_for_created(
        &self,
        batch: &mut BatchRows,
        storage: &Storage,
        now_ms: u64,
    ) -> Result<(), StorageError> {
        let mut due = Vec::new();
        for (slot, created) in mem::take(&mut batch.created) {
            let cursor = self.cursor(batch, storage, slot)?;
            cursor.row.rows_due += created * ROWS_PER_CREATED;
            cursor.changed = true;
            if cursor.row.rows_due >= MIN_ROWS_DUE {
                due.push((Reverse(cursor.row.rows_due), slot));
            }
        }
        // The largest backlog comes first, so that long rows in one slot cannot starve another.
        due.sort_unstable();
        let mut weight = MAX_ENTRY_WEIGHT;
        for (Reverse(rows), slot) in due {
            weight = self.advance(batch, storage, (slot, now_ms), Budget { rows, weight })?.weight;
            if weight == 0 {
                break;
            }
        }
        Ok(())
    }

    /// The periodic sweep, which also empties slots where no rows are created any more.
    pub(in crate::machine) fn sweep(
        &self,
        batch: &mut BatchRows,
        storage: &Storage,
        slot: Slot,
        now_ms: u64,
    ) -> Result<(), StorageError> {
        let budget = Budget { rows: u64::MAX, weight: PERIODIC_WEIGHT };
        self.advance(batch, storage, (slot, now_ms), budget)?;
        Ok(())
    }

    /// Moves a slot's cursor on, at most to the end of its round. Returns the rest of the budget.
    fn advance(
        &self,
        batch: &mut BatchRows,
        storage: &Storage,
        (slot, now_ms): (Slot, u64),
        budget: Budget,
    ) -> Result<Budget, StorageError> {
        let start = self.cursor(batch, storage, slot)?.row.swept_until + 1;
        load_ahead(batch, storage, (slot, start), budget)?;
        let mut left = budget;
        let mut stopped_at = None;
        for ((_, session), row) in batch.rows.range_mut((slot, start)..=(slot, u64::MAX)) {
            if row.row == Row::default() {
                continue;
            }
            left.spend(row.row.weight());
            if row.row.expires_ms < now_ms {
                let old = mem::take(&mut row.row);
                row.gone.extend(old.stored_apart());
                row.changed = true;
            }
            if left.is_spent() && *session < u64::MAX {
                stopped_at = Some(*session);
                break;
            }
        }
        let cursor = self.cursor(batch, storage, slot)?;
        let visited = budget.rows - left.rows;
        let after = match stopped_at {
            Some(session) => (session, cursor.row.rows_due.saturating_sub(visited)),
            None => (0, 0),
        };
        cursor.changed |= after != (cursor.row.swept_until, cursor.row.rows_due);
        (cursor.row.swept_until, cursor.row.rows_due) = after;
        Ok(left)
    }

    fn cursor<'a>(
        &self,
        batch: &'a mut BatchRows,
        storage: &Storage,
        slot: Slot,
    ) -> Result<&'a mut BatchRow, StorageError> {
        Ok(match batch.rows.entry((slot, CURSOR)) {
            Entry::Occupied(row) => row.into_mut(),
            Entry::Vacant(place) => {
                let row = self.stored(storage, (slot, CURSOR))?;
                place.insert(BatchRow { row, ..BatchRow::default() })
            }
        })
    }
}

/// Brings all stored rows into the batch that a sweep from `start` can reach.
fn load_ahead(
    batch: &mut BatchRows,
    storage: &Storage,
    (slot, start): (Slot, u64),
    mut budget: Budget,
) -> Result<(), StorageError> {
    let mut stored = Vec::new();
    storage.sessions((slot, start), &mut |session, row| {
        // The batch's own rows are newer than the stored ones.
        if !batch.rows.contains_key(&(slot, session)) {
            let row = decode(row);
            budget.spend(row.as_ref().map_or(0, Row::weight));
            stored.push((session, row));
        }
        match budget.is_spent() {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    })?;
    for (session, row) in stored {
        let row = row?;
        batch.bytes += row.bytes();
        batch.rows.insert((slot, session), BatchRow { row, ..BatchRow::default() });
    }
    Ok(())
}
