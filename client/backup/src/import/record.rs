//! The fields of a record, and the key and value that they stand for in each format.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use raft_kv_text::whole_number;

use super::{
    report::{
        Fault, ImportFormat,
        ImportFormat::{Consul, Csv, Etcd, Json},
        Place,
    },
    source::quoted,
};

/// The highest limits that a node can be configured with.
const MAX_KEY_BYTES: usize = 64 << 10;
const MAX_VALUE_BYTES: usize = 8 << 20;
/// In 1973. A smaller deadline is probably in seconds, and would remove its key.
const EARLIEST_DEADLINE_MS: u64 = 100_000_000_000;

/// A known field, and the format that it belongs to if only one has it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Name(pub(super) &'static str, pub(super) Option<ImportFormat>);

pub(super) const KEY: Name = Name("key", None);
pub(super) const VALUE: Name = Name("value", None);
pub(super) const KEY_BASE64: Name = Name("key_base64", Some(Json));
pub(super) const VALUE_BASE64: Name = Name("value_base64", Some(Json));
pub(super) const TTL_MS: Name = Name("ttl_ms", Some(Json));
pub(super) const EXPIRES_AT_MS: Name = Name("expires_at_ms", Some(Json));
/// Marks the first and the last line of an export.
pub(super) const EXPORT: Name = Name("export", Some(Json));
pub(super) const NAMESPACE: Name = Name("namespace", Some(Consul));
pub(super) const PARTITION: Name = Name("partition", Some(Consul));
pub(super) const FLAGS: Name = Name("flags", Some(Consul));
const LEASE: Name = Name("lease", Some(Etcd));

const NAMES: [Name; 18] = [
    KEY,
    VALUE,
    KEY_BASE64,
    VALUE_BASE64,
    TTL_MS,
    EXPIRES_AT_MS,
    EXPORT,
    // etcd and `scan --output json` write it. A cluster gives its own versions.
    Name("version", None),
    Name("create_revision", Some(Etcd)),
    Name("mod_revision", Some(Etcd)),
    LEASE,
    FLAGS,
    NAMESPACE,
    PARTITION,
    // Consul's HTTP API adds these.
    Name("create_index", Some(Consul)),
    Name("modify_index", Some(Consul)),
    Name("lock_index", Some(Consul)),
    Name("session", Some(Consul)),
];

impl Name {
    /// Finds a field in any letter case, and however its words are joined.
    pub(super) fn find(written: &str) -> Option<Name> {
        let exact = NAMES.into_iter().find(|name| name.0 == written);
        exact.or_else(|| NAMES.into_iter().find(|name| letters(name.0).eq(letters(written))))
    }
}

/// A name in lower case, without separators.
pub(super) fn letters(name: &str) -> impl Iterator<Item = char> {
    let is_filler = |character: char| character.is_whitespace() || "_-()".contains(character);
    name.chars().filter(move |character| !is_filler(*character)).map(|c| c.to_ascii_lowercase())
}

/// The content of a field.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Cell {
    Null,
    Text(String),
    /// Any other JSON value, as it is written.
    Literal(String),
}

/// A record as it is written.
pub(super) struct Fields {
    pub(super) place: Place,
    cells: Vec<(Name, Cell)>,
}

/// A key to put.
pub(super) struct Record {
    pub(super) place: Place,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    /// It counts from the put, and only without a deadline.
    pub(super) ttl: Option<Duration>,
    /// Unix time.
    pub(super) expires_at_ms: Option<u64>,
    pub(super) has_lease: bool,
    pub(super) has_flags: bool,
}

/// Takes the records of an input, in their order.
pub(super) type Emit<'a> = &'a mut dyn FnMut(Record) -> Result<(), Fault>;

impl Record {
    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }

    /// The TTL at this Unix time; zero if the deadline has passed.
    pub(super) fn ttl_at(&self, now_ms: u64) -> Option<Duration> {
        self.expires_at_ms.map(|at| Duration::from_millis(at.saturating_sub(now_ms))).or(self.ttl)
    }
}

impl Fields {
    pub(super) fn new(place: Place) -> Self {
        Fields { place, cells: Vec::new() }
    }

    pub(super) fn add(&mut self, name: Name, cell: Cell) -> Result<(), String> {
        if self.get(name).is_some() {
            return Err(format!("it has the field {} twice", name.0));
        }
        self.cells.push((name, cell));
        Ok(())
    }

    pub(super) fn get(&self, name: Name) -> Option<&Cell> {
        self.cells.iter().find(|(other, _)| *other == name).map(|(_, cell)| cell)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        let bytes = |(_, cell): &(Name, Cell)| match cell {
            Cell::Null => 0,
            Cell::Text(text) | Cell::Literal(text) => text.len(),
        };
        self.cells.iter().map(bytes).sum()
    }

    /// The format that one of the fields belongs to.
    pub(super) fn owner(&self) -> Option<ImportFormat> {
        self.cells.iter().find_map(|(name, _)| name.1)
    }

    pub(super) fn has_base64_value(&self) -> bool {
        matches!(self.get(VALUE), Some(Cell::Text(text)) if BASE64_STANDARD.decode(text).is_ok())
    }

    pub(super) fn decode(mut self, format: ImportFormat) -> Result<Record, Fault> {
        self.record(format).map_err(|problem| self.place.fault(problem))
    }

    fn record(&mut self, format: ImportFormat) -> Result<Record, String> {
        self.check_names(if format == Csv { Json } else { format })?;
        let (key, value) = match format {
            Json | Csv => (self.either(KEY, KEY_BASE64)?, self.either(VALUE, VALUE_BASE64)?),
            // etcd leaves out an empty value.
            Etcd => (self.base64(KEY)?, Some(self.base64(VALUE)?.unwrap_or_default())),
            Consul if self.get(VALUE) == Some(&Cell::Null) => (self.text(KEY)?, Some(Bytes::new())),
            Consul => (self.text(KEY)?, self.base64(VALUE)?),
        };
        let (key, value) = (key.ok_or("it has no key")?, value.ok_or("it has no value")?);
        if key.is_empty() {
            return Err("the key is empty".to_owned());
        }
        check_length("key", &key, MAX_KEY_BYTES)?;
        check_length("value", &value, MAX_VALUE_BYTES)?;
        let ttl = match self.number(TTL_MS)?.map(u64::try_from) {
            None => None,
            Some(Ok(ttl_ms @ 1..)) => Some(Duration::from_millis(ttl_ms)),
            Some(_) => return Err(format!("ttl_ms must be above 0, and at most {}", u64::MAX)),
        };
        let expires_at_ms = self.deadline()?;
        let is_set = |name| self.number(name).map(|number| number.is_some_and(|n| n != 0));
        let (has_lease, has_flags) = (is_set(LEASE)?, is_set(FLAGS)?);
        Ok(Record { place: self.place, key, value, ttl, expires_at_ms, has_lease, has_flags })
    }

    fn deadline(&self) -> Result<Option<u64>, String> {
        let Some(Cell::Text(text) | Cell::Literal(text)) = self.get(EXPIRES_AT_MS) else {
            return Ok(None);
        };
        // Not `whole_number`: a spreadsheet's `1.8E+12` may be years off.
        match text.trim().parse() {
            Ok(at @ EARLIEST_DEADLINE_MS..) => Ok(Some(at)),
            _ => Err(format!(
                "expires_at_ms is {}: write all digits of the milliseconds since 1970, such as 1800000000000",
                quoted(text)
            )),
        }
    }

    /// The formats differ in what they put in base64, so a record of another one must not pass.
    fn check_names(&self, format: ImportFormat) -> Result<(), String> {
        for (Name(name, owner), _) in &self.cells {
            if let Some(owner) = owner.filter(|owner| *owner != format) {
                return Err(format!(
                    "the field {name} belongs to the format {owner}, but the input is read as \
                     {format}, which encodes values differently: import the unedited export by itself"
                ));
            }
        }
        Ok(())
    }

    fn either(&mut self, plain: Name, encoded: Name) -> Result<Option<Bytes>, String> {
        match (self.text(plain)?, self.base64(encoded)?) {
            (Some(_), Some(_)) => Err(format!("it has both {} and {}", plain.0, encoded.0)),
            (plain, encoded) => Ok(plain.or(encoded)),
        }
    }

    /// Takes a string out of its field.
    fn text(&mut self, name: Name) -> Result<Option<Bytes>, String> {
        match self.cells.iter_mut().find(|(other, _)| *other == name) {
            None | Some((_, Cell::Null)) => Ok(None),
            Some((_, Cell::Text(text))) => Ok(Some(std::mem::take(text).into())),
            Some(_) => Err(format!("{} must be a string in double quotes", name.0)),
        }
    }

    fn base64(&mut self, name: Name) -> Result<Option<Bytes>, String> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let bytes =
            BASE64_STANDARD.decode(text).map_err(|_| format!("{} is not base64", name.0))?;
        Ok(Some(bytes.into()))
    }

    fn number(&self, name: Name) -> Result<Option<i128>, String> {
        let Some(Cell::Text(text) | Cell::Literal(text)) = self.get(name) else { return Ok(None) };
        whole_number(text).map(Some).ok_or_else(|| {
            format!("{} is {}: write a whole number, in digits only", name.0, quoted(text))
        })
    }
}

fn check_length(what: &str, bytes: &[u8], limit: usize) -> Result<(), String> {
    match bytes.len() {
        length if length > limit => {
            Err(format!("the {what} has {length} bytes, the limit is {limit}"))
        }
        _ => Ok(()),
    }
}
