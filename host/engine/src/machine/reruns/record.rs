//! Makes the file of a call from its rerun, and from the rows of its fork.

use std::{collections::BTreeMap, ops::ControlFlow};

use raft_kv_sandbox::Rerun;
use raft_kv_sdk::record::{Plugin, Ranges, Record};
use raft_kv_storage::{Fork, Slot, StorageError};

use super::sample::Sample;

/// The text of one record.
const MAX_RECORD_BYTES: usize = 1 << 20;
/// The text has two digits for each byte.
const MAX_ROWS_BYTES: usize = MAX_RECORD_BYTES / 2;
/// A slot up to this size is recorded whole, since a mended version often reads a little more.
const SMALL_SLOT_BYTES: usize = 64 << 10;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A record's text, or the reason why there is none.
pub(super) type Text = Result<String, String>;

/// A record without its rows.
pub(super) struct Draft {
    pub(super) record: Record,
    slot: Slot,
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
        Draft { record, slot: sample.slot() }
    }

    /// The record with the rows that it knows, or with all rows of a small slot.
    pub(super) fn finish(&self, fork: &Fork) -> Result<Text, StorageError> {
        let text = match self.text_with(fork, Ranges::whole(), SMALL_SLOT_BYTES)? {
            None => self.text_with(fork, self.record.known.clone(), MAX_ROWS_BYTES)?,
            whole => whole,
        };
        Ok(text.ok_or_else(|| {
            let mib = MAX_RECORD_BYTES >> 20;
            format!("the call, its rows and its outcome exceed the {mib} MiB of a record")
        }))
    }

    /// The record with all rows of its slot, if they fit.
    pub(super) fn with_whole_slot(&self, fork: &Fork) -> Result<Option<String>, StorageError> {
        self.text_with(fork, Ranges::whole(), MAX_ROWS_BYTES)
    }

    fn text_with(
        &self,
        fork: &Fork,
        known: Ranges,
        most_bytes: usize,
    ) -> Result<Option<String>, StorageError> {
        if self.record.call.input.len() > MAX_ROWS_BYTES {
            return Ok(None);
        }
        let Some(rows) = self.read(fork, &known, most_bytes)? else { return Ok(None) };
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
