//! Numeric values: signed 64-bit integers as decimal text, so that puts and gets need no special
//! encoding.

use std::io::Write as _;

use raft_kv_sdk::{Buffer, Context, Failure, Response};

use super::{Expiry, row::Value};
use crate::protocol::failure;

/// Longest decimal text of a number: nineteen digits and a sign.
const MAX_TEXT_LEN: usize = 20;

/// The maximum bytes of a value that an error message quotes.
const SHOWN_BYTES: usize = 40;

/// Adds to a key's numeric value, which is 0 if absent. A live key keeps its deadline or its lack of one, and a
/// new key gets the TTL.
#[inline(never)]
pub(super) fn increment(
    context: &Context<'_>,
    expiry: &mut Expiry,
    key: &[u8],
    (delta, ttl_ms): (i64, Option<u64>),
) -> Result<Response, Failure> {
    super::check_key(key)?;
    let stored = context.get(key);
    let found = expiry.announce_if_over(context, key, stored.as_ref())?;
    let before = found.as_ref().map_or(Ok(0), |value| parse(value.bytes))?;
    let after = before.checked_add(delta).ok_or_else(|| {
        let message = format!("{before} and {delta} is more than a number of 64 bits can hold");
        Failure::new(failure::OVERFLOW, message)
    })?;
    let mut text = Buffer::new();
    text.reserve(MAX_TEXT_LEN);
    write!(*text, "{after}").expect("a vector takes what is written");
    let version = super::next_version(context)?;
    let ends_ms = found.map_or_else(|| super::deadline(context, ttl_ms), |value| value.ends_ms);
    super::store(context, key, &Value { version, ends_ms, bytes: &text });
    // The expiry index already has the deadline of a live key.
    if let (None, Some(ends_ms)) = (found, ends_ms) {
        expiry.note(context, key, ends_ms)?;
    }
    Ok([version.to_le_bytes(), after.to_le_bytes()].as_flattened().into())
}

fn parse(value: &[u8]) -> Result<i64, Failure> {
    let number = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| {
        let shown = value[..value.len().min(SHOWN_BYTES)].escape_ascii();
        let more = if value.len() > SHOWN_BYTES { "…" } else { "" };
        let message = format!(
            "the value \"{shown}\"{more} is not the decimal text of a signed 64-bit number"
        );
        Failure::new(failure::NOT_A_NUMBER, message)
    })
}
