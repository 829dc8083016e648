//! The stored keys of an object. A table is a `per_key` [`Map`](crate::storage::Map) of JSON, and the
//! plain fields are one row, by which objects are listed.
//!
//! An added type's keys begin with other bytes and its name, so a module without the type leaves them alone.

use std::{borrow::Cow, fmt};

use crate::storage::{Key, KeyBytes};
use crate::timers::Scope;
use crate::{Buffer, Context, Failure, MAX_KEY_LEN, MAX_VALUE_LEN, codes};

/// The first byte of the rows of plain fields, in the main type and in an added one.
const FIELDS: [u8; 2] = [8, 9];
const TABLES: [u8; 2] = [6, 10];
const MAP: u8 = 1;
/// Begins an added type's topics. No key does, since it is not UTF-8.
const ADDED_TOPIC: u8 = 0xff;
/// The table with the call of each timer.
pub(super) const CALLS: &str = "raftkv:calls";
/// The table with the callback of each message that is under way.
pub(super) const CALLBACKS: &str = "raftkv:callbacks";
/// The table with the journal of each workflow run.
pub(super) const JOURNALS: &str = "raftkv:workflows";

/// An object's type and key.
#[derive(Clone, Copy)]
pub(crate) struct Address<'k> {
    pub(crate) scope: &'static Scope,
    pub(crate) key: &'k str,
}

impl Address<'_> {
    pub(super) fn fields(self) -> Result<Buffer, Failure> {
        let mut stored = prefix(FIELDS, self.scope.name);
        stored.extend_from_slice(self.key.as_bytes());
        check_len("an object's key with its type's name", stored.len(), MAX_KEY_LEN)?;
        Ok(stored)
    }

    /// The prefix of all rows of its tables.
    pub(super) fn tables(self) -> Result<Buffer, Failure> {
        let mut prefix = prefix(TABLES, self.scope.name);
        self.key.encode_key(&mut prefix);
        prefix.push(MAP);
        checked(prefix)
    }

    pub(super) fn table(self, table: &str) -> Result<Buffer, Failure> {
        self.row(table, &[0_u8; 0])
    }

    pub(super) fn row(
        self,
        table: &str,
        key: &(impl KeyBytes + ?Sized),
    ) -> Result<Buffer, Failure> {
        let mut stored = self.tables()?;
        (table, key).encode_key(&mut stored);
        checked(stored)
    }

    pub(crate) fn topic(&self) -> Cow<'_, [u8]> {
        match self.scope.name {
            "" => self.key.as_bytes().into(),
            name => [&[ADDED_TOPIC], name.as_bytes(), b"/", self.key.as_bytes()].concat().into(),
        }
    }
}

impl fmt::Display for Address<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {:?}", self.scope.noun(), super::json::shown(self.key))
    }
}

#[inline]
fn prefix([main, added]: [u8; 2], of: &str) -> Buffer {
    if of.is_empty() {
        return Buffer::from(&[main][..]);
    }
    let mut prefix = Buffer::from(&[added][..]);
    of.encode_key(&mut prefix);
    prefix
}

/// The row of a callback, also of a type that this version lacks.
pub(super) fn callback(of: &str, key: &str, id: &str) -> Result<Buffer, Failure> {
    let mut stored = prefix(TABLES, of);
    (key, MAP, CALLBACKS, id).encode_key(&mut stored);
    checked(stored)
}

fn strip_prefix<'k>(first: [u8; 2], of: &str, stored: &'k [u8]) -> Option<&'k [u8]> {
    let rest = stored.strip_prefix(&[first[usize::from(!of.is_empty())]])?;
    if of.is_empty() { Some(rest) } else { stored.strip_prefix(&prefix(first, of)[..]) }
}

/// The object of a stored key, if that is of the plain fields of this type.
pub(super) fn owner<'k>(of: &str, stored: &'k [u8]) -> Option<&'k [u8]> {
    strip_prefix(FIELDS, of, stored)
}

/// The added type of a row of any table, or empty.
pub(super) fn type_of(stored: &[u8]) -> Option<String> {
    match stored.split_first()? {
        (first, mut rest) if *first == TABLES[1] => String::decode_key(&mut rest),
        (first, _) => (*first == TABLES[0]).then(String::new),
    }
}

/// The object and the table of a stored key of this type, and its key within the table.
pub(super) fn split<'k>(of: &str, stored: &'k [u8]) -> Option<(String, String, &'k [u8])> {
    let mut rest = strip_prefix(TABLES, of, stored)?;
    let (object, kind, table) = <(String, u8, String)>::decode_key(&mut rest)?;
    (kind == MAP).then_some((object, table, rest))
}

fn checked(key: Buffer) -> Result<Buffer, Failure> {
    check_len("an object's key with a table's name and key", key.len(), MAX_KEY_LEN)?;
    Ok(key)
}

fn check_len(what: &str, len: usize, max: usize) -> Result<(), Failure> {
    if len <= max {
        return Ok(());
    }
    Err(Failure::new(codes::TOO_LONG, format!("{what} has {len} bytes; the limit is {max}")))
}

pub(super) fn check_value(value: &[u8]) -> Result<(), Failure> {
    check_len("a stored value", value.len(), MAX_VALUE_LEN)
}

pub(super) fn put(context: &Context<'_>, key: &[u8], value: &[u8]) -> Result<(), Failure> {
    check_value(value)?;
    context.put(key, value);
    Ok(())
}

pub(super) fn delete_all(context: &Context<'_>, prefix: &[u8]) {
    let mut rows = context.scan().prefix(prefix).rows();
    while let Some(row) = rows.next_row() {
        context.delete(row.key);
    }
}
