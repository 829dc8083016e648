//! Executes the commands and queries of [`protocol`](crate::protocol).
//!
//! Each key stores its version, a little-endian `u64`, and the raw value ([`row`]), so a get
//! returns the stored bytes unchanged. A value with a TTL has its deadline between the two. From
//! that replicated time on it counts as absent, even before it is reclaimed ([`expiry`]).
//!
//! # Versions
//!
//! A value's version identifies the put that wrote it. Compare-and-set relies on that: the version
//! is unchanged only if the key has not been written since. The log index alone is not enough,
//! because the host merges commands into entries. Two puts of one key in entry N would both get
//! version N, and the first caller's compare-and-set could then overwrite a value that it never
//! saw. Detecting this in the second put would cost every put a read of the old value. A version is
//! therefore the log index and the position within the entry, packed by
//! [`version::pack`](crate::protocol::version::pack): unique and increasing within a log. The
//! writes of one atomic command share a version, since its intermediate states are invisible.
//!
//! Version 0 stands for "no value": expecting it makes a put-if-absent.
//!
//! # Speed
//!
//! A call in WebAssembly checks the stack and saves the fuel, and a large function is slow to
//! enter. So the common cases make no calls (`inline(always)`), and all other cases are kept out of
//! line (`inline(never)`, `cold`).

mod atomic;
mod expiry;
mod number;
mod row;

use raft_kv_sdk::{
    Buffer, Context, Failure, MAX_KEY_LEN, MAX_TOPIC_LEN, MAX_VALUE_LEN, QueryContext, Response,
    StateMachine, Wake,
};

use crate::protocol::{
    Command, EventKind, Malformed, PageWriter, Put, Query, Scan, failure, version,
};
use expiry::Expiry;
use row::{MAX_HEADER_LEN, Row, Value};

/// The maximum bytes of expired values and index rows that one scan page skips. The page then ends,
/// and the next one resumes after them.
const MAX_LEFT_OUT: usize = 1 << 20;
/// The fixed cost of a skipped row, in addition to its bytes.
const LEFT_OUT_ROW: usize = 1 << 10;

/// The key-value state machine.
pub struct KeyValue;

impl StateMachine for KeyValue {
    #[inline(always)]
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        match Put::decode_plain(command) {
            Some(put) if !expiry::has_due_entry(context) => set(context, put.key, put.value, None),
            _ => apply_any(context, command),
        }
    }

    #[inline(always)]
    fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
        match Query::decode(request).map_err(malformed)? {
            Query::Get { key } => get(context, key),
            Query::Scan(scan) => self::scan(context, &scan, false),
            Query::ScanWithTtls(scan) => self::scan(context, &scan, true),
            Query::Expiring { until_ms } => {
                Ok([u8::from(expiry::is_due(context, until_ms))].into())
            }
        }
    }
}

impl Wake for KeyValue {
    fn wake(context: &Context<'_>) -> Result<(), Failure> {
        expiry::sweep(context)
    }
}

#[inline(never)]
fn apply_any(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
    let mut expiry = Expiry::default();
    let response = match Command::decode(command).map_err(malformed)? {
        Command::Atomic(atomic) => atomic::run(context, &mut expiry, &atomic),
        command => write(context, &mut expiry, &command),
    }?;
    expiry.finish(context, command.len() + response.as_bytes().len())?;
    Ok(response)
}

/// Executes a command that writes one key.
#[inline(always)]
fn write(
    context: &Context<'_>,
    expiry: &mut Expiry,
    command: &Command<'_>,
) -> Result<Response, Failure> {
    match *command {
        Command::Put(Put { key, value, expected, ttl_ms }) => {
            if expected.is_some() || expiry.may_have_ended(context, key) {
                read_replaced(context, expiry, key, expected)?;
            }
            let ends_ms = deadline(context, ttl_ms);
            let response = set(context, key, value, ends_ms)?;
            if let Some(ends_ms) = ends_ms {
                expiry.note(context, key, ends_ms)?;
            }
            Ok(response)
        }
        Command::PutKeepingTtl { key, value, expected } => {
            put_keeping_ttl(context, expiry, (key, value), expected)
        }
        Command::Delete { key, expected } => delete(context, expiry, key, expected),
        Command::Increment { key, delta } => number::increment(context, expiry, key, (delta, None)),
        Command::IncrementWithTtl { key, delta, ttl_ms } => {
            number::increment(context, expiry, key, (delta, Some(ttl_ms)))
        }
        Command::Atomic(_) => unreachable!("an atomic command is none of one key"),
    }
}

#[inline(never)]
fn put_keeping_ttl(
    context: &Context<'_>,
    expiry: &mut Expiry,
    (key, value): (&[u8], &[u8]),
    expected: Option<u64>,
) -> Result<Response, Failure> {
    // The expiry index already has this deadline.
    let ends_ms = read_replaced(context, expiry, key, expected)?;
    set(context, key, value, ends_ms)
}

/// Reads the value that a put replaces, and checks its version. Returns its deadline, if it is live.
#[inline(never)]
fn read_replaced(
    context: &Context<'_>,
    expiry: &mut Expiry,
    key: &[u8],
    expected: Option<u64>,
) -> Result<Option<u64>, Failure> {
    check_key(key)?;
    let stored = context.get(key);
    let live = match expiry.announce_if_over(context, key, stored.as_ref()) {
        // A put without a condition also replaces a row of another plugin.
        Err(_) if expected.is_none() => None,
        found => found?,
    };
    if let Some(expected) = expected {
        check_version(live.map_or(version::NONE, |value| value.version), expected)?;
    }
    Ok(live.and_then(|value| value.ends_ms))
}

/// Writes the value of a put, and answers with its version.
#[inline(always)]
fn set(
    context: &Context<'_>,
    key: &[u8],
    bytes: &[u8],
    ends_ms: Option<u64>,
) -> Result<Response, Failure> {
    check_key(key)?;
    if bytes.len() > MAX_VALUE_LEN - MAX_HEADER_LEN {
        return Err(too_long("value", bytes.len()));
    }
    let version = next_version(context)?;
    store(context, key, &Value { version, ends_ms, bytes });
    Ok(version.to_le_bytes().into())
}

#[inline(always)]
fn deadline(context: &Context<'_>, ttl_ms: Option<u64>) -> Option<u64> {
    ttl_ms.map(|ttl_ms| context.time_ms().saturating_add(ttl_ms))
}

/// The version of this command's writes.
#[inline(always)]
fn next_version(context: &Context<'_>) -> Result<u64, Failure> {
    version::pack(context.log_index(), context.position()).ok_or_else(entry_too_long)
}

/// Stores a value and emits its event. Keeps an expiry index entry that shares the row.
#[inline(always)]
fn store(context: &Context<'_>, key: &[u8], value: &Value<'_>) {
    let mut stored = Buffer::new();
    stored.reserve(MAX_HEADER_LEN + value.bytes.len());
    if expiry::is_entry(context, key) {
        row::write_entry(&mut stored);
    }
    value.write(&mut stored);
    context.put(key, &stored);
    // The kind replaces the header's last byte, which saves a copy of the value.
    let kind_at = stored.len() - value.bytes.len() - 1;
    stored[kind_at] = EventKind::Put as u8;
    emit(context, key, &stored[kind_at..]);
}

/// Only a raw command can write a key that is too long for a topic. Such a key has no events.
#[inline(always)]
fn emit(context: &Context<'_>, key: &[u8], data: &[u8]) {
    if key.len() <= MAX_TOPIC_LEN {
        context.emit(key, data);
    }
}

/// Removes a key's value. Keeps an expiry index entry that shares the stored `row`.
fn remove(context: &Context<'_>, key: &[u8], row: &Row<'_>) {
    match row.is_entry {
        true => {
            let mut stored = Buffer::new();
            row::write_entry(&mut stored);
            context.put(key, &stored);
        }
        false => context.delete(key),
    }
}

#[inline(never)]
fn check_version(found: u64, expected: u64) -> Result<(), Failure> {
    let message = match found {
        found if found == expected => return Ok(()),
        version::NONE => format!("key does not exist, expected version {expected}"),
        found => format!("version is {found}, expected {expected}"),
    };
    Err(Failure::new(failure::VERSION_MISMATCH, message))
}

/// The version of a key's value, or `version::NONE`.
fn found_version(context: &QueryContext<'_>, key: &[u8]) -> Result<u64, Failure> {
    let Some(stored) = context.get(key) else { return Ok(version::NONE) };
    Ok(live_value(context, &stored)?.map_or(version::NONE, |value| value.version))
}

/// The value of a stored row, unless it has none or has expired.
#[inline(never)]
fn live_value<'a>(
    context: &QueryContext<'_>,
    stored: &'a [u8],
) -> Result<Option<Value<'a>>, Failure> {
    Ok(Row::parse(stored)?.value.filter(|value| value.is_there(context)))
}

#[inline(never)]
fn delete(
    context: &Context<'_>,
    expiry: &mut Expiry,
    key: &[u8],
    expected: Option<u64>,
) -> Result<Response, Failure> {
    check_key(key)?;
    if let Some(expected) = expected {
        check_version(found_version(context, key)?, expected)?;
    }
    let stored = context.get(key);
    let row = stored.as_ref().and_then(|stored| Row::parse(stored).ok());
    let value = row.and_then(|row| row.users_value());
    expiry.forget(context, key, value.and_then(|value| value.ends_ms))?;
    let existed = match (row, value) {
        (Some(row), Some(value)) => {
            remove(context, key, &row);
            value.is_there(context)
        }
        (None, _) if stored.is_some() => {
            // Delete the row even if another plugin wrote it.
            context.delete(key);
            true
        }
        _ => return Ok([0].into()),
    };
    let kind = if existed { EventKind::Delete } else { EventKind::Expire };
    emit(context, key, &[kind as u8]);
    Ok([u8::from(existed)].into())
}

#[inline(always)]
fn get(context: &QueryContext<'_>, key: &[u8]) -> Result<Response, Failure> {
    check_key(key)?;
    let mut stored = Buffer::new();
    if !context.get_into(key, &mut stored) {
        return Ok(Response::empty());
    }
    if Value::parse_plain(&stored).is_some() {
        return Ok(stored.into());
    }
    row::into_answer(context, stored)
}

#[inline(never)]
fn scan(context: &QueryContext<'_>, scan: &Scan<'_>, with_ttls: bool) -> Result<Response, Failure> {
    check_key(scan.prefix)?;
    let mut range = context.scan().prefix(scan.prefix);
    if let Some(after) = scan.after {
        check_key(after)?;
        range = range.after(after);
    }
    // One more row shows whether another page follows.
    let mut rows = range.expect_rows((scan.max_rows as usize).saturating_add(1)).rows();
    let mut page = Buffer::new();
    let mut writer = PageWriter::new(&mut page, scan.max_rows, scan.max_bytes);
    let mut left_out = 0;
    while let Some(row) = rows.next_row() {
        let value = match Value::parse_plain(row.value) {
            Some(value) => Some(value),
            None => live_value(context, row.value)?,
        };
        if let Some(value) = value {
            let ends_ms = value.ends_ms.filter(|_| with_ttls);
            let ttl_ms = ends_ms.map(|ends_ms| ends_ms - context.time_ms());
            if !writer.push(row.key, value.version, ttl_ms, value.bytes) {
                break;
            }
            continue;
        }
        left_out += LEFT_OUT_ROW + row.key.len() + row.value.len();
        if left_out >= MAX_LEFT_OUT {
            writer.pause(row.key);
            break;
        }
    }
    Ok(page.into())
}

/// Rejects an oversized key with a clear message. The host would only report a bad call.
#[inline(always)]
fn check_key(key: &[u8]) -> Result<(), Failure> {
    if key.len() <= MAX_KEY_LEN {
        return Ok(());
    }
    Err(too_long("key", key.len()))
}

#[cold]
#[inline(never)]
fn too_long(part: &str, len: usize) -> Failure {
    Failure::new(failure::MALFORMED, format!("the {part} has {len} bytes, too many"))
}

#[cold]
#[inline(never)]
fn entry_too_long() -> Failure {
    Failure::new(failure::ENTRY_TOO_LONG, "the entry has too many commands")
}

#[cold]
#[inline(never)]
fn malformed(what: Malformed) -> Failure {
    Failure::new(
        failure::MALFORMED,
        format!("not a request of the plugin kv, which this shard runs: {what}"),
    )
}
