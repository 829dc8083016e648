//! Makes the file of a call from its rerun, and from the rows of its fork.
//!
//! *Invariant:* a record has no row of another object, unless a version or its migration has read that row, or it is
//! the place of a type's next timer. Authors commit records as tests.

use std::{collections::BTreeMap, ops::ControlFlow};

use raft_kv_sandbox::Rerun;
use raft_kv_sdk::record::{Entry, Plugin, Ranges, Record};
use raft_kv_storage::{Fork, Slot, StorageError};

use super::{bookkeeping, sample::Sample, tap::KEY_BYTES};
use crate::machine::activation::sdk_rows::{ObjectKeys, end_of};

/// The text of one record.
const MAX_RECORD_BYTES: usize = 1 << 20;
/// The text has two digits for each byte.
const MAX_ROWS_BYTES: usize = MAX_RECORD_BYTES / 2;
/// An object up to this size is recorded whole, since a mended version often reads a little more.
const SMALL_OBJECT_BYTES: usize = 64 << 10;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A record's text, or the reason why the call has no record.
pub(super) type Text = Result<String, String>;

/// A record without its rows.
pub(super) struct Draft {
    pub(super) record: Record,
    slot: Slot,
    /// The added type, if any, and the key of the called object.
    object: Option<(String, String)>,
}

impl Draft {
    /// The running version's outcome on a sample.
    pub(super) fn of(sample: &Sample, rerun: Rerun) -> Self {
        let original = sample.original();
        let manifest = &original.module.info().manifest;
        let method = Some(&sample.listed.method).filter(|name| !name.starts_with('('));
        let record = Record {
            plugin: Plugin {
                name: manifest.name.clone(),
                version: manifest.version.clone(),
                module_hash: original.module.hash().to_string(),
                layout: manifest.layout.unwrap_or(0),
            },
            method: method.cloned().unwrap_or_default(),
            fuel_limit: original.limits.fuel_per_command,
            memory_bytes: original.limits.memory_bytes as u64,
            known: rerun.reads,
            send_results: rerun.send_results,
            call: sample.invocation.to_record(),
            outcome: rerun.outcome,
            ..Record::default()
        };
        let object = method.zip(whole_key(sample)).map(|(method, key)| {
            let added = method.split_once('.').map_or("", |(added, _)| added);
            (added.to_owned(), key.to_owned())
        });
        Draft { record, slot: sample.slot(), object }
    }

    /// The record with the rows that it knows, and with the other rows of a small object.
    pub(super) fn finish(&self, fork: &Fork) -> Result<Text, StorageError> {
        let text = match self.with_object(fork, SMALL_OBJECT_BYTES)? {
            None => self.text_with(fork, self.with_bookkeeping(fork, Ranges::default())?)?,
            whole => whole,
        };
        Ok(text.ok_or_else(|| {
            let mib = MAX_RECORD_BYTES >> 20;
            format!("the call, its rows and its outcome exceed the {mib} MiB of a record")
        }))
    }

    /// The record with the rows that it knows and all rows of its object, if it has an object and they fit.
    pub(super) fn with_whole_object(&self, fork: &Fork) -> Result<Option<String>, StorageError> {
        self.with_object(fork, MAX_ROWS_BYTES)
    }

    /// The record with all rows of its slot, if they fit.
    pub(super) fn with_whole_slot(&self, fork: &Fork) -> Result<Option<String>, StorageError> {
        self.text_with(fork, Ranges::whole())
    }

    fn with_object(&self, fork: &Fork, most_bytes: usize) -> Result<Option<String>, StorageError> {
        let Some((added, key)) = &self.object else { return Ok(None) };
        let keys = ObjectKeys { added, key };
        let mut own = with_prefixes(Ranges::default(), keys.ranges());
        own.add_key(&keys.fields());
        let Some(rows) = self.read(fork, &own, most_bytes)? else { return Ok(None) };
        let mut known =
            with_prefixes(own, rows.iter().filter_map(|(key, value)| keys.pages(key, value)));
        if self.read(fork, &known, most_bytes)?.is_none() {
            return Ok(None);
        }
        if self.record.call.entry == Entry::Wake {
            let timers = rows.iter().filter_map(|(key, value)| keys.timer(key, value));
            timers.for_each(|timer| known.add_key(&timer.item));
        }
        // The rows that a type's objects share name other objects, so only their absence is noted here.
        for prefix in [keys.agenda(), keys.frontier(), keys.index_sweep()] {
            let shared = with_prefixes(Ranges::default(), [prefix.clone()]);
            if self.read(fork, &shared, SMALL_OBJECT_BYTES)?.is_some_and(|rows| rows.is_empty()) {
                known = with_prefixes(known, [prefix]);
            }
        }
        self.text_with(fork, self.with_bookkeeping(fork, known)?)
    }

    /// Adds the keys that the call has read, and the keys that the SDK reads if a mended call goes further.
    fn with_bookkeeping(&self, fork: &Fork, mut known: Ranges) -> Result<Ranges, StorageError> {
        self.record.known.iter().for_each(|(start, end)| known.add(start, end));
        let entry = &self.record.call.entry;
        if *entry == Entry::Wake && bookkeeping::has_read_agenda(&known) {
            bookkeeping::add_for_wake(&mut known, self.object.is_some(), |start, end| {
                self.first_key(fork, start, end)
            })?;
        } else if *entry == Entry::Apply
            && let Some((added, key)) = &self.object
        {
            // Setting a timer reads the agenda's head, and each run has a timer.
            known.add_key(&ObjectKeys { added, key }.agenda());
        }
        Ok(known)
    }

    fn first_key(
        &self,
        fork: &Fork,
        start: &[u8],
        end: &[u8],
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let (mut overlay, mut first) = (fork.overlay(), None);
        overlay.begin(self.slot);
        overlay.scan_open(0, start, Some(end), false)?;
        overlay.scan_next(0, &mut |key, _| {
            first = Some(key.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(first)
    }

    fn text_with(&self, fork: &Fork, known: Ranges) -> Result<Option<String>, StorageError> {
        if self.record.call.input.len() > MAX_ROWS_BYTES {
            return Ok(None);
        }
        let Some(rows) = self.read(fork, &known, MAX_ROWS_BYTES)? else { return Ok(None) };
        let text = Record { known, rows, ..self.record.clone() }.to_string();
        Ok(Some(text).filter(|text| text.len() <= MAX_RECORD_BYTES))
    }

    /// The rows within `ranges`, unless they exceed `most_bytes`.
    fn read(
        &self,
        fork: &Fork,
        ranges: &Ranges,
        most_bytes: usize,
    ) -> Result<Option<Rows>, StorageError> {
        let (mut overlay, mut rows, mut bytes) = (fork.overlay(), Rows::new(), 0);
        overlay.begin(self.slot);
        for (start, end) in ranges.iter() {
            bytes += start.len() + end.map_or(0, <[u8]>::len);
            overlay.scan_open(0, start, end, false)?;
            overlay.scan_next(0, &mut |key, value| {
                bytes += key.len() + value.len();
                if bytes > most_bytes {
                    return ControlFlow::Break(());
                }
                rows.insert(key.to_vec(), value.to_vec());
                ControlFlow::Continue(())
            })?;
            if bytes > most_bytes {
                return Ok(None);
            }
        }
        Ok(Some(rows))
    }
}

/// A sample's key, unless it has none, or only the first bytes of a timer's key are known.
fn whole_key(sample: &Sample) -> Option<&str> {
    let own = sample.invocation.call.key.as_deref().filter(|key| !key.is_empty());
    let listed = Some(&sample.listed.key[..]).filter(|key| (1..KEY_BYTES).contains(&key.len()));
    str::from_utf8(own.or(listed)?).ok()
}

fn with_prefixes(mut ranges: Ranges, prefixes: impl IntoIterator<Item = Vec<u8>>) -> Ranges {
    for prefix in prefixes {
        ranges.add(&prefix, Some(&end_of(&prefix)));
    }
    ranges
}
