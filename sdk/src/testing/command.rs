//! The host's side of one call in a test, with the limits of the ABI.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::vec::IntoIter;

use super::outbox::{Load, Sent};
use super::replay::{Scene, expect_recorded};
use super::{Emitted, KeySpace, slot};
use crate::mail::{Message, status};
use crate::native::{Host, append_row, row_len};
use crate::record::{self, Call, Ending, Entry, Outcome, Unrecorded};
use crate::{
    Failure, Level, MAX_EMITTED_LEN, MAX_KEY_LEN, MAX_OPEN_SCANS, MAX_TOPIC_LEN, MAX_VALUE_LEN,
    Place, ScanRange,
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
    call: &'a Call,
    fuel_limit: u64,
    stored: &'a mut KeySpace,
    logs: &'a mut Vec<(Level, String)>,
    /// Each key written and its value before, in the order of the writes.
    undo: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The keys of the rows that it has scanned.
    read: Vec<u8>,
    scans: BTreeMap<u32, OpenScan>,
    next_scan: u32,
    effects: Effects,
    emitted_len: usize,
    load: Load,
    pub(super) has_met_full_outbox: bool,
    /// Set in the replay of a record.
    pub(super) scene: Option<&'a mut Scene>,
}

struct OpenScan {
    /// The rows still to come.
    rows: IntoIter<OwnedRow>,
    /// An error if the rows end only because a record does.
    ending: Result<(), Unrecorded>,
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

impl Effects {
    /// Adds the effects of a call that is sealed together with this one.
    pub(super) fn append(&mut self, later: Self) {
        self.written.extend(later.written);
        self.events.extend(later.events);
        self.sent.extend(later.sent);
        self.wake_ms = self.wake_ms.into_iter().chain(later.wake_ms).min();
    }

    pub(super) fn outcome(&self, result: &Result<Vec<u8>, Failure>) -> Outcome {
        let message = |sent: &Sent| {
            let Sent { to: (kind, to), key, payload, from, token, .. } = sent.clone();
            record::Message { kind, to, key, payload, from, token }
        };
        Outcome {
            ending: match result.clone() {
                Ok(response) => Ending::Answer(response),
                Err(Failure { code, message }) => Ending::Refusal { code, message },
            },
            writes: self.written.clone(),
            events: self.events.iter().map(|it| (it.topic.clone(), it.data.clone())).collect(),
            messages: self.sent.iter().map(message).collect(),
            wake_ms: self.wake_ms,
            ..Outcome::default()
        }
    }
}

impl<'a> Command<'a> {
    pub(super) fn new(
        call: &'a Call,
        fuel_limit: u64,
        stored: &'a mut KeySpace,
        logs: &'a mut Vec<(Level, String)>,
        load: Load,
    ) -> Self {
        Self {
            call,
            fuel_limit,
            stored,
            logs,
            undo: Vec::new(),
            read: Vec::new(),
            scans: BTreeMap::new(),
            next_scan: 0,
            effects: Effects::default(),
            emitted_len: 0,
            load,
            has_met_full_outbox: false,
            scene: None,
        }
    }

    /// Gives its effects if it has succeeded, and else undoes its writes.
    pub(super) fn end(self, has_succeeded: bool) -> Effects {
        if has_succeeded {
            let written =
                self.undo.iter().map(|(key, _)| (key.clone(), self.stored.get(key).cloned()));
            return Effects { written: written.collect(), ..self.effects };
        }
        for (key, before) in self.undo.into_iter().rev() {
            match before {
                Some(value) => self.stored.insert(key, value),
                None => self.stored.remove(&key),
            };
        }
        Effects::default()
    }

    fn note_write(&mut self, key: &[u8], before: Option<Vec<u8>>) {
        if let Some(scene) = &mut self.scene {
            scene.known.add_key(key);
        }
        self.undo.push((key.to_vec(), before));
    }
}

fn check_key(key: &[u8]) {
    assert!(key.len() <= MAX_KEY_LEN, "bad call: a key of {} bytes", key.len());
}

impl Host for Command<'_> {
    fn place(&self) -> Place {
        let &Call { index, time_ms, slot, position, .. } = self.call;
        Place { log_index: index, time_ms, slot, position }
    }

    fn generation(&self) -> u64 {
        self.call.generation
    }

    fn seed(&self) -> [u8; 32] {
        self.call.seed
    }

    fn key(&self) -> &[u8] {
        &self.call.key
    }

    fn caller(&self) -> Option<&str> {
        self.call.caller.as_deref()
    }

    fn plugin_config(&self) -> &[u8] {
        &self.call.config
    }

    fn is_in_slot(&self, key: &[u8]) -> bool {
        self.call.slots == 1 || slot::shares_slot(&self.call.key, &self.read, key)
    }

    fn get(&mut self, key: &[u8], value: &mut Vec<u8>) -> bool {
        check_key(key);
        if let Some(scene) = &self.scene {
            expect_recorded(scene.known.check_get(key));
        }
        let found = self.stored.get(key);
        value.extend_from_slice(found.map_or(&[], Vec::as_slice));
        found.is_some()
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        check_key(key);
        assert!(value.len() <= MAX_VALUE_LEN, "bad call: a value of {} bytes", value.len());
        let before = self.stored.insert(key.to_vec(), value.to_vec());
        self.note_write(key, before);
    }

    fn delete(&mut self, key: &[u8]) {
        check_key(key);
        let before = self.stored.remove(key);
        self.note_write(key, before);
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
        let check = |next: Option<&[u8]>| match &self.scene {
            Some(scene) => scene.known.check_scan(range, next),
            None => Ok(()),
        };
        rows.retain(|(key, _)| check(Some(key.as_slice())).is_ok());
        let scan = OpenScan { rows: rows.into_iter(), ending: check(None) };
        let handle = self.next_scan;
        self.next_scan += 1;
        self.scans.insert(handle, scan);
        handle
    }

    fn scan_next(&mut self, handle: u32, max_bytes: usize, rows: &mut Vec<u8>) {
        let scan = self.scans.get_mut(&handle).expect("bad call: an unknown scan");
        let start = rows.len();
        while let Some((key, value)) = scan.rows.as_slice().first() {
            if rows.len() > start && rows.len() - start + row_len(key, value) > max_bytes {
                return;
            }
            append_row(rows, key, value);
            append_row(&mut self.read, key, &[]);
            scan.rows.next();
        }
        if rows.len() == start {
            expect_recorded(scan.ending.clone());
        }
    }

    fn scan_close(&mut self, handle: u32) {
        self.scans.remove(&handle).expect("bad call: an unknown scan");
    }

    fn fuel_limit(&self) -> u64 {
        self.fuel_limit
    }

    fn wake_at(&mut self, time_ms: u64) {
        self.effects.wake_ms = Some(time_ms.min(self.effects.wake_ms.unwrap_or(u64::MAX)));
    }

    fn emit(&mut self, topic: &[u8], data: &[u8]) {
        assert!(topic.len() <= MAX_TOPIC_LEN, "bad call: a topic of {} bytes", topic.len());
        assert!(data.len() <= MAX_VALUE_LEN, "bad call: an event of {} bytes", data.len());
        if self.call.entry == Entry::Migrate {
            return;
        }
        self.emitted_len += EVENT_HEADER + topic.len() + data.len();
        assert!(
            self.emitted_len <= MAX_EMITTED_LEN,
            "a command emits at most {MAX_EMITTED_LEN} bytes"
        );
        let place = self.place();
        self.effects.events.push(Emitted { topic: topic.to_vec(), data: data.to_vec(), place });
    }

    fn send_message(&mut self, message: &Message<'_>) -> u32 {
        assert!(self.call.entry != Entry::Migrate, "bad call: a migration cannot send");
        assert!(self.is_in_slot(message.from), "bad call: the sending key is outside the slot");
        let sent = Sent::new(message, self.place());
        let status = match &mut self.scene {
            Some(scene) => scene.send_results.next().unwrap_or(status::SENT),
            None => self.load.admit(&sent, self.call.mail.is_none()),
        };
        if status == status::SENT {
            self.load.add(&sent);
            self.effects.sent.push(sent);
        } else {
            self.has_met_full_outbox = true;
        }
        status
    }

    fn takes_first_turn(&mut self, token: &[u8]) -> bool {
        match &mut self.scene {
            Some(scene) if self.call.turn_seed.is_some() && scene.turn_token.is_none() => {
                scene.turn_token = Some(token.to_vec());
                true
            }
            _ => false,
        }
    }

    fn message_origin(&self) -> Option<&[u8]> {
        self.call.mail.as_ref().map(|mail| mail.origin.as_slice())
    }

    fn log(&mut self, level: Level, message: &str) {
        self.logs.push((level, message.to_owned()));
    }
}
