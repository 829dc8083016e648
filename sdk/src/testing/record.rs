//! Writes a test host's calls as a [`Transcript`], so that `raft-kv-plugin test --compare` can run them on the
//! module in the real sandbox.
//!
//! A command that panics ends the test, and is not in it. Nor is a replayed record, or a command that met a full
//! outbox, since the sandbox keeps none: their writes appear as changed rows.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use super::KeySpace;
use crate::record::{Call, Outcome, Step, Transcript};

/// The environment variable with the folder that transcripts go to; without it there are none.
const FOLDER: &str = "RAFTKV_TEST_RECORD";

/// A transcript that is being written.
pub(super) struct Recorder {
    file: File,
    /// The stored rows, as recorded so far.
    known: BTreeMap<u32, KeySpace>,
}

impl Recorder {
    /// Starts a transcript, if recording is enabled.
    pub(super) fn begin(machine: &str) -> Option<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let folder = PathBuf::from(std::env::var_os(FOLDER)?);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = folder.join(format!("{}-{count}.record", std::process::id()));
        let file = File::create(&path)
            .unwrap_or_else(|error| panic!("{FOLDER}: cannot make {}: {error}", path.display()));
        let mut recorder = Self { file, known: BTreeMap::new() };
        recorder.write(&Transcript::head(machine));
        // A transcript without a limit is replayed with the sandbox's default.
        recorder.note_fuel_limit(crate::native::DEFAULT_FUEL_LIMIT);
        Some(recorder)
    }

    /// Notes what the test changed in a slot since the last command there.
    pub(super) fn note(&mut self, slot: u32, stored: &KeySpace) {
        let known = self.known.entry(slot).or_default();
        if known == stored {
            return;
        }
        let removed = known.keys().filter(|key| !stored.contains_key(*key));
        let changed = stored.keys().filter(|key| known.get(*key) != stored.get(*key));
        let row = |key: &Vec<u8>| {
            Step::Row { slot, key: key.clone(), value: stored.get(key).cloned() }.to_string()
        };
        let lines: String = removed.chain(changed).map(row).collect();
        known.clone_from(stored);
        self.write(&lines);
    }

    pub(super) fn note_fuel_limit(&mut self, fuel: u64) {
        self.write(&Step::Fuel(fuel).to_string());
    }

    /// Records a call and its outcome.
    pub(super) fn ran(&mut self, call: Call, outcome: Outcome) {
        let known = self.known.entry(call.slot).or_default();
        for (key, value) in &outcome.writes {
            match value {
                Some(value) => known.insert(key.clone(), value.clone()),
                None => known.remove(key),
            };
        }
        self.write(&Step::Run(Box::new((call, outcome))).to_string());
    }

    fn write(&mut self, lines: &str) {
        self.file.write_all(lines.as_bytes()).expect("what a test host does can be recorded");
    }
}
