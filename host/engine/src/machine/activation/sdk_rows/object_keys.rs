//! The stored keys of one object, as `sdk/src/storage/mod.rs` lists them.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::{JOURNALS, PAGES, RUNS, RunningRun, STRING_END, prefixes, split_string};

const MAP: u8 = 1;
const AGENDA: u8 = 5;
/// The first byte of the rows of timers that are in no collection.
const TIMER_STATE: u8 = 7;
const HELD_RUNS: u8 = 13;
const INDEX_SWEEPS: u8 = 0xf0;
const ADDED_TOPIC: u8 = 0xff;

/// An object's type and key.
#[derive(Clone, Copy)]
pub(in crate::machine) struct ObjectKeys<'a> {
    /// Empty for the main type.
    pub(in crate::machine) added: &'a str,
    pub(in crate::machine) key: &'a str,
}

/// One of an object's timers.
pub(in crate::machine) struct Timer<'a> {
    /// With its zero bytes escaped.
    name: &'a [u8],
    pub(in crate::machine) time_ms: u64,
    pub(in crate::machine) is_retry: bool,
    /// The key of its item in the agenda.
    pub(in crate::machine) item: Vec<u8>,
}

impl Timer<'_> {
    pub(in crate::machine) fn is_delayed_message(&self) -> bool {
        self.name.starts_with(b"raftkv:send:")
    }

    /// Whether a method has set it, and not the SDK.
    pub(in crate::machine) fn is_of_method(&self) -> bool {
        !self.name.starts_with(b"raftkv:")
    }

    /// The home of the pages that it deletes, if it does that.
    fn swept_home(&self) -> Option<u64> {
        let numbers = str::from_utf8(self.name.strip_prefix(b"raftkv:sweep:")?).ok()?;
        numbers.split_once(':')?.0.parse().ok()
    }
}

impl ObjectKeys<'_> {
    pub(in crate::machine) fn fields(self) -> Vec<u8> {
        let [_, mut stored] = self.prefixes();
        stored.extend_from_slice(self.key.as_bytes());
        stored
    }

    /// The prefixes of its other rows, except the pages of its runs and its items in the agenda.
    pub(in crate::machine) fn ranges(self) -> [Vec<u8>; 6] {
        let (timers, key) = (self.collection(), string(self.key));
        let failures = joined(MAP, &[&string(&format!("{timers}:failed")), &key]);
        let causes = joined(TIMER_STATE, &[timers.as_bytes(), b"\0", &key]);
        [self.tables(), self.timers(), failures, causes, self.runs(RUNS), self.runs(HELD_RUNS)]
    }

    /// The prefix of the pages that one of those rows refers to, if any.
    pub(in crate::machine) fn pages(self, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let home = match key.starts_with(&self.table(JOURNALS)) {
            true => member(member(str::from_utf8(value).ok()?, "pages")?, "home")?.parse().ok()?,
            false => self.timer(key, value)?.swept_home()?,
        };
        Some(joined(PAGES, &[&string(self.added), &u64::to_be_bytes(home)]))
    }

    /// The timer in one of its rows, if that is one.
    pub(in crate::machine) fn timer<'r>(self, key: &'r [u8], value: &[u8]) -> Option<Timer<'r>> {
        if key.first() != Some(&MAP) {
            return None;
        }
        let stored_name = key.strip_prefix(self.timers().as_slice())?;
        let (time, delay) = value.split_first_chunk::<8>()?;
        let item = [&self.agenda()[..], time, &string(self.key), stored_name].concat();
        Some(Timer {
            name: split_string(stored_name)?.0,
            time_ms: u64::from_be_bytes(*time),
            is_retry: delay.iter().any(|byte| *byte != 0),
            item,
        })
    }

    /// The key and the value of the timer that brings its indexes up to date.
    pub(in crate::machine) fn index_timer(self, time_ms: u64) -> (Vec<u8>, Vec<u8>) {
        let key = [self.timers(), string("raftkv:indexes")].concat();
        (key, [time_ms.to_be_bytes(), [0; 8]].concat())
    }

    /// The row that a slot has once a version has declared indexes for the type.
    pub(in crate::machine) fn index_sweep(self) -> Vec<u8> {
        joined(INDEX_SWEEPS, &[self.added.as_bytes(), b"\xffraftkv:indexes"])
    }

    /// The prefix of the items of the type's agenda. The row with this key has the rest of a key before which
    /// there is no item.
    pub(in crate::machine) fn agenda(self) -> Vec<u8> {
        joined(AGENDA, &[&string(&self.collection())])
    }

    /// The row with a place in that agenda before which there are only retries.
    pub(in crate::machine) fn frontier(self) -> Vec<u8> {
        joined(TIMER_STATE, &[self.collection().as_bytes(), b":frontier"])
    }

    /// The prefix of the callbacks that it awaits.
    pub(in crate::machine) fn callbacks(self) -> Vec<u8> {
        self.table("raftkv:callbacks")
    }

    pub(in crate::machine) fn topic(self) -> Vec<u8> {
        match self.added {
            "" => self.key.as_bytes().to_vec(),
            name => joined(ADDED_TOPIC, &[name.as_bytes(), b"/", self.key.as_bytes()]),
        }
    }

    /// Whether its rows have a run that has not ended. A summary without a journal counts for nothing.
    pub(in crate::machine) fn has_running_run(self, rows: &BTreeMap<Vec<u8>, Vec<u8>>) -> bool {
        let journals = self.table(JOURNALS);
        rows.iter().any(|(key, value)| match key.starts_with(&journals) {
            // A module of an older SDK may have left the summary behind, or written none.
            true => value.starts_with(br#"{"summary":{"status":"running""#),
            false => {
                RunningRun::of(key, value).is_some_and(|run| rows.contains_key(&run.journal_key))
            }
        })
    }

    /// Whether `object delete` has begun to remove it (`sdk/src/object/delete.rs`).
    pub(in crate::machine) fn is_partly_deleted(self, rows: &BTreeMap<Vec<u8>, Vec<u8>>) -> bool {
        rows.get(&self.fields()).is_some_and(|fields| fields.starts_with(b"\"partly deleted"))
    }

    fn prefixes(self) -> [Vec<u8>; 2] {
        prefixes(Some(self.added).filter(|name| !name.is_empty()))
    }

    fn tables(self) -> Vec<u8> {
        let [tables, _] = self.prefixes();
        [tables, string(self.key), vec![MAP]].concat()
    }

    fn table(self, name: &str) -> Vec<u8> {
        [self.tables(), string(name)].concat()
    }

    /// The name of the collections of the type's timers.
    fn collection(self) -> String {
        match self.added {
            "" => "raftkv:timers".to_owned(),
            name => format!("raftkv:timers:{name}"),
        }
    }

    fn timers(self) -> Vec<u8> {
        joined(MAP, &[&string(&self.collection()), &string(self.key)])
    }

    fn runs(self, kind: u8) -> Vec<u8> {
        joined(kind, &[&string(self.added), &string(self.key)])
    }
}

fn joined(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    [vec![kind], parts.concat()].concat()
}

/// A text as a part of a key.
fn string(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len() + STRING_END.len());
    for byte in text.bytes() {
        bytes.push(byte);
        bytes.extend((byte == 0).then_some(0xff_u8));
    }
    bytes.extend(STRING_END);
    bytes
}

/// The text of a member of a JSON object. The other members may have any depth and any numbers.
fn member<'j>(object: &'j str, name: &str) -> Option<&'j str> {
    let mut members: BTreeMap<String, &'j RawValue> = serde_json::from_str(object).ok()?;
    members.remove(name).map(RawValue::get)
}
