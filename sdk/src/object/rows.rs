//! The stored keys of an object. A table is a `per_key` [`Map`](crate::storage::Map) of JSON, and the
//! plain fields are one row, by which objects are listed.

use crate::storage::{Key, KeyBytes};
use crate::{Buffer, Context, Failure, MAX_KEY_LEN, MAX_VALUE_LEN, codes};

/// The first byte of the rows of plain fields.
pub(super) const FIELDS: u8 = 8;
const PER_KEY: u8 = 6;
const MAP: u8 = 1;
/// The table with the call of each timer.
pub(super) const CALLS: &str = "raftkv:calls";

pub(super) fn fields(object: &str) -> Buffer {
    let mut key = Buffer::from(&[FIELDS][..]);
    key.extend_from_slice(object.as_bytes());
    key
}

/// The prefix of all rows of an object's tables.
pub(super) fn tables(object: &str) -> Result<Buffer, Failure> {
    let mut prefix = Buffer::from(&[PER_KEY][..]);
    object.encode_key(&mut prefix);
    prefix.push(MAP);
    checked(prefix)
}

pub(super) fn table(object: &str, table: &str) -> Result<Buffer, Failure> {
    row(object, table, &[0_u8; 0])
}

pub(super) fn row(
    object: &str,
    table: &str,
    key: &(impl KeyBytes + ?Sized),
) -> Result<Buffer, Failure> {
    let mut stored = tables(object)?;
    (table, key).encode_key(&mut stored);
    checked(stored)
}

/// The object and the table of a stored key, and its key within the table.
pub(super) fn split(stored: &[u8]) -> Option<(String, String, &[u8])> {
    let mut rest = stored.strip_prefix(&[PER_KEY])?;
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

pub(super) fn put(context: &Context<'_>, key: &[u8], value: &[u8]) -> Result<(), Failure> {
    check_len("a stored value", value.len(), MAX_VALUE_LEN)?;
    context.put(key, value);
    Ok(())
}

pub(super) fn delete_all(context: &Context<'_>, prefix: &[u8]) {
    let mut rows = context.scan().prefix(prefix).rows();
    while let Some(row) = rows.next_row() {
        context.delete(row.key);
    }
}
