//! The declaration of an index, and a row's entry in it: the members in an encoding that preserves their order, the
//! row's key, and the `u32` length of that key.

use std::fmt;

use chrono::{DateTime, Utc};
use serde_json::Value;

use super::catalog::Record;
use crate::object::call::Running;
use crate::object::json::{self, Members};
use crate::object::rows::Address;
use crate::storage::KeyBytes;
use crate::{Context, Failure, codes};

/// Gives the indexed members of a stored row, with `null` for an absent one.
type ReadFn = fn(&IndexDefinition, &[u8]) -> serde_json::Result<Vec<Value>>;
type UpdateFn = fn(&Running<'_, '_>, &str, &[u8], Option<&[u8]>) -> Result<(), Failure>;
type BuildFn = fn(&Context<'_>, Address<'_>, &IndexDefinition, &mut Record) -> Result<(), Failure>;

/// A member by which rows are ordered.
pub struct IndexMember {
    /// Empty for the whole value.
    pub name: &'static str,
    /// Whether its text is ordered as a time.
    pub is_time: bool,
    /// Whether greater values come first.
    pub is_reversed: bool,
}

/// An index that a version declares.
pub struct IndexDefinition {
    pub(super) table: &'static str,
    pub(super) name: &'static str,
    members: &'static [IndexMember],
    read: ReadFn,
    /// These two are pointers, so that only a module with an index has their code and imports.
    pub(super) update: UpdateFn,
    pub(super) build: BuildFn,
}

impl IndexDefinition {
    /// `table` is the stored name.
    pub const fn new(
        (table, name): (&'static str, &'static str),
        members: &'static [IndexMember],
        read: ReadFn,
    ) -> Self {
        Self { table, name, members, read, update: super::update, build: super::build::extend }
    }

    /// Equal for two versions' indexes of a table if one can continue the other.
    pub(super) fn signature(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        self.name.encode_key(&mut bytes);
        for member in self.members {
            (member.name, member.is_time, member.is_reversed).encode_key(&mut bytes);
        }
        bytes
    }

    /// None if the row lacks a member.
    pub(super) fn entry(&self, key: &[u8], row: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        let values = (self.read)(self, row)
            .map_err(|error| json::unreadable(&format!("a row for {self}"), &error))?;
        if values.iter().any(Value::is_null) {
            return Ok(None);
        }
        let members =
            self.prefix(&values).map_err(|problem| Failure::new(codes::UNWRITABLE, problem))?;
        Ok(Some([&members, key, &(key.len() as u32).to_be_bytes()].concat()))
    }

    /// The beginning of all entries with these first members.
    pub(super) fn prefix(&self, values: &[Value]) -> Result<Vec<u8>, String> {
        if !(1..=self.members.len()).contains(&values.len()) {
            let (most, given) = (self.members.len(), values.len());
            return Err(format!("{self} takes 1 to {most} values, not {given}"));
        }
        let mut bytes = Vec::with_capacity(32);
        for (member, value) in self.members.iter().zip(values) {
            let start = bytes.len();
            encode(value, member.is_time, &mut bytes).ok_or_else(|| {
                let wanted = if member.is_time {
                    "a time"
                } else {
                    "a string, a finite number or a boolean"
                };
                format!(
                    "{self} cannot order {}: it takes {wanted}",
                    json::shown(&value.to_string())
                )
            })?;
            if member.is_reversed {
                bytes[start..].iter_mut().for_each(|byte| *byte = !*byte);
            }
        }
        Ok(bytes)
    }
}

impl fmt::Display for IndexDefinition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "the index {} of the table {}", self.name, self.table)
    }
}

/// All types of numbers share one encoding, so widening a member keeps its index.
fn encode(value: &Value, is_time: bool, bytes: &mut Vec<u8>) -> Option<()> {
    match value {
        _ if is_time => (4_u8, value.as_str()?.parse::<DateTime<Utc>>().ok()?).encode_key(bytes),
        Value::Bool(value) => (1_u8, value).encode_key(bytes),
        Value::Number(number) => {
            // The sum turns -0 into 0.
            let nearest = number.as_f64()? + 0.0;
            let flipped = if nearest < 0.0 { u64::MAX } else { 1 << 63 };
            // A 64-bit integer is at most 1,024 from its nearest float.
            let rest = number.as_i128().map_or(0, |whole| (whole - nearest as i128) as i16);
            (2_u8, nearest.to_bits() ^ flipped, rest).encode_key(bytes);
        }
        Value::String(text) => (3_u8, text).encode_key(bytes),
        _ => return None,
    }
    Some(())
}

/// The key of an entry's row.
pub(super) fn key_of(entry: &[u8]) -> &[u8] {
    let (rest, len) = entry.split_last_chunk().expect("an entry ends with a length");
    &rest[rest.len() - u32::from_be_bytes(*len) as usize..]
}

/// Reads the members by their names in JSON, for a type that is known only at run time.
pub fn json_members(index: &IndexDefinition, row: &[u8]) -> serde_json::Result<Vec<Value>> {
    if matches!(index.members, [IndexMember { name: "", .. }]) {
        return Ok(vec![serde_json::from_slice(row)?]);
    }
    let stored: Members<'_> = serde_json::from_slice::<Option<_>>(row)?.unwrap_or_default();
    let value = |member: &IndexMember| {
        let found = stored.texts().find(|(name, _)| *name == member.name);
        serde_json::from_str(found.map_or("null", |(_, text)| text))
    };
    index.members.iter().map(value).collect()
}
