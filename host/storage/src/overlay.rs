//! The writes of a batch that is being applied, over what is stored.
//!
//! Two ordered layers: the batch layer holds what sealed commands wrote, the
//! command layer what the running command wrote so far. A command reads its own
//! layer first, then the batch layer, then the database. When it is sealed its
//! layer is merged into the batch layer; when it is discarded it leaves no trace.

mod changes;
mod clock;
mod fork;
mod gaps;
mod sealed;
mod transaction;

use std::{
    collections::BTreeMap,
    iter::Peekable,
    mem,
    ops::{Bound, ControlFlow},
    sync::Arc,
    time::{Duration, Instant},
    vec,
};

use bytes::Bytes;
use raft_kv_topology::{Slot, SlotRange, mail};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::{
    changes::Measuring,
    clock::ScanClock,
    sealed::{Sealed, SealedScan},
    transaction::Savepoint,
};
pub use self::{changes::RowChanges, fork::Fork};
use super::{
    db::StorageError,
    keys::{self, DATA_PREFIX_LEN, SessionKey},
    tombstones::counted,
    view::ReadView,
    wake_time,
    write_set::WriteSet,
};

/// Takes the next row, or breaks to leave it. Keys are stored keys in
/// [`ReadView::scan`], the plugin's in [`Overlay::scan_next`].
pub type RowSink<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A key or a value. Shared, so that a command's many scans of its many writes hold them once.
type Shared = Arc<[u8]>;
/// A new value, or `None` for a delete.
type Write = Option<Shared>;
type Layer = BTreeMap<Shared, Write>;

/// The capacity of `write_hashes` that is retained between batches.
const KEPT_HASHES: usize = 1024;

/// The most that an overwritten row counts as freed: no sweep looks for old versions.
const OVERWRITTEN_BYTES: usize = 4 << 10;

/// The slots that a batch has changed, in order.
#[derive(Debug, Default)]
pub struct Touched {
    /// Those in which it put or deleted a row of the plugin.
    pub slots: Vec<Slot>,
    /// Those whose wake time it set or cleared, with the new one.
    pub wake_times: Vec<(Slot, Option<u64>)>,
}

/// Stored keys `start <= key < end`, and the direction.
#[derive(Clone, Debug)]
pub struct ScanBounds {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
    pub(super) reverse: bool,
}

impl ScanBounds {
    /// The part of a slot's plugin keys from `start` on, up to `end` if given.
    pub fn new(slot: Slot, start: &[u8], end: Option<&[u8]>, reverse: bool) -> Self {
        let start = keys::data_key(slot, start);
        let end = match end {
            Some(end) => keys::data_key(slot, end).max(start.clone()),
            None => keys::data_end(slot).to_vec(),
        };
        ScanBounds { start, end, reverse }
    }

    /// The rows of a slot's sessions, from one on.
    pub(super) fn sessions(from: SessionKey) -> Self {
        let (start, end) = (keys::session_key(from), keys::sessions_end(from.0));
        ScanBounds { start: start.to_vec(), end: end.to_vec(), reverse: false }
    }

    /// Everything that is stored in a range of slots.
    pub(super) fn whole_range(range: SlotRange) -> Self {
        let [start, end] = keys::range_bounds(range);
        ScanBounds { start: start.to_vec(), end: end.to_vec(), reverse: false }
    }

    /// Everything that is stored in a slot, what the host keeps there included.
    pub fn whole_slot(slot: Slot) -> Self {
        let [start, end] = keys::slot_bounds(slot);
        ScanBounds { start: start.to_vec(), end: end.to_vec(), reverse: false }
    }

    fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    /// The bound at which the scan begins, and the other.
    fn ends(&self) -> [&[u8]; 2] {
        if self.reverse { [&self.end, &self.start] } else { [&self.start, &self.end] }
    }

    /// Whether the scan comes to `key` before `other`.
    fn precedes(&self, key: &[u8], other: &[u8]) -> bool {
        if self.reverse { key > other } else { key < other }
    }

    /// Leaves out the keys that the scan comes to before `key`.
    fn move_to(&mut self, key: &[u8]) {
        self.set_front(key, self.reverse);
    }

    /// Leaves out `key` as well.
    fn move_past(&mut self, key: &[u8]) {
        self.set_front(key, !self.reverse);
    }

    /// Sets the bound at which the scan begins to `key`, or to the least key above it.
    fn set_front(&mut self, key: &[u8], is_above: bool) {
        let front = if self.reverse { &mut self.end } else { &mut self.start };
        front.clear();
        front.extend_from_slice(key);
        if is_above {
            front.push(0);
        }
    }
}

/// Layers of writes over a view of the database.
pub struct Overlay {
    sealed: Sealed,
    command: Layer,
    slot: Slot,
    /// The stored key last looked up, kept for its allocation.
    key: Vec<u8>,
    scans: BTreeMap<u8, OverlayScan>,
    clock: ScanClock,
    /// Hash of each sealed command's writes, in the order sealed.
    write_hashes: Vec<u64>,
    measuring: Option<Measuring>,
    savepoint: Option<Savepoint>,
    /// The letters that were drained; none unless an outbox has changed.
    letters: Option<Vec<(Slot, Vec<u8>)>>,
}

/// A scan in progress: the sealed rows, which do not change while a command runs,
/// and the command layer's as they were at its opening.
struct OverlayScan {
    sealed: SealedScan,
    command: Peekable<vec::IntoIter<(Shared, Write)>>,
}

impl Overlay {
    /// An empty overlay over `view`.
    pub fn new(view: ReadView) -> Self {
        Overlay {
            sealed: Sealed::new(view),
            command: Layer::new(),
            slot: Slot(0),
            key: Vec::new(),
            scans: BTreeMap::new(),
            clock: ScanClock::default(),
            write_hashes: Vec::new(),
            measuring: None,
            savepoint: None,
            letters: None,
        }
    }

    /// A command begins in `slot`.
    #[inline]
    pub fn begin(&mut self, slot: Slot) {
        // `seal` leaves the layer empty, with a node that `clear` would free.
        if !self.command.is_empty() {
            self.command.clear();
        }
        self.scans.clear();
        self.slot = slot;
    }

    /// Merges the running command's writes into the batch layer, and closes its scans.
    pub fn seal(&mut self) {
        self.measure_command();
        self.write_hashes.push(hash_layer(&self.command));
        self.scans.clear();
        if let Some(savepoint) = &mut self.savepoint {
            for key in self.command.keys() {
                let earlier = || self.sealed.batch().get(key).cloned();
                savepoint.replaced.entry(Shared::clone(key)).or_insert_with(earlier);
            }
        }
        // Not `append`: that walks the whole batch layer for each command.
        while let Some((key, write)) = self.command.pop_first() {
            self.sealed.insert(key, write);
        }
    }

    /// The running command's writes are dropped. It leaves an empty write set.
    #[inline]
    pub fn discard(&mut self) {
        self.command.clear();
    }

    /// Hashes of the write sets sealed since this was last called.
    #[inline]
    pub fn take_write_hashes(&mut self) -> Vec<u64> {
        mem::take(&mut self.write_hashes)
    }

    /// The same hashes, left in place.
    #[inline]
    pub fn write_hashes(&self) -> &[u64] {
        &self.write_hashes
    }

    /// Calls `read` with the value of a key of the running command's slot.
    pub fn get<R>(
        &mut self,
        key: &[u8],
        read: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Result<R, StorageError> {
        self.locate(key);
        self.get_stored(&self.key, read)
    }

    #[inline]
    fn get_stored<R>(
        &self,
        key: &[u8],
        read: impl FnOnce(Option<&[u8]>) -> R,
    ) -> Result<R, StorageError> {
        for layer in [&self.command, self.sealed.batch()] {
            if !layer.is_empty()
                && let Some(write) = layer.get(key)
            {
                return Ok(read(write.as_deref()));
            }
        }
        self.sealed.view.get(key, read)
    }

    /// Sets a key of the running command's slot.
    #[inline]
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        self.write(key, Some(value.into()));
    }

    /// Removes a key of the running command's slot.
    #[inline]
    pub fn delete(&mut self, key: &[u8]) {
        self.write(key, None);
    }

    fn write(&mut self, key: &[u8], write: Write) {
        self.locate(key);
        self.command.insert(self.key.as_slice().into(), write);
    }

    /// A slot's wake time, as the running command sees it.
    pub fn wake_time(&self, slot: Slot) -> Result<Option<u64>, StorageError> {
        self.get_stored(&keys::wake_key(slot), |row| wake_time::decode(slot, row))?
    }

    /// Lowers the wake time of the running command's slot.
    pub fn wake_at(&mut self, time_ms: u64) -> Result<(), StorageError> {
        if self.wake_time(self.slot)?.is_none_or(|set_ms| time_ms < set_ms) {
            self.command
                .insert(keys::wake_key(self.slot).into(), Some(time_ms.to_le_bytes().into()));
        }
        Ok(())
    }

    /// Removes the wake time of the running command's slot.
    pub fn clear_wake(&mut self) {
        self.command.insert(keys::wake_key(self.slot).into(), None);
    }

    /// A mail row of the running command's slot.
    pub fn mail_row(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.get_stored(&keys::mail_key(self.slot, key), |row| row.map(Bytes::copy_from_slice))
    }

    /// Whether the sealed commands leave a wanted mail row between two keys of the running command's slot.
    pub fn has_mail_row(
        &self,
        [start, end]: [&[u8]; 2],
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<bool, StorageError> {
        let (bounds, batch) = (ScanBounds::mail(self.slot, start, Some(end)), self.sealed.batch());
        let mut written = layer_range(batch, &bounds.start, &bounds.end);
        let mut is_found = written.any(|(_, write)| write.as_deref().is_some_and(&is_wanted));
        self.sealed.view.scan(&bounds, &mut |key, value| {
            is_found |= !batch.contains_key(key) && is_wanted(value);
            if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(is_found)
    }

    /// Sets or removes a mail row of the running command's slot.
    pub fn set_mail_row(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.command.insert(keys::mail_key(self.slot, key).into(), value.map(Shared::from));
    }

    /// The slots and keys of the letters that [`drain_into`](Self::drain_into) has put, if it changed an outbox.
    #[inline]
    pub fn take_letters(&mut self) -> Option<Vec<(Slot, Vec<u8>)>> {
        self.letters.take()
    }

    /// Makes `self.key` the stored key of a key of the running command's slot.
    #[inline]
    fn locate(&mut self, key: &[u8]) {
        self.key.clear();
        self.key.extend_from_slice(&keys::data_prefix(self.slot));
        self.key.extend_from_slice(key);
    }

    /// Opens a scan of the running command's slot. It does not see later writes.
    /// Returns how many rows of the command's own writes were copied for that.
    pub fn scan_open(
        &mut self,
        id: u8,
        start: &[u8],
        end: Option<&[u8]>,
        reverse: bool,
    ) -> Result<usize, StorageError> {
        // Not timed, because it spills the rows of all shards.
        self.sealed.view.prepare_scan()?;
        if matches!(self.sealed.view, ReadView::Latest(_)) {
            self.clock.note_cpu_time();
        }
        let started = Instant::now();
        let bounds = ScanBounds::new(self.slot, start, end, reverse);
        let rows = layer_range(&self.command, &bounds.start, &bounds.end);
        let mut command: Vec<_> = rows.map(|(k, w)| (k.clone(), w.clone())).collect();
        if reverse {
            command.reverse();
        }
        let copied = command.len();
        let command = command.into_iter().peekable();
        self.scans.insert(id, OverlayScan { sealed: SealedScan::new(bounds), command });
        self.clock.add(started.elapsed());
        Ok(copied)
    }

    /// Offers rows of a scan in order until `row` breaks; the row at which it
    /// broke comes first the next time. A scan that is not open has no rows.
    pub fn scan_next(&mut self, id: u8, row: &mut RowSink<'_>) -> Result<(), StorageError> {
        let Some(scan) = self.scans.get_mut(&id) else { return Ok(()) };
        let started = Instant::now();
        self.key.clear();
        self.key.extend_from_slice(scan.sealed.ahead.ends()[0]);
        let (rows, tombstones) = counted(|| scan.next(&mut self.sealed, row));
        let time = started.elapsed();
        self.clock.add(time);
        self.sealed.view.note_scan(time);
        let rows = rows?;
        let reached = scan.sealed.row()?.map_or(scan.sealed.ahead.ends()[1], |(key, _)| key);
        self.sealed.view.storage().litter.note([&self.key, reached], rows, tombstones);
        Ok(())
    }

    /// The time that all scans have taken so far.
    #[inline]
    pub fn scan_time(&self) -> Duration {
        self.clock.elapsed()
    }

    /// The same, limited to the processor time since the first scan, so that waiting for a core
    /// counts little. The calling thread must be the one that scanned. Zero over a snapshot.
    #[inline]
    pub fn busy_scan_time(&self) -> Duration {
        self.clock.busy()
    }

    /// Closes a scan.
    pub fn scan_close(&mut self, id: u8) {
        self.scans.remove(&id);
    }

    /// The sealed commands' writes to the plugin's rows of a slot.
    fn sealed_rows(&self, slot: Slot) -> impl Iterator<Item = (&Shared, &Write)> {
        layer_range(self.sealed.batch(), &keys::data_prefix(slot), &keys::data_end(slot))
    }

    /// Those, and their writes to its mail rows.
    fn counted_rows(&self, slot: Slot) -> impl Iterator<Item = (&Shared, &Write)> {
        let (start, end) = (keys::mail_key(slot, &[]), keys::mail_end(slot));
        self.sealed_rows(slot).chain(layer_range(self.sealed.batch(), &start, &end))
    }

    /// How many of the plugin's rows in a slot the sealed commands have written, and their bytes.
    pub fn written(&self, slot: Slot) -> (u64, u64) {
        self.sealed_rows(slot).fold((0, 0), |(rows, bytes), (key, write)| {
            let value = write.as_ref().map_or(0, |value| value.len());
            (rows + 1, bytes + (key.len() + value) as u64)
        })
    }

    /// The keys of a slot that the sealed commands have written, in order, and their new values.
    pub fn writes(&self, slot: Slot) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.sealed_rows(slot).map(|(key, write)| (&key[DATA_PREFIX_LEN..], write.as_deref()))
    }

    /// The bytes that the sealed commands add to a slot; negative if they free some. It reads each row.
    pub fn growth(&self, slot: Slot) -> Result<i64, StorageError> {
        self.counted_rows(slot).try_fold(0, |growth, (key, write)| {
            let bytes = |value: Option<&[u8]>| value.map(|value| key.len() + value.len());
            let (added, freed) = match (bytes(write.as_deref()), self.sealed.view.get(key, bytes)?)
            {
                (Some(new), old) => (new, old.unwrap_or(0).min(OVERWRITTEN_BYTES)),
                (None, Some(old)) => (0, old),
                (None, None) => (key.len(), 0),
            };
            Ok(growth + added as i64 - freed as i64)
        })
    }

    /// Adds the sealed commands' writes to `writes`.
    pub fn drain_into(&mut self, writes: &mut WriteSet) -> Touched {
        let mut touched = Touched::default();
        self.sealed.drain(|key, write| {
            let slot = keys::slot_in(&key);
            if keys::is_mail(&key) {
                let own = &key[DATA_PREFIX_LEN..];
                let is_letter = write.is_some() && mail::split_letter_key(own).is_some();
                if is_letter || own == mail::HEAD_KEY {
                    let letters = self.letters.get_or_insert_default();
                    letters.extend(is_letter.then(|| (slot, own.to_vec())));
                }
            } else if key[..] == keys::wake_key(slot) {
                let time_ms = wake_time::decode(slot, write.as_deref());
                touched.wake_times.push((slot, time_ms.expect("the overlay encoded it")));
            } else if keys::is_data(&key) && touched.slots.last() != Some(&slot) {
                touched.slots.push(slot);
            }
            match write {
                Some(value) => writes.put(&key, &value),
                None => writes.delete(&key),
            }
        });
        touched
    }

    /// Makes it like a new one over the same view, but keeps small allocations. Its scans end, so
    /// it pins nothing in the database.
    pub fn reset(&mut self) {
        self.begin(Slot(0));
        self.sealed.drain(|_, _| {});
        self.clock = ScanClock::default();
        self.measuring = None;
        self.savepoint = None;
        self.letters = None;
        self.write_hashes.clear();
        self.write_hashes.shrink_to(KEPT_HASHES);
    }
}

impl OverlayScan {
    /// Merges the two sources. On equal keys the command layer wins. Gives the number of sealed rows passed.
    fn next(&mut self, sealed: &mut Sealed, row: &mut RowSink<'_>) -> Result<u64, StorageError> {
        let mut passed = 0;
        loop {
            self.sealed.settle(sealed)?;
            let below = self.sealed.row()?;
            let own = self.command.peek().map(|(key, write)| (&**key, write.as_deref()));
            let own = own.filter(|(key, _)| {
                below.is_none_or(|(other, _)| !self.sealed.ahead.precedes(other, key))
            });
            let first = own.or(below.map(|(key, value)| (key, Some(value))));
            let Some((key, value)) = first else { return Ok(passed) };
            if let Some(value) = value
                && row(&key[DATA_PREFIX_LEN..], value).is_break()
            {
                return Ok(passed);
            }
            let is_own = own.is_some();
            if !is_own || below.is_some_and(|(other, _)| other == key) {
                self.sealed.advance();
                passed += 1;
            }
            if is_own {
                self.command.next();
            }
        }
    }
}

/// A layer's rows with `start <= key < end`; none if `end` lies before `start`.
fn layer_range<'a>(
    layer: &'a Layer,
    start: &[u8],
    end: &[u8],
) -> impl DoubleEndedIterator<Item = (&'a Shared, &'a Write)> + use<'a> {
    let bounds = (Bound::Included(start), Bound::Excluded(end));
    (start < end).then(|| layer.range::<[u8], _>(bounds)).into_iter().flatten()
}

/// Hash of a write set, in key order.
fn hash_layer(layer: &Layer) -> u64 {
    layer.iter().fold(0, |hash, (key, write)| {
        let hash = xxh3_64_with_seed(key, hash);
        match write {
            Some(value) => xxh3_64_with_seed(value, hash),
            None => !hash,
        }
    })
}

#[cfg(test)]
mod tests;
