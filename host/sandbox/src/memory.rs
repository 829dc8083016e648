//! A storage in memory: for trying plugins without a node.

use std::{any::Any, collections::BTreeMap, fmt, ops::Bound, sync::Arc};

use super::{
    error::StorageError,
    outgoing::Outgoing,
    storage::{PluginStorage, RowFn, ScanId, ScanRange},
};

type Row = (Vec<u8>, Vec<u8>);

/// Keys written by a command, each with its new value, or none if it was removed.
pub type Writes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// The changes of a command that succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sealed {
    /// Its puts and deletes.
    pub writes: Writes,
    /// The earliest time that it gave to `wake_at`, even if its slot was to wake sooner.
    pub wake_ms: Option<u64>,
}

/// Gives the result of the import `send` for a message, which is 0 to take it.
#[derive(Clone)]
pub struct SendGate(Arc<dyn Fn(&Outgoing) -> u32 + Send + Sync>);

impl SendGate {
    /// A gate that asks this function.
    pub fn new(admit: impl Fn(&Outgoing) -> u32 + Send + Sync + 'static) -> Self {
        SendGate(Arc::new(admit))
    }
}

impl fmt::Debug for SendGate {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("SendGate")
    }
}

impl PartialEq for SendGate {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SendGate {}

/// State, the running command's layer over it, and what each command wrote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryStorage {
    /// Stored keys begin with their slot.
    state: BTreeMap<Vec<u8>, Vec<u8>>,
    wake_times: BTreeMap<u32, u64>,
    slot: u32,
    layer: Writes,
    /// Whether the running command has removed its slot's wake time.
    has_cleared_wake: bool,
    /// The wake time that it asks for.
    wake_ms: Option<u64>,
    /// Rows still to come of each open scan, the next one last.
    scans: BTreeMap<u8, Vec<Row>>,
    /// The changes of each sealed command, in order.
    sealed: Vec<Sealed>,
    /// The messages of the running command, and those of the sealed ones with their places in `sealed`.
    sending: Vec<Outgoing>,
    sent: Vec<(usize, Outgoing)>,
    /// Without one, every message is taken.
    pub gate: Option<SendGate>,
}

impl MemoryStorage {
    /// Downcasts the storage that an executor returned.
    pub fn back(storage: Box<dyn PluginStorage>) -> Option<MemoryStorage> {
        let any: Box<dyn Any> = storage;
        any.downcast::<MemoryStorage>().ok().map(|storage| *storage)
    }

    /// Takes the changes of each command that succeeded since the last call, in order.
    pub fn take_sealed(&mut self) -> Vec<Sealed> {
        std::mem::take(&mut self.sealed)
    }

    /// Takes the messages of the commands that succeeded since the last call, in order.
    pub fn take_sent(&mut self) -> Vec<Outgoing> {
        self.sent.drain(..).map(|(_, message)| message).collect()
    }

    /// The same, each with its command's place in the result of [`take_sealed`](Self::take_sealed).
    pub fn take_sent_with_places(&mut self) -> Vec<(usize, Outgoing)> {
        std::mem::take(&mut self.sent)
    }

    /// The time at which a slot is to be woken.
    pub fn wake_time(&self, slot: u32) -> Option<u64> {
        self.wake_times.get(&slot).copied()
    }

    /// All stored rows. Keys are prefixed with the slot (4 bytes, big endian).
    pub fn rows(&self) -> &BTreeMap<Vec<u8>, Vec<u8>> {
        &self.state
    }

    /// Sets a row or removes it, without a command.
    pub fn set(&mut self, slot: u32, key: &[u8], value: Option<Vec<u8>>) {
        match value {
            Some(value) => self.state.insert(stored(slot, key), value),
            None => self.state.remove(&stored(slot, key)),
        };
    }

    /// Stores a row without a command.
    pub fn insert(&mut self, slot: u32, key: &[u8], value: &[u8]) {
        self.state.insert(stored(slot, key), value.to_vec());
    }

    fn stored(&self, key: &[u8]) -> Vec<u8> {
        stored(self.slot, key)
    }

    /// The rows of the slot within a range, with the running command's writes.
    fn rows_within(&self, range: &ScanRange<'_>) -> Vec<Row> {
        let start = self.stored(range.start);
        let end = range.end.map_or(Bound::Unbounded, |end| Bound::Excluded(self.stored(end)));
        if matches!(&end, Bound::Excluded(end) if *end <= start) {
            return Vec::new();
        }
        let within = (Bound::Included(start), end);
        let slot = self.slot.to_be_bytes();
        let of_slot = |key: &&Vec<u8>| key.starts_with(&slot);
        let mut rows: BTreeMap<_, _> = self
            .state
            .range(within.clone())
            .take_while(|(key, _)| of_slot(key))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        for (key, value) in self.layer.range(within) {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
        rows.into_iter().map(|(key, value)| (key[4..].to_vec(), value)).collect()
    }
}

fn stored(slot: u32, key: &[u8]) -> Vec<u8> {
    [&slot.to_be_bytes()[..], key].concat()
}

impl PluginStorage for MemoryStorage {
    fn begin(&mut self, slot: u32) {
        self.slot = slot;
    }

    fn seal(&mut self) {
        let layer = std::mem::take(&mut self.layer);
        for (key, value) in &layer {
            match value {
                Some(value) => self.state.insert(key.clone(), value.clone()),
                None => self.state.remove(key),
            };
        }
        if std::mem::take(&mut self.has_cleared_wake) {
            self.wake_times.remove(&self.slot);
        }
        let wake_ms = self.wake_ms.take();
        if let Some(asked) = wake_ms {
            let stored = self.wake_times.entry(self.slot).or_insert(asked);
            *stored = asked.min(*stored);
        }
        self.sent.extend(self.sending.drain(..).map(|message| (self.sealed.len(), message)));
        self.sealed.push(Sealed { writes: layer, wake_ms });
    }

    fn discard(&mut self) {
        self.layer.clear();
        self.sending.clear();
        self.has_cleared_wake = false;
        self.wake_ms = None;
    }

    fn get(&mut self, key: &[u8], read: &mut dyn FnMut(Option<&[u8]>)) -> Result<(), StorageError> {
        let key = self.stored(key);
        match self.layer.get(&key) {
            Some(written) => read(written.as_deref()),
            None => read(self.state.get(&key).map(Vec::as_slice)),
        }
        Ok(())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.layer.insert(self.stored(key), Some(value.to_vec()));
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StorageError> {
        self.layer.insert(self.stored(key), None);
        Ok(())
    }

    fn wake_at(&mut self, time_ms: u64) -> Result<(), StorageError> {
        self.wake_ms = Some(self.wake_ms.map_or(time_ms, |earlier| earlier.min(time_ms)));
        Ok(())
    }

    fn clear_wake(&mut self) -> Result<(), StorageError> {
        self.has_cleared_wake = true;
        Ok(())
    }

    fn send(&mut self, message: Outgoing) -> Result<u32, StorageError> {
        let status = self.gate.as_ref().map_or(0, |gate| (gate.0)(&message));
        self.sending.extend((status == 0).then_some(message));
        Ok(status)
    }

    fn scan_open(&mut self, scan: ScanId, range: ScanRange<'_>) -> Result<usize, StorageError> {
        let mut rows = self.rows_within(&range);
        if !range.reverse {
            rows.reverse();
        }
        self.scans.insert(scan.0, rows);
        let in_range = |key: &[u8]| key >= range.start && range.end.is_none_or(|end| key < end);
        Ok(self.layer.keys().filter(|key| in_range(&key[4..])).count())
    }

    fn scan_next(&mut self, scan: ScanId, row: &mut RowFn<'_>) -> Result<(), StorageError> {
        let rows = self.scans.entry(scan.0).or_default();
        while let Some((key, value)) = rows.last() {
            if row(key, value).is_break() {
                return Ok(());
            }
            rows.pop();
        }
        Ok(())
    }

    fn scan_close(&mut self, scan: ScanId) {
        self.scans.remove(&scan.0);
    }
}
