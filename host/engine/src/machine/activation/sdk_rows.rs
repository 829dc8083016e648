//! The rows of the SDK that a trial has to understand. `docs/plugin-abi.md` has their formats.

mod object_keys;

use raft_kv_interface::{Holder, holds_all_of};

pub(in crate::machine) use self::object_keys::ObjectKeys;
use super::sample::excerpt;

/// The first bytes of the keys of an object's tables, and of its fields.
const TABLES: u8 = 6;
const FIELDS: u8 = 8;
/// The same for an added type, whose name follows.
const ADDED_TABLES: u8 = 10;
const ADDED_FIELDS: u8 = 9;
/// The first byte of the keys of the summaries of workflow runs.
pub(super) const RUNS: u8 = 11;
/// That of the pages of a long run.
const PAGES: u8 = 12;
/// The table with their journals.
pub(super) const JOURNALS: &str = "raftkv:workflows";
const STRING_END: [u8; 2] = [0, 1];

/// The key of the marker of a slot's unfinished conversion.
pub(in crate::machine) const MARKER_KEY: &[u8] = b"";
const MAGIC: &[u8] = b"raftkv:gradual\x01";

/// The state that a marker records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::machine) enum Marker {
    Advancing,
    Retreating,
    Retreated,
}

impl Marker {
    pub(super) fn of(value: &[u8]) -> Option<Self> {
        Some(match value.strip_prefix(MAGIC)? {
            [0, 0, 0, 0, .., 1] => Marker::Retreated,
            [0, 0, 0, 0, ..] => Marker::Retreating,
            _ => Marker::Advancing,
        })
    }

    /// A value without the tag that it got if it was written under this marker.
    pub(in crate::machine) fn untagged<'v>(marker: &[u8], value: &'v [u8]) -> &'v [u8] {
        let tag = marker.get(MAGIC.len() + size_of::<u32>()..).and_then(<[u8]>::first_chunk::<16>);
        tag.and_then(|tag| value.strip_prefix(tag)).unwrap_or(value)
    }

    /// Changes an advancing marker so that the next wake converts rows, and runs no timer.
    pub(super) fn take_turn(value: &mut [u8]) {
        if let Some(is_plugins_turn) = value.last_mut() {
            *is_plugins_turn = 0;
        }
    }
}

/// The prefixes of a type's tables and of its fields.
pub(super) fn prefixes(added: Option<&str>) -> [Vec<u8>; 2] {
    match added {
        Some(name) => [ADDED_TABLES, ADDED_FIELDS]
            .map(|kind| [&[kind][..], name.as_bytes(), &STRING_END].concat()),
        None => [vec![TABLES], vec![FIELDS]],
    }
}

/// The key of a made-up timer's call.
pub(super) fn call_key(added: Option<&str>) -> Vec<u8> {
    let [tables, _] = prefixes(added);
    [&tables[..], b"\0\x01\x01raftkv:calls\0\x01\0\x01"].concat()
}

/// Whether a call of the same method has all of another's arguments.
pub(super) fn is_same_call(call: &[u8], original: &[u8]) -> bool {
    let start = original.iter().position(|byte| *byte == b' ').unwrap_or(0);
    call.get(start..).is_some_and(|arguments| holds_all_of(arguments, &original[start..]))
}

/// The stored key of an object's row.
pub(super) struct ObjectRow<'a> {
    /// Its type, unless that is the main one.
    pub(super) added: Option<&'a str>,
    object: &'a [u8],
    pub(super) holder: Holder<'a>,
    entry: &'a [u8],
}

impl<'a> ObjectRow<'a> {
    pub(super) fn of(key: &'a [u8]) -> Option<Self> {
        let (added, rest) = match key {
            [FIELDS | TABLES, rest @ ..] => (None, rest),
            [ADDED_FIELDS | ADDED_TABLES, rest @ ..] => {
                let (name, rest) = split_string(rest)?;
                (Some(str::from_utf8(name).ok()?), rest)
            }
            _ => return None,
        };
        if matches!(key[0], FIELDS | ADDED_FIELDS) {
            return Some(ObjectRow { added, object: rest, holder: Holder::Fields, entry: b"" });
        }
        let (object, rest) = split_string(rest)?;
        let (table, entry) = split_string(rest.strip_prefix(&[1])?)?;
        let holder = match str::from_utf8(table).ok()? {
            "raftkv:calls" => Holder::Timer,
            "raftkv:callbacks" => Holder::Callback,
            table => Holder::Table(table),
        };
        Some(ObjectRow { added, object, holder, entry })
    }

    pub(super) fn place(&self) -> String {
        let text = |bytes| format!("{:?}", format!("{:.48}", String::from_utf8_lossy(bytes)));
        let kind = self.added.unwrap_or("object");
        match (text(self.object), split_string(self.entry)) {
            (object, _) if self.entry.is_empty() => format!("{kind} {object}"),
            (object, Some((entry, []))) if !entry.contains(&0) => {
                format!("{} of {kind} {object}", text(entry))
            }
            (object, _) => format!("{} of {kind} {object}", excerpt(self.entry, 0)),
        }
    }
}

/// The summary of a workflow run that has not ended.
pub(super) struct RunningRun<'a> {
    pub(super) key: &'a [u8],
    pub(super) workflow: &'a str,
    pub(super) journal_key: Vec<u8>,
}

impl<'a> RunningRun<'a> {
    pub(super) fn of(key: &'a [u8], summary: &'a [u8]) -> Option<Self> {
        let rest = summary.strip_prefix(br#"{"status":"running","workflow":""#)?;
        let (workflow, _) = str::from_utf8(rest).ok()?.split_once('"')?;
        let (added, rest) = split_string(key.strip_prefix(&[RUNS])?)?;
        let (object, name) = split_string(rest)?;
        let [tables, _] = prefixes(str::from_utf8(added).ok().filter(|name| !name.is_empty()));
        let parts: [&[u8]; 6] =
            [&tables, object, &STRING_END, b"\x01raftkv:workflows", &STRING_END, name];
        Some(RunningRun { key, workflow, journal_key: parts.concat() })
    }

    /// The prefix of the pages that a replay of its journal reads, if it has any.
    pub(super) fn pages(&self, journal: &[u8]) -> Option<Vec<u8>> {
        let journal: serde_json::Value = serde_json::from_slice(journal).ok()?;
        let [home, id] = [journal["pages"]["home"].as_u64()?, journal["id"].as_u64()?];
        let (added, _) = split_string(self.key.get(1..)?)?;
        Some([&[PAGES], added, &STRING_END, &home.to_be_bytes(), &id.to_be_bytes()].concat())
    }
}

/// Whether a row holds the time of a timer, its place in the agenda, or its call.
pub(in crate::machine) fn is_timer_row(key: &[u8]) -> bool {
    key.get(1..).is_some_and(|name| name.starts_with(b"raftkv:timers"))
        || ObjectRow::of(key).is_some_and(|row| matches!(row.holder, Holder::Timer))
}

/// Whether a row records the state of indexes, which steps reset on purpose.
pub(super) fn is_index_state(key: &[u8]) -> bool {
    key.ends_with(b"\xffraftkv:indexes")
}

/// The first key after all keys with this prefix.
pub(in crate::machine) fn end_of(prefix: &[u8]) -> Vec<u8> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX).expect("it begins with a kind");
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end
}

fn split_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.windows(2).position(|pair| pair == STRING_END)?;
    Some((&bytes[..end], &bytes[end + 2..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_was_written_during_a_gradual_step_leads_to_its_journal() {
        let marker = [MAGIC, &[0, 0, 0, 2], &[7; 16], &STRING_END].concat();
        let summary = [&[7; 16][..], br#"{"status":"running","workflow":"buy"}"#].concat();
        let key = b"\x0b\0\x01a\0\xff\0\x01run\0\x01";
        let run = RunningRun::of(key, Marker::untagged(&marker, &summary)).unwrap();
        assert_eq!(run.workflow, "buy");
        assert_eq!(run.journal_key, b"\x06a\0\xff\0\x01\x01raftkv:workflows\0\x01run\0\x01");
    }
}
