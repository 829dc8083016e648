//! The keys and objects that stored rows belong to. History has rows, and no plugin that could be asked about them.
//! The command line and the node's preview of a restore compare two moments by these rules.
//!
//! Later versions of a plugin read its rows, so these layouts never change. They are described in
//! `plugins/kv/src/machine/row.rs`, `plugins/etcd/src/machine/rows.rs` and `sdk/src/storage/mod.rs`.

use bytes::Bytes;
use raft_kv_interface::{Interface, SECTION};
use raft_kv_sdk::storage::Key;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// In the version of a value of `kv`: its deadline follows.
const HAS_DEADLINE: u64 = 1 << 63;
/// The version of the values that the expiry index keeps for itself.
const HIDDEN_VERSION: u64 = 1;

/// The first bytes of the rows of objects.
const MAP: u8 = 1;
const TABLES: u8 = 6;
const FIELDS: u8 = 8;
const ADDED_FIELDS: u8 = 9;
const ADDED_TABLES: u8 = 10;

type Result<T> = std::result::Result<T, Unreadable>;

/// Why rows cannot be listed as keys or objects.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    #[error(
        "a comparison requires the plugin kv, etcd or one with objects, and cannot read the rows \
         of {0}"
    )]
    Plugin(String),
    #[error("the keyspace ran plugins of different kinds at the two moments")]
    Mixed,
    #[error("the keyspace had a value without a version, which another plugin than kv wrote")]
    Unversioned,
}

/// The way in which a plugin stores its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    KeyValue,
    Etcd,
    Objects,
}

/// A user's value in the key-value store.
#[derive(Debug, PartialEq, Eq)]
pub struct Value<'a> {
    pub bytes: &'a [u8],
    pub expires_at_ms: Option<u64>,
}

/// A row, as a part of a key or an object.
#[derive(Debug, PartialEq, Eq)]
pub struct Part<'a> {
    pub key: Vec<u8>,
    /// Empty for a key, and for an object of the main type.
    pub added_type: String,
    /// Whether the key or object exists by this row.
    pub is_head: bool,
    /// The row's value without the plugin's bookkeeping.
    pub content: &'a [u8],
    pub expires_at_ms: Option<u64>,
}

/// A part's moment (0 for the earlier one), whether it is a head, whether its TTL ends by the later moment, and its hash.
pub type Note = [u8; 11];

/// One key or object at both moments.
#[derive(Default)]
pub struct States {
    exists: [bool; 2],
    /// The sums of the rows' hashes.
    sums: [u64; 2],
    is_due: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Created,
    Changed,
    Deleted,
}

impl Change {
    pub fn name(self) -> &'static str {
        match self {
            Change::Created => "created",
            Change::Changed => "changed",
            Change::Deleted => "deleted",
        }
    }
}

impl States {
    pub fn add(&mut self, [side, is_head, is_due, hash @ ..]: Note) {
        let side = usize::from(side);
        self.exists[side] |= is_head == 1;
        self.sums[side] = self.sums[side].wrapping_add(u64::from_le_bytes(hash));
        self.is_due |= is_due == 1;
    }

    pub fn change(&self) -> Option<Change> {
        match self.exists {
            [false, true] => Some(Change::Created),
            [true, true] if self.sums[0] != self.sums[1] => Some(Change::Changed),
            // An expiry is no change: until the row is reclaimed, the slot's digest does not show it.
            [true, false] if !self.is_due => Some(Change::Deleted),
            _ => None,
        }
    }
}

impl Layout {
    /// The layout that follows from a plugin's name. Otherwise its module decides.
    pub fn of_name(plugin: &str) -> Option<Layout> {
        match plugin {
            "kv" => Some(Layout::KeyValue),
            "etcd" => Some(Layout::Etcd),
            _ => None,
        }
    }

    /// The one layout of some plugins, and their interfaces if they have objects. Each plugin comes with its name,
    /// and with its module unless [`Layout::of_name`] knows it.
    pub fn of_all(plugins: &[(String, Bytes)]) -> Result<(Layout, Vec<Interface>)> {
        let (mut layouts, mut interfaces) = (Vec::new(), Vec::new());
        for (name, module) in plugins {
            let named = Layout::of_name(name);
            if named.is_none() {
                let unreadable = || Unreadable::Plugin(name.clone());
                interfaces.push(interface_of(module).ok_or_else(unreadable)?);
            }
            layouts.push(named.unwrap_or(Layout::Objects));
        }
        layouts.dedup();
        match layouts[..] {
            [layout] => Ok((layout, interfaces)),
            _ => Err(Unreadable::Mixed),
        }
    }

    /// A row's part at a time; none for an internal row, a tombstone or an expired value.
    pub fn part_of<'a>(self, key: &[u8], row: &'a [u8], unix_ms: u64) -> Result<Option<Part<'a>>> {
        Ok(match self {
            Layout::KeyValue => live_value(row, unix_ms)?.map(|value| Part {
                expires_at_ms: value.expires_at_ms,
                ..Part::head(key, String::new(), value.bytes)
            }),
            Layout::Etcd => {
                // The fourth number counts the key's puts, and is 0 in a tombstone.
                let is_live = row.get(24..32).is_some_and(|puts| puts != [0_u8; 8]);
                let key = key.strip_prefix(b"h").filter(|_| is_live);
                key.map(|key| Part::head(key, String::new(), row))
            }
            Layout::Objects => object_part(key, row),
        })
    }
}

impl<'a> Part<'a> {
    fn head(key: &[u8], added_type: String, content: &'a [u8]) -> Self {
        Part { key: key.to_vec(), added_type, is_head: true, content, expires_at_ms: None }
    }

    /// `row_key` is the key of its row, and `later_ms` the time of the later moment.
    pub fn note(&self, row_key: &[u8], side: u8, later_ms: u64) -> Note {
        let is_due = self.expires_at_ms.is_some_and(|deadline| deadline <= later_ms);
        let seed = xxh3_64(row_key) ^ self.expires_at_ms.unwrap_or(0);
        let mut note: Note = [0; 11];
        note[..3].copy_from_slice(&[side, u8::from(self.is_head), u8::from(is_due)]);
        note[3..].copy_from_slice(&xxh3_64_with_seed(self.content, seed).to_le_bytes());
        note
    }
}

/// The value in a row of `kv` at a time; none if it has expired, or the row is only one of the expiry index.
pub fn live_value(row: &[u8], unix_ms: u64) -> Result<Option<Value<'_>>> {
    let (version, rest) = match take_word(row)? {
        (0, []) => return Ok(None),
        (0, rest) => take_word(rest)?,
        plain => plain,
    };
    let (expires_at_ms, bytes) = match version & HAS_DEADLINE {
        0 => (None, rest),
        _ => take_word(rest).map(|(deadline, bytes)| (Some(deadline), bytes))?,
    };
    let is_hidden = (version & !HAS_DEADLINE) == HIDDEN_VERSION;
    let is_live = !is_hidden && expires_at_ms.is_none_or(|deadline| deadline > unix_ms);
    Ok(is_live.then_some(Value { bytes, expires_at_ms }))
}

fn take_word(row: &[u8]) -> Result<(u64, &[u8])> {
    let (word, rest) = row.split_first_chunk().ok_or(Unreadable::Unversioned)?;
    Ok((u64::from_le_bytes(*word), rest))
}

/// An object consists of its fields, its tables and the times of its timers. The SDK's tables have its runs and the
/// calls of its timers.
fn object_part<'a>(key: &[u8], row: &'a [u8]) -> Option<Part<'a>> {
    let (&kind, mut rest) = key.split_first()?;
    let added_type = match kind {
        ADDED_FIELDS | ADDED_TABLES => String::decode_key(&mut rest)?,
        MAP => match String::decode_key(&mut rest)?.strip_prefix("raftkv:timers")? {
            "" => String::new(),
            name if name.ends_with(":failed") => return None,
            name => name.strip_prefix(':')?.to_owned(),
        },
        FIELDS | TABLES => String::new(),
        _ => return None,
    };
    if matches!(kind, FIELDS | ADDED_FIELDS) {
        // A space at the end says that the object's indexes are up to date.
        return Some(Part::head(rest, added_type, row.trim_ascii_end()));
    }
    let key = Vec::<u8>::decode_key(&mut rest)?;
    let (is_of_index, content) = match kind {
        MAP => (String::decode_key(&mut rest)? == "raftkv:indexes", row.get(..8)?),
        _ => (matches!(rest, [MAP, 0xfe | 0xff, ..]), row),
    };
    (!is_of_index).then_some(Part { key, added_type, is_head: false, content, expires_at_ms: None })
}

/// The interface of a module, if it has objects.
fn interface_of(module: &[u8]) -> Option<Interface> {
    // The magic number and the version precede the sections.
    let mut rest = module.get(8..)?;
    loop {
        let is_custom = *rest.split_off_first()? == 0;
        let mut section = take_sized(&mut rest)?;
        if is_custom && take_sized(&mut section)? == SECTION.as_bytes() {
            return Interface::parse(section).ok();
        }
    }
}

/// WebAssembly writes lengths as protocol buffers do.
fn take_sized<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = prost::decode_length_delimiter(&mut *bytes).ok()?;
    bytes.split_off(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_share_its_row_with_the_expiry_index_and_ends_at_its_deadline() {
        let row = |words: &[u64], value: &str| {
            Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes()).chain(value.bytes()))
        };
        let (shared, hidden) = (row(&[0, 7 | HAS_DEADLINE, 50], "v"), [1 | HAS_DEADLINE, 50]);
        let value = Value { bytes: b"v", expires_at_ms: Some(50) };
        assert_eq!(live_value(&shared, 49).unwrap(), Some(value));
        for (row, unix_ms) in [(shared, 50), (row(&[0], ""), 0), (row(&hidden, "v"), 0)] {
            assert_eq!(live_value(&row, unix_ms).unwrap(), None, "{row:?}");
        }
        live_value(b"short", 0).unwrap_err();
    }

    #[test]
    fn the_rows_of_indexes_and_agendas_are_no_parts_of_objects() {
        let owner = |key: &[u8]| {
            let part = object_part(key, b"12345678")?;
            Some(format!("{}/{}", part.added_type, String::from_utf8_lossy(&part.key)))
        };
        for (key, expected) in [
            (&b"\x08tea"[..], Some("/tea")),
            (&b"\x09Stock\0\x01tea"[..], Some("Stock/tea")),
            (&b"\x06tea\0\x01\x01prices\0\x01x"[..], Some("/tea")),
            (&b"\x0aStock\0\x01tea\0\x01\x01prices\0\x01x"[..], Some("Stock/tea")),
            (&b"\x01raftkv:timers\0\x01tea\0\x01brew\0\x01"[..], Some("/tea")),
            (&b"\x01raftkv:timers:Stock\0\x01tea\0\x01brew\0\x01"[..], Some("Stock/tea")),
            (&b"\x01raftkv:timers:failed\0\x01tea\0\x01brew\0\x01"[..], None),
            (&b"\x01raftkv:timers\0\x01tea\0\x01raftkv:indexes\0\x01"[..], None),
            (&b"\x05raftkv:timers\0\x01"[..], None),
            (&b"\x06tea\0\x01\x01\xfe\0\0\0\x01"[..], None),
            (&b"\x06tea\0\x01\x01\xffraftkv:indexes"[..], None),
            (&b""[..], None),
        ] {
            assert_eq!(owner(key).as_deref(), expected, "{key:?}");
        }
    }
}
