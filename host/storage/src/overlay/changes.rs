//! Measures each command's effect on the size of the plugin's data.

use std::mem;

use raft_kv_topology::mail::is_mark;

use super::Overlay;
use crate::keys::{self, DATA_PREFIX_LEN};
use crate::{Slot, StorageError};

/// One command's changes of the plugin's rows. Bytes are those of keys and values, as a quota counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowChanges {
    /// Bytes added, less those freed.
    pub growth_bytes: i64,
    /// The part of the growth that is in the keys of timers' rows.
    pub timer_key_bytes: i64,
    /// Rows added, less those removed, without timers' rows.
    pub added_rows: i64,
    /// Rows removed, without timers' rows.
    pub removed_rows: i64,
    /// Existing rows that were replaced or removed.
    pub changed_rows: i64,
    /// Puts and deletes, without those of timers' rows.
    pub written_rows: i64,
    /// Bytes of all puts, and of the keys of all deletes.
    pub written_bytes: i64,
}

pub(super) struct Measuring {
    is_timer: fn(&[u8]) -> bool,
    pub(super) changes: Vec<RowChanges>,
}

impl Overlay {
    /// Measures the commands that are sealed until the next reset, at one read for each written row.
    /// `is_timer` recognises the keys of timers' rows.
    pub fn measure(&mut self, is_timer: fn(&[u8]) -> bool) {
        self.measuring = Some(Measuring { is_timer, changes: Vec::new() });
    }

    /// The changes of each command that was measured since the last call, in order.
    pub fn take_changes(&mut self) -> Vec<RowChanges> {
        self.measuring.as_mut().map(|one| mem::take(&mut one.changes)).unwrap_or_default()
    }

    /// [`growth`](Self::growth) as a quota counts it: an overwritten row is freed in full.
    pub fn quota_growth(&self, slot: Slot) -> Result<i64, StorageError> {
        self.counted_rows(slot).try_fold(0, |growth, (key, write)| {
            let key_len = key.len() - DATA_PREFIX_LEN;
            let bytes =
                |value: Option<&[u8]>| value.map_or(0, |value| key_len + value.len()) as i64;
            Ok(growth + bytes(write.as_deref()) - self.sealed.view.get(key, bytes)?)
        })
    }

    pub(super) fn measure_command(&mut self) {
        let Some(Measuring { is_timer, changes }) = &mut self.measuring else { return };
        let mut sum = RowChanges::default();
        // A mark grows only until its letters are settled, which must not wait for room.
        let is_counted = |key: &[u8]| {
            keys::is_data(key) || (keys::is_mail(key) && !is_mark(&key[DATA_PREFIX_LEN..]))
        };
        for (stored, write) in self.command.iter().filter(|(key, _)| is_counted(key)) {
            let key = &stored[DATA_PREFIX_LEN..];
            let bytes = |value: Option<&[u8]>| value.map(|value| (key.len() + value.len()) as i64);
            let old = match self.sealed.batch().get(stored) {
                Some(earlier) => bytes(earlier.as_deref()),
                // Measuring must not fail a command, so an unreadable row counts as new.
                None => self.sealed.view.get(stored, bytes).unwrap_or_default(),
            };
            let new = bytes(write.as_deref());
            let added = i64::from(new.is_some()) - i64::from(old.is_some());
            match keys::is_data(stored) && is_timer(key) {
                true => sum.timer_key_bytes += added * key.len() as i64,
                false => {
                    sum.written_rows += 1;
                    sum.added_rows += added;
                    sum.removed_rows += i64::from(added < 0);
                }
            }
            sum.changed_rows += i64::from(old.is_some());
            sum.growth_bytes += new.unwrap_or(0) - old.unwrap_or(0);
            sum.written_bytes += new.unwrap_or(key.len() as i64);
        }
        changes.push(sum);
    }
}
