//! Records a test host's calls, so that `raft-kv-plugin test --compare` can replay them on the
//! module in the real sandbox.
//!
//! A file is text, numbers in decimal, bytes in hex; `.` is no bytes, `-` that there is no value:
//!
//! ```text
//! machine NAME                          the type of the state machine
//! row SLOT KEY VALUE|-                  the test itself changed what is stored
//! fuel LIMIT                            it set the fuel limit of the calls that follow
//! apply|query|migrate|wake SLOT INDEX TIME POSITION SEED INPUT ROUTING-KEY CALLER|- GENERATION CONFIG
//! origin RECORD                         if it is a message or a callback
//! ok RESPONSE  or  failed CODE MESSAGE  what that came to
//! wrote KEY VALUE|-                     each key that it wrote, in order
//! emitted TOPIC DATA                    each event, in order
//! sent KIND TO KEY PAYLOAD FROM TOKEN   each message, in order
//! armed TIME                            the earliest wake that it asked for, if any
//! done
//! ```
//!
//! A command that panics ends the test, and is not in it. Nor is one that met a full outbox, since the
//! replay keeps none: its writes appear as `row` lines.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use super::{Effects, KeySpace};
use crate::{Failure, Place};

/// The environment variable with the folder that records go to; without it there are none.
const FOLDER: &str = "RAFTKV_TEST_RECORD";

/// A record that is being written.
pub(super) struct Record {
    file: File,
    /// The stored rows, as recorded so far.
    known: BTreeMap<u32, KeySpace>,
}

/// A call and its inputs.
pub(super) struct Ran<'a> {
    pub(super) what: &'static str,
    pub(super) place: Place,
    pub(super) generation: u64,
    pub(super) fuel_limit: u64,
    pub(super) seed: [u8; 32],
    pub(super) input: &'a [u8],
    pub(super) key: &'a [u8],
    pub(super) caller: Option<&'a str>,
    pub(super) config: &'a [u8],
    pub(super) origin: Option<Vec<u8>>,
    pub(super) met_full_outbox: Cell<bool>,
}

impl Record {
    /// Starts a record, if recording is enabled.
    pub(super) fn begin(machine: &str) -> Option<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let folder = PathBuf::from(std::env::var_os(FOLDER)?);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = folder.join(format!("{}-{count}.record", std::process::id()));
        let file = File::create(&path)
            .unwrap_or_else(|error| panic!("{FOLDER}: cannot make {}: {error}", path.display()));
        let mut record = Self { file, known: BTreeMap::new() };
        record.write(&format!("machine {machine}\n"));
        Some(record)
    }

    /// Notes what the test changed in a slot since the last command there.
    pub(super) fn note(&mut self, slot: u32, stored: &KeySpace) {
        let known = self.known.entry(slot).or_default();
        if known == stored {
            return;
        }
        let mut lines = String::new();
        for key in known.keys().filter(|key| !stored.contains_key(*key)) {
            lines += &format!("row {slot} {} -\n", hex(key));
        }
        for (key, value) in stored.iter().filter(|(key, value)| known.get(*key) != Some(value)) {
            lines += &format!("row {slot} {} {}\n", hex(key), hex(value));
        }
        known.clone_from(stored);
        self.write(&lines);
    }

    pub(super) fn note_fuel_limit(&mut self, fuel: u64) {
        self.write(&format!("fuel {fuel}\n"));
    }

    /// Records a call, its result and its effects.
    pub(super) fn ran(
        &mut self,
        ran: &Ran<'_>,
        result: &Result<Vec<u8>, Failure>,
        effects: &Effects,
    ) {
        if ran.met_full_outbox.get() {
            return;
        }
        let Place { log_index, time_ms, slot, position } = ran.place;
        let (seed, input, key) = (hex(&ran.seed), hex(ran.input), hex(ran.key));
        let caller = ran.caller.map_or_else(|| "-".to_owned(), |name| hex(name.as_bytes()));
        let mut lines = format!(
            "{} {slot} {log_index} {time_ms} {position} {seed} {input} {key} {caller} {} {}\n",
            ran.what,
            ran.generation,
            hex(ran.config)
        );
        if let Some(origin) = &ran.origin {
            lines += &format!("origin {}\n", hex(origin));
        }
        lines += &match result {
            Ok(response) => format!("ok {}\n", hex(response)),
            Err(Failure { code, message }) => {
                format!("failed {code} {}\n", hex(message.as_bytes()))
            }
        };
        let known = self.known.entry(slot).or_default();
        for (key, value) in &effects.written {
            let shown = value.as_deref().map_or_else(|| "-".to_owned(), hex);
            lines += &format!("wrote {} {shown}\n", hex(key));
            match value {
                Some(value) => known.insert(key.clone(), value.clone()),
                None => known.remove(key),
            };
        }
        for event in &effects.events {
            lines += &format!("emitted {} {}\n", hex(&event.topic), hex(&event.data));
        }
        for sent in &effects.sent {
            let (kind, to) = sent.to().parts();
            let fields =
                [to.as_bytes(), &sent.key, &sent.payload, &sent.from, &sent.token].map(hex);
            lines += &format!("sent {kind} {}\n", fields.join(" "));
        }
        if let Some(time_ms) = effects.wake_ms {
            lines += &format!("armed {time_ms}\n");
        }
        self.write(&(lines + "done\n"));
    }

    fn write(&mut self, lines: &str) {
        self.file.write_all(lines.as_bytes()).expect("what a test host does can be recorded");
    }
}

/// Two digits a byte; `.` for no bytes, so that each field is there.
fn hex(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        return ".".to_owned();
    }
    bytes.iter().fold(String::new(), |mut digits, byte| {
        // Writing to a `String` cannot fail.
        let _ = write!(digits, "{byte:02x}");
        digits
    })
}
