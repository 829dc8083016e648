//! The command `$delete`, by which an operator removes an object. It parses none of the object's values, and runs
//! no code of the author. Only the node can send it, since it requires an empty routing key.
//!
//! A large object takes several commands. Between them its fields are a [`TOMBSTONE`], so no method sees a part of it.

use serde::Deserialize;
use serde_json::json;

use super::inspect::{PAGE_BYTES, respond};
use super::machine::split;
use super::rows::{self, Address};
use super::unconverted::Walk;
use super::{Error, ErrorKind, Methods, added, index, json, table, workflow};
use crate::{Context, Failure, Response};

/// No version of the SDK reads it as fields, and its error quotes it.
const TOMBSTONE: &[u8] = br#""partly deleted: `object delete` removes the rest""#;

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
    if !backend.contains(&fields) {
        let noun = if scope.is_main() { "object" } else { scope.name };
        let message = format!("there is no {noun} {:?}", json::shown(&key));
        return Err(Error::new(ErrorKind::NotFound, message).into());
    }
    let more = context.with_own_key(key.as_bytes(), || delete_page::<O>(context, object))?;
    match more {
        true => backend.put(&fields, TOMBSTONE),
        false => backend.delete(&fields),
    }
    respond(&json!({ "more": more }))
}

/// Says whether rows are left.
fn delete_page<O: Methods>(context: &Context<'_>, object: Address<'_>) -> Result<bool, Failure> {
    // A key that is too long for a timer or a table has none.
    _ = object.scope.cancel(context, index::TIMER);
    // These go first, since they act without a caller.
    let active = [rows::CALLS, rows::JOURNALS, rows::CALLBACKS].map(|name| object.table(name));
    let (mut left, mut bytes, mut more) = (index::batch_rows(context), 0, false);
    for prefix in active.into_iter().chain([object.tables()]).flatten() {
        let walk = Walk { prefix: &prefix, after: b"", rows: left + 1, unconverted: true };
        walk.run(context, &mut |key, value| {
            more = left == 0 || bytes >= PAGE_BYTES;
            if !more {
                (left, bytes) = (left - 1, bytes + key.len() + value.len());
                delete_row::<O>(context, object, key, value);
            }
            Ok(!more)
        })?;
        if more {
            break;
        }
    }
    Ok(more)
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
