//! The host's side of one call in a test, with the limits of the ABI.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::vec::IntoIter;

use super::outbox::{Load, Sent};
use super::record::Ran;
use super::{Emitted, KeySpace, slot};
use crate::mail::{Message, status};
use crate::native::{Host, append_row, row_len};
use crate::{
    Level, MAX_EMITTED_LEN, MAX_KEY_LEN, MAX_OPEN_SCANS, MAX_TOPIC_LEN, MAX_VALUE_LEN, Place,
    ScanRange,
};

/// The bytes that an event counts besides its topic and data.
const EVENT_HEADER: usize = 24;

type OwnedRow = (Vec<u8>, Vec<u8>);

/// Bytes that look random and differ for every command (SplitMix64 over its coordinates).
pub(super) fn seed(Place { slot, log_index, position, .. }: Place) -> [u8; 32] {
    let mut state = log_index.rotate_left(32) ^ (u64::from(slot) << 32 | u64::from(position));
    let mut bytes = [0; 32];
    for part in bytes.as_chunks_mut::<8>().0 {
        state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = (state ^ (state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        part.copy_from_slice(&(mixed ^ (mixed >> 31)).to_le_bytes());
    }
    bytes
}

/// A running command. It writes in place and keeps an undo log.
pub(super) struct Command<'a> {
    ran: &'a Ran<'a>,
    stored: &'a mut KeySpace,
    logs: &'a mut Vec<(Level, String)>,
    /// Each key written and its value before, in the order of the writes.
    undo: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The keys of the rows that it has scanned.
    read: Vec<u8>,
    /// The rows still to come of each open scan.
    scans: BTreeMap<u32, IntoIter<OwnedRow>>,
    next_scan: u32,
    effects: Effects,
    emitted_len: usize,
    load: Load,
}

/// The effects of a command that succeeded.
#[derive(Default)]
pub(super) struct Effects {
    pub(super) written: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    pub(super) events: Vec<Emitted>,
    pub(super) sent: Vec<Sent>,
    /// The earliest wake that it asked for.
    pub(super) wake_ms: Option<u64>,
}

impl<'a> Command<'a> {
    pub(super) fn new(
        ran: &'a Ran<'a>,
        stored: &'a mut KeySpace,
        logs: &'a mut Vec<(Level, String)>,
        load: Load,
    ) -> Self {
        Self {
            ran,
            stored,
            logs,
            undo: Vec::new(),
            read: Vec::new(),
            scans: BTreeMap::new(),
            next_scan: 0,
            effects: Effects::default(),
            emitted_len: 0,
            load,
        }
    }

    pub(super) fn commit(self) -> Effects {
        let written = self.undo.iter().map(|(key, _)| (key.clone(), self.stored.get(key).cloned()));
        Effects { written: written.collect(), ..self.effects }
    }

    pub(super) fn undo(self) {
        for (key, before) in self.undo.into_iter().rev() {
            match before {
                Some(value) => self.stored.insert(key, value),
                None => self.stored.remove(&key),
            };
        }
    }
}

fn check_key(key: &[u8]) {
    assert!(key.len() <= MAX_KEY_LEN, "bad call: a key of {} bytes", key.len());
}

impl Host for Command<'_> {
    fn place(&self) -> Place {
        self.ran.place
    }

    fn generation(&self) -> u64 {
        self.ran.generation
    }

    fn seed(&self) -> [u8; 32] {
        self.ran.seed
    }

    fn key(&self) -> &[u8] {
        self.ran.key
    }

    fn caller(&self) -> Option<&str> {
        self.ran.caller
    }

    fn plugin_config(&self) -> &[u8] {
        self.ran.config
    }

    fn is_in_slot(&self, key: &[u8]) -> bool {
        slot::shares_slot(self.ran.key, &self.read, key)
    }

    fn get(&mut self, key: &[u8], value: &mut Vec<u8>) -> bool {
        check_key(key);
        let found = self.stored.get(key);
        value.extend_from_slice(found.map_or(&[], Vec::as_slice));
        found.is_some()
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        check_key(key);
        assert!(value.len() <= MAX_VALUE_LEN, "bad call: a value of {} bytes", value.len());
        let before = self.stored.insert(key.to_vec(), value.to_vec());
        self.undo.push((key.to_vec(), before));
    }

    fn delete(&mut self, key: &[u8]) {
        check_key(key);
        let before = self.stored.remove(key);
        self.undo.push((key.to_vec(), before));
    }

    fn scan_open(&mut self, range: &ScanRange<'_>) -> u32 {
        check_key(range.start);
        check_key(range.end.unwrap_or_default());
        assert!(self.scans.len() < MAX_OPEN_SCANS, "bad call: more than {MAX_OPEN_SCANS} scans");
        let end = range.end.map_or(Bound::Unbounded, Bound::Excluded);
        let within = self.stored.range::<[u8], _>((Bound::Included(range.start), end));
        let mut rows: Vec<_> = within.map(|(key, value)| (key.clone(), value.clone())).collect();
        if range.reverse {
            rows.reverse();
        }
        let handle = self.next_scan;
        self.next_scan += 1;
        self.scans.insert(handle, rows.into_iter());
        handle
    }

    fn scan_next(&mut self, handle: u32, max_bytes: usize, rows: &mut Vec<u8>) {
        let scan = self.scans.get_mut(&handle).expect("bad call: an unknown scan");
        let start = rows.len();
        while let Some((key, value)) = scan.as_slice().first() {
            if rows.len() > start && rows.len() - start + row_len(key, value) > max_bytes {
                return;
            }
            append_row(rows, key, value);
            append_row(&mut self.read, key, &[]);
            scan.next();
        }
    }

    fn scan_close(&mut self, handle: u32) {
        self.scans.remove(&handle).expect("bad call: an unknown scan");
    }

    fn fuel_limit(&self) -> u64 {
        self.ran.fuel_limit
    }

    fn wake_at(&mut self, time_ms: u64) {
        self.effects.wake_ms = Some(time_ms.min(self.effects.wake_ms.unwrap_or(u64::MAX)));
    }

    fn emit(&mut self, topic: &[u8], data: &[u8]) {
        assert!(topic.len() <= MAX_TOPIC_LEN, "bad call: a topic of {} bytes", topic.len());
        assert!(data.len() <= MAX_VALUE_LEN, "bad call: an event of {} bytes", data.len());
        if self.ran.what == "migrate" {
            return;
        }
        self.emitted_len += EVENT_HEADER + topic.len() + data.len();
        assert!(
            self.emitted_len <= MAX_EMITTED_LEN,
            "a command emits at most {MAX_EMITTED_LEN} bytes"
        );
        self.effects.events.push(Emitted {
            topic: topic.to_vec(),
            data: data.to_vec(),
            place: self.ran.place,
        });
    }

    fn send_message(&mut self, message: &Message<'_>) -> u32 {
        assert!(self.ran.what != "migrate", "bad call: a migration cannot send");
        assert!(self.is_in_slot(message.from), "bad call: the sending key is outside the slot");
        let sent = Sent::new(message, self.ran.place);
        let status = self.load.admit(&sent, self.ran.origin.is_none());
        if status == status::SENT {
            self.load.add(&sent);
            self.effects.sent.push(sent);
        } else {
            self.ran.met_full_outbox.set(true);
        }
        status
    }

    fn message_origin(&self) -> Option<&[u8]> {
        self.ran.origin.as_deref()
    }

    fn log(&mut self, level: Level, message: &str) {
        self.logs.push((level, message.to_owned()));
    }
}
