//! The command `$delete`, by which an operator removes an object. It parses none of the object's values, and runs
//! no code of the author. Only the node can send it, since it requires an empty routing key.
//!
//! A large object takes several commands. Between them its fields are a [`TOMBSTONE`], so no method sees a part of it.

use serde::Deserialize;
use serde_json::json;

use super::inspect::{PAGE_BYTES, respond};
use super::machine::split;
use super::rows::{self, Address};
use super::unconverted::{Walk, get_unconverted};
use super::{Error, ErrorKind, Methods, added, index, json, table, workflow};
use crate::{Context, Failure, Response};

/// No version of the SDK reads it as fields, and its error quotes it.
const TOMBSTONE: &[u8] = br#""partly deleted: `object delete` removes the rest""#;

/// JSON's white space, as the digits of base 4.
const DIGITS: [u8; 4] = *b" \t\n\r";
/// A cursor has at most this much of a key.
const CURSOR_BYTES: usize = 256;

/// Where the next page begins. Without it, each page would pass all rows that the earlier ones have deleted.
///
/// It follows the [`TOMBSTONE`] as white space, so every version of the SDK reads the same string, and no error
/// shows a row's key.
#[derive(Default)]
struct Cursor {
    /// The place among the prefixes that are emptied in turn.
    prefix: u8,
    /// The start of the last deleted key, without that prefix.
    rest: Vec<u8>,
}

impl Cursor {
    fn in_fields(fields: &[u8]) -> Option<Self> {
        let byte = |digits: &[u8]| {
            digits.iter().try_fold(0_u8, |byte, digit| {
                Some((byte << 2) | DIGITS.iter().position(|known| known == digit)? as u8)
            })
        };
        let mut bytes = fields.strip_prefix(TOMBSTONE)?.chunks(4).map(byte);
        Some(Cursor { prefix: bytes.next()??, rest: bytes.collect::<Option<_>>()? })
    }

    fn to_fields(&self) -> Vec<u8> {
        let mut fields = TOMBSTONE.to_vec();
        for byte in std::iter::once(&self.prefix).chain(&self.rest) {
            fields.extend([6, 4, 2, 0].map(|shift: u8| DIGITS[usize::from((*byte >> shift) & 3)]));
        }
        fields
    }
}

/// Takes the rest of the command's name, and its request.
pub(super) fn on_delete<O: Methods>(
    context: &Context<'_>,
    rest: &[u8],
) -> Result<Response, Failure> {
    #[derive(Deserialize)]
    struct Request {
        key: String,
    }
    let (of, request) = split(rest);
    let scope = added::scope::<O>(of.strip_prefix(b".").unwrap_or(of))?;
    let Request { key } =
        serde_json::from_slice(request).map_err(|error| json::invalid(error.to_string()))?;
    let object = Address { scope, key: &key };
    let (backend, fields) = (context.backend(), object.fields()?);
    let Some(stored) = get_unconverted(context, &fields) else {
        let noun = if scope.is_main() { "object" } else { scope.name };
        let message = format!("there is no {noun} {:?}", json::shown(&key));
        return Err(Error::new(ErrorKind::NotFound, message).into());
    };
    let cursor = Cursor::in_fields(&stored);
    let next =
        context.with_own_key(key.as_bytes(), || delete_page::<O>(context, object, cursor))?;
    match &next {
        Some(next) => backend.put(&fields, &next.to_fields()),
        None => backend.delete(&fields),
    }
    respond(&json!({ "more": next.is_some() }))
}

/// Returns the cursor for the next page if rows are left.
fn delete_page<O: Methods>(
    context: &Context<'_>,
    object: Address<'_>,
    cursor: Option<Cursor>,
) -> Result<Option<Cursor>, Failure> {
    // A key that is too long for a timer or a table has none.
    _ = object.scope.cancel(context, index::TIMER);
    // These go first, since they act without a caller.
    let active = [rows::CALLS, rows::JOURNALS, rows::CALLBACKS].map(|name| object.table(name));
    let prefixes = Vec::from_iter(active.into_iter().chain([object.tables()]).flatten());
    let (mut left, mut bytes, mut more) = (index::batch_rows(context), 0, false);
    // The deletion ends with a pass from the start, so a cursor cannot make it miss a row.
    for mut from in cursor.into_iter().chain([Cursor::default()]) {
        while let Some(prefix) = prefixes.get(usize::from(from.prefix)) {
            let after = [&prefix[..], &from.rest[..]].concat();
            let after: &[u8] = if from.rest.is_empty() { b"" } else { &after };
            let walk = Walk { prefix, after, rows: left + 1, unconverted: true };
            walk.run(context, &mut |key, value| {
                more = left == 0 || bytes >= PAGE_BYTES;
                if !more {
                    (left, bytes) = (left - 1, bytes + key.len() + value.len());
                    delete_row::<O>(context, object, key, value);
                    let rest = &key[prefix.len()..];
                    rest[..rest.len().min(CURSOR_BYTES)].clone_into(&mut from.rest);
                }
                Ok(!more)
            })?;
            if more {
                return Ok(Some(from));
            }
            from = Cursor { prefix: from.prefix + 1, rest: Vec::new() };
        }
    }
    Ok(None)
}

fn delete_row<O: Methods>(context: &Context<'_>, object: Address<'_>, key: &[u8], value: &[u8]) {
    context.delete(key);
    let Some((_, table, name)) = rows::split(object.scope.name, key) else { return };
    match (&*table, table::read_key::<String>(&table, name)) {
        // A timer that cannot be cancelled finds no call.
        (rows::CALLS, Ok(name)) if object.scope.cancel(context, &name) == Ok(true) => {
            super::cause::forget(context, object, &name);
        }
        (rows::JOURNALS, Ok(name)) => {
            workflow::sweep::discard(context, object, &name, value);
            if const { added::uses::<O>().workflows } {
                workflow::sweep::abandon(context, object, &name, value);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_reads_back_and_leaves_the_tombstone_the_same_json() {
        let cursor = Cursor { prefix: 3, rest: (0..=u8::MAX).collect() };
        let fields = cursor.to_fields();
        let read = Cursor::in_fields(&fields).unwrap();
        assert_eq!((read.prefix, read.rest), (cursor.prefix, cursor.rest));
        let text = |json: &[u8]| serde_json::from_slice::<String>(json).unwrap();
        assert_eq!(text(&fields), text(TOMBSTONE));
        assert!(Cursor::in_fields(TOMBSTONE).is_none() && Cursor::in_fields(b"{} ").is_none());
    }
}
