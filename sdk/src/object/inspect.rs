//! The queries that every object type answers, whose names begin with `$`.
//!
//! All but `$check` reveal data past the methods, so they require an empty routing key. No client can
//! send one: the node does, once it has checked the caller's roles.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};

use super::call::Running;
use super::machine::{Data, key_text, split, stored_fields};
use super::rows::Address;
use super::unconverted::{Walk, get_unconverted};
use super::{Error, ErrorKind, Methods, added, cx, describe, json, rows, table, workflow};
use crate::storage::Key;
use crate::timers::{Scope, protocol::ATTEMPTS};
use crate::{Failure, QueryContext, Response};

/// A page of keys or of a table ends once it has this many bytes.
pub(super) const PAGE_BYTES: usize = 128 * 1024;
/// `$show` gives this much of a key or value that it cannot read.
const SHOWN_BYTES: usize = 4096;
/// The rows of each table that `$check` reads.
const CHECKED_ROWS: usize = 16;
/// The name by which an object's timers are paged like a table.
const TIMERS: &str = "$timers";
/// The same for the callbacks that it waits for.
const CALLBACKS: &str = "$callbacks";
/// And for its workflow runs.
const WORKFLOWS: &str = "$workflows";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    key: String,
    prefix: String,
    table: Option<String>,
    after: String,
    limit: usize,
    /// Skips the step of an unfinished conversion, which fails the query on a row that it cannot convert.
    unconverted: bool,
}

/// A query about one object of a type.
pub(super) type Reader =
    fn(&'static Scope, &QueryContext<'_>, &Request) -> Result<Response, Failure>;

pub(super) fn answer<O: Methods>(
    context: &QueryContext<'_>,
    message: &[u8],
) -> Result<Response, Failure> {
    let (name, request) = split(message);
    let key = context.key();
    if name == b"$check" {
        let request =
            Request { key: key_text(&key)?.to_owned(), limit: CHECKED_ROWS, ..Request::default() };
        for added in O::added() {
            (added.check)(added.scope, context, &request)?;
        }
        return check::<O>(Scope::MAIN, context, &request);
    }
    if !key.is_empty() {
        let message = "queries that begin with $ are the node's own";
        return Err(Error::named(ErrorKind::NotFound, "unknown_method", message).into());
    }
    if const { added::uses::<O>().workflows } {
        let mut parts = name.splitn(2, |byte| *byte == b'.');
        match (parts.next().unwrap_or_default(), parts.next().unwrap_or_default()) {
            (b"$run", of) => return workflow::show(added::scope::<O>(of)?, context, request),
            (b"$runs", of) => return workflow::list(added::scope::<O>(of)?, context, request),
            (b"$turn", _) => {
                return workflow::turns::take_turn::<O>(
                    context,
                    request.get(1..).unwrap_or_default(),
                );
            }
            _ => {}
        }
    }
    let request = || serde_json::from_slice(request).map_err(|e| json::invalid(e.to_string()));
    if let Some(of) = name.strip_prefix(b"$list.") {
        return match added::find::<O>(of) {
            Some(added) => list(added.scope, context, &request()?),
            None => Ok(r#"{"keys":[],"more":false}"#.into()),
        };
    }
    if let Some(of) = name.strip_prefix(b"$show.") {
        let added = added::require::<O>(of)?;
        return (added.show)(added.scope, context, &request()?);
    }
    match name {
        b"$describe" => respond(&describe::interface::<O>()?),
        b"$steps" => respond(&describe::steps::<O>()),
        b"$list" => list(Scope::MAIN, context, &request()?),
        b"$show" => show::<O>(Scope::MAIN, context, &request()?),
        _ => Err(json::invalid("this version of the SDK does not know the query".to_owned())),
    }
}

pub(super) fn respond(value: &impl Serialize) -> Result<Response, Failure> {
    let mut bytes = Vec::new();
    json::write(&mut bytes, "the answer", value)?;
    Ok(bytes.into())
}

/// The first keys of the slot, and whether it may have more.
fn list(
    scope: &'static Scope,
    context: &QueryContext<'_>,
    request: &Request,
) -> Result<Response, Failure> {
    let stored = |key| Address { scope, key }.fields();
    let start = stored("")?.len();
    let (prefix, after) = (stored(&request.prefix)?, stored(&request.after)?);
    let (mut keys, mut bytes, mut more) = (Vec::new(), 0, false);
    let walk = Walk { prefix: &prefix, after: &after, rows: request.limit, unconverted: true };
    walk.run(context, &mut |key, _| {
        keys.push(key_text(&key[start..])?.to_owned());
        bytes += key.len();
        more = keys.len() >= request.limit || bytes >= PAGE_BYTES;
        Ok(!more)
    })?;
    respond(&json!({ "keys": keys, "more": more }))
}

/// Reads the fields and the first rows with this version's types, for a canary without traffic.
pub(super) fn check<O: Methods>(
    scope: &'static Scope,
    context: &QueryContext<'_>,
    request: &Request,
) -> Result<Response, Failure> {
    let object = Address { scope, key: &request.key };
    // An added type may have no object with this key, which may even be too long for it.
    if !scope.is_main() && !object.fields().is_ok_and(|key| context.contains(&key)) {
        return Ok("null".into());
    }
    Running::new::<O>((context, None), object, "$check").run(|| {
        if let Some(row) = context.get(&object.fields()?) {
            O::load(&mut stored_fields(&row)?)?;
        }
        O::inspect(&mut Inspection { scope, context, request, pages: None })?;
        Ok("null".into())
    })
}

pub(super) fn show<O: Methods>(
    scope: &'static Scope,
    context: &QueryContext<'_>,
    request: &Request,
) -> Result<Response, Failure> {
    #[derive(Serialize)]
    struct Shown<'a> {
        key: &'a str,
        fields: Box<RawValue>,
        tables: BTreeMap<String, Page>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        unconverted: bool,
    }
    let object @ Address { key, .. } = Address { scope, key: &request.key };
    let row = match request.unconverted {
        true => get_unconverted(context, &object.fields()?),
        false => context.get(&object.fields()?).map(|row| row.to_vec()),
    };
    let row = row.ok_or_else(|| {
        let noun = if scope.is_main() { "object" } else { scope.name };
        Error::new(ErrorKind::NotFound, format!("there is no {noun} {:?}", json::shown(key)))
    })?;
    let mut inspection = Inspection { scope, context, request, pages: Some(BTreeMap::new()) };
    O::inspect(&mut inspection)?;
    inspection.timers()?;
    inspection.callbacks()?;
    if O::HAS_WORKFLOWS {
        inspection.workflows()?;
    }
    let mut tables = inspection.pages.unwrap_or_default();
    tables.retain(|name, page| {
        ![CALLBACKS, WORKFLOWS].contains(&&**name)
            || !page.rows.is_empty()
            || request.table.is_some()
    });
    if let Some(name) = request.table.as_deref().filter(|name| !tables.contains_key(*name)) {
        return Err(json::invalid(format!(
            "the object has no table {:?}: leave it out to see all",
            json::shown(name)
        )));
    }
    let fields = as_stored(&row).or_else(|failure| unreadable(&row, &failure))?;
    respond(&Shown { key, fields, tables, unconverted: request.unconverted })
}

/// Stands for a key or a value.
fn unreadable(bytes: &[u8], failure: &Failure) -> Json {
    let shown = bytes[..bytes.len().min(SHOWN_BYTES)].escape_ascii().to_string();
    as_json(
        &json!({ "$unreadable": shown, "error": failure.message.trim_end_matches(json::ADVICE) }),
    )
}

fn as_stored(value: &[u8]) -> Json {
    serde_json::from_slice(value).map_err(|error| json::unreadable("a stored value", &error))
}

fn as_json(value: &impl Serialize) -> Json {
    serde_json::value::to_raw_value(value).map_err(|error| json::unreadable("a key", &error))
}

#[derive(Serialize)]
struct Page {
    rows: Vec<Row>,
    /// The last row's stored key in hex, if there are more.
    cursor: Option<String>,
}

#[derive(Serialize)]
struct Row {
    key: Box<RawValue>,
    value: Box<RawValue>,
}

/// A visit of an object's tables.
pub struct Inspection<'c, 'h> {
    scope: &'static Scope,
    context: &'c QueryContext<'h>,
    request: &'c Request,
    /// None if the rows are only checked.
    pages: Option<BTreeMap<String, Page>>,
}

impl Inspection<'_, '_> {
    /// The object's added type, or empty.
    pub fn object_type(&self) -> &'static str {
        self.scope.name
    }

    pub(super) fn table<K: Key + Data, V: Data>(&mut self, name: &str) -> Result<(), Failure> {
        let is_checked = self.pages.is_none();
        self.page((name, name), key_json::<K>, &|_, value| {
            if is_checked {
                table::read::<V>(name, value)?;
            }
            as_stored(value)
        })
    }

    fn timers(&mut self) -> Result<(), Failure> {
        let (scope, context, object) = (self.scope, self.context, self.request.key.as_bytes());
        self.page((TIMERS, rows::CALLS), key_json::<String>, &|key, command| {
            let name: String = table::read_key(TIMERS, key)?;
            let due = context.with_own_key(object, || scope.due(context, &name))?;
            let mut value = stored_call(TIMERS, command)?;
            value["due"] = json!(due.map(cx::time));
            if let Some((_, attempts, error)) = scope.history(context, &(object.into(), name))? {
                value["failing"] =
                    json!({ "attempts": attempts, "parked": attempts >= ATTEMPTS, "error": error });
            }
            as_json(&value)
        })
    }

    fn callbacks(&mut self) -> Result<(), Failure> {
        self.page((CALLBACKS, rows::CALLBACKS), key_json::<String>, &|_, command| {
            as_json(&stored_call(CALLBACKS, command)?)
        })
    }

    fn workflows(&mut self) -> Result<(), Failure> {
        self.page((WORKFLOWS, rows::JOURNALS), key_json::<String>, &|_, journal| {
            as_json(&workflow::summary(journal)?)
        })
    }

    fn page(
        &mut self,
        (name, stored_name): (&str, &str),
        read_key: fn(&str, &[u8]) -> Json,
        read_value: &ReadValue<'_>,
    ) -> Result<(), Failure> {
        let Request { key, table, after, limit, unconverted, .. } = self.request;
        if table.as_ref().is_some_and(|table| table != name) {
            return Ok(());
        }
        let prefix = Address { scope: self.scope, key }.table(stored_name)?;
        let mut start = prefix.clone();
        start.extend(from_hex(after).ok_or_else(|| json::invalid("the cursor is wrong".into()))?);
        start.truncate(crate::MAX_KEY_LEN);
        let shown = |read: Json, stored: &[u8]| match read {
            Err(failure) if self.pages.is_some() => unreadable(stored, &failure),
            read => read,
        };
        let (mut page, mut bytes, mut last) = (Page { rows: Vec::new(), cursor: None }, 0, vec![]);
        let walk = Walk { prefix: &prefix, after: &start, rows: *limit, unconverted: *unconverted };
        walk.run(self.context, &mut |key, value| {
            if page.rows.len() >= *limit || bytes >= PAGE_BYTES {
                page.cursor = Some(last.iter().map(|byte| format!("{byte:02x}")).collect());
                return Ok(false);
            }
            key[prefix.len()..].clone_into(&mut last);
            let (key, read) = (read_key(name, &last), read_value(&last, value));
            let is_whole = key.is_ok() && read.is_ok();
            let row = Row { value: shown(read, value)?, key: shown(key, &last)? };
            bytes += last.len() + value.len();
            if !is_whole {
                bytes += row.key.get().len() + row.value.get().len();
            }
            page.rows.push(row);
            Ok(true)
        })?;
        if let Some(pages) = &mut self.pages {
            pages.insert(name.to_owned(), page);
        }
        Ok(())
    }
}

fn stored_call(table: &str, command: &[u8]) -> Result<Value, Failure> {
    let (method, arguments) = split(command);
    let arguments = table::read::<Value>(table, arguments)?;
    Ok(json!({ "method": String::from_utf8_lossy(method), "arguments": arguments }))
}

type Json = Result<Box<RawValue>, Failure>;
type ReadValue<'a> = dyn Fn(&[u8], &[u8]) -> Json + 'a;

fn key_json<K: Key + Serialize>(table: &str, key: &[u8]) -> Json {
    as_json(&table::read_key::<K>(table, key)?)
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}
