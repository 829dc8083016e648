//! Input that was read in one way, and may have been meant in another.

use std::{collections::HashMap, fmt};

use base64::{Engine, prelude::BASE64_STANDARD};
use xxhash_rust::xxh3::xxh3_64;

use super::{record::Record, report::Place, source::quoted};

/// Repeats are found of this many keys, which take about 35 MiB.
const MAX_KEYS_REMEMBERED: usize = 1_000_000;

/// One kind of ambiguity in an input.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ambiguity {
    /// Its name for programs, such as `repeated_key`.
    pub kind: &'static str,
    /// Its first occurrence.
    pub place: Place,
    /// The number of occurrences.
    pub count: u64,
    /// How the first was read, and how to settle it.
    pub message: String,
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            0 | 1 => write!(f, "{}: {}", self.place, self.message),
            count => write!(f, "{} and {} more: {}", self.place, count - 1, self.message),
        }
    }
}

/// At most one entry for each kind.
#[derive(Default)]
pub(super) struct Ambiguities(pub(super) Vec<Ambiguity>);

impl Ambiguities {
    /// The message is the start of `text`, in quotes, followed by `remark`.
    pub(super) fn note(&mut self, kind: &'static str, place: Place, text: &[u8], remark: &str) {
        match self.0.iter_mut().find(|known| known.kind == kind) {
            Some(known) => known.count += 1,
            None => {
                let message = format!("{} {remark}", quoted(&String::from_utf8_lossy(text)));
                self.0.push(Ambiguity { kind, place, count: 1, message });
            }
        }
    }
}

/// Finds the ambiguities that all formats share.
#[derive(Default)]
pub(super) struct RecordCheck {
    found: Ambiguities,
    /// The hash of each key, and that of its value and TTL.
    seen: HashMap<u64, u64>,
    /// It counts only if no value is plainly text.
    base64: Ambiguities,
    has_text: bool,
}

impl RecordCheck {
    pub(super) fn push(&mut self, record: &Record) {
        let Record { place, key, value, ttl, .. } = record;
        let expiry = record.expires_at_ms.or(ttl.map(|ttl| ttl.as_millis() as u64));
        let (hash, content) = (xxh3_64(key), xxh3_64(value) ^ expiry.unwrap_or(0));
        if self.seen.len() >= MAX_KEYS_REMEMBERED && !self.seen.contains_key(&hash) {
            let remark = "is beyond the first million keys, so a repeat of it is not noticed: \
                          import smaller files to have all checked";
            self.found.note("unchecked_key", *place, key, remark);
        } else if self.seen.insert(hash, content).is_some_and(|earlier| earlier != content) {
            let remark = "is also the key of an earlier record, and replaces its value and TTL: \
                          keep one of them";
            self.found.note("repeated_key", *place, key, remark);
        }
        self.has_text = self.has_text || BASE64_STANDARD.decode(value).is_err();
        if !self.has_text && value.ends_with(b"=") {
            let remark = "is stored as it is, but all values look like base64: name the field \
                          value_base64 to decode them, or give --format to keep them";
            self.base64.note("base64", *place, value, remark);
        }
    }

    /// `is_guessed_text`: the values were taken as text, and the user has named no format.
    pub(super) fn finish(mut self, is_guessed_text: bool) -> Vec<Ambiguity> {
        if is_guessed_text && !self.has_text {
            self.found.0.extend(self.base64.0);
        }
        self.found.0
    }
}
