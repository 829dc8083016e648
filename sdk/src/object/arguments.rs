//! Refuses an argument of which its type has lost a part: digits of a large integer, or members.
//!
//! A timer, a callback, a run or a message of the own keyspace may be from another version, whose types had other
//! members. No caller could correct it, so it runs without them.

use super::json::{self, shown};
use super::{call, machine::Data, unknown::Type};
use crate::{Failure, QueryContext};

/// A float holds every integer with fewer digits.
const LONG_DIGITS: usize = 16;

/// The arguments of a call.
pub(super) struct Arguments<'a> {
    pub(super) json: &'a [u8],
    /// Whether a version of this plugin wrote them.
    pub(super) is_own_work: fn(&QueryContext<'_>) -> bool,
}

impl<'a> Arguments<'a> {
    /// Those of a timer or a callback.
    pub(super) fn stored(json: &'a [u8]) -> Self {
        Self { json, is_own_work: |_| true }
    }
}

pub(super) fn is_own_work() -> bool {
    call::try_with(|call| (call.is_own_work)(call.reader)) != Some(false)
}

/// Refuses a rounded integer, and a caller's unknown members.
pub(super) fn check<T: Data>(name: &str, given: &str, value: &T) -> Result<(), Failure> {
    let has_members = given.starts_with(['{', '[']) && given.contains('{') && !is_own_work();
    let is_long = has_long_number(given.as_bytes());
    let read = (has_members || is_long).then(|| json::text(value)).flatten();
    let Some(read) = read.filter(|read| read != given) else { return Ok(()) };
    if is_long && let Some(integer) = rounded(given, &read) {
        return Err(json::invalid(format!(
            "the argument {name:?} is wrong: its type would round {}; pass it as a string",
            shown(integer)
        )));
    }
    // A member that is not written back may still be known, as an alias is. Only the slower search can tell.
    if has_members
        && !has_all_members(&read, given)
        && let Some((_, names)) = Type::with::<T, _>(|of| of.merge([given, &read, &read]))
        && let Some(unknown) = names.first()
    {
        let message = format!("the argument {name:?} has the unknown member {:?}", shown(unknown));
        return Err(json::invalid(message));
    }
    Ok(())
}

/// Whether `read` has each member of `given`, at the same place.
fn has_all_members(read: &str, given: &str) -> bool {
    let [mut read, mut given] = [read, given].map(|text| member_paths(text.as_bytes()));
    if read == given {
        return true;
    }
    read.sort_unstable();
    given.sort_unstable();
    let mut known = read.iter();
    given.iter().all(|path| known.any(|other| other == path))
}

/// A hash of the path of each member in JSON.
fn member_paths(text: &[u8]) -> Vec<u64> {
    // A step of FNV-1a.
    let extend = |path: u64, part: u8| (path ^ u64::from(part)).wrapping_mul(0x100_0000_01b3);
    // `around` has the paths of the open objects and arrays, and `path` that of the next value.
    let (mut paths, mut around, mut path, mut at) = (Vec::new(), Vec::new(), 0, 0);
    while let Some(&byte) = text.get(at) {
        let start = at;
        at = if byte == b'"' { json::end_of_string(text, start) } else { start + 1 };
        match byte {
            b'{' | b'[' => {
                around.push(path);
                path = extend(path, byte);
            }
            b'}' | b']' => path = around.pop().unwrap_or_default(),
            b',' => path = extend(path, byte),
            b'"' if text[at..].trim_ascii_start().starts_with(b":") => {
                let object = around.last().copied().unwrap_or_default();
                path = text[start..at].iter().copied().fold(object, extend);
                paths.push(path);
            }
            _ => {}
        }
    }
    paths
}

/// Whether a text has a run of digits that is long enough for a float to round it. Fractions do not count.
pub fn has_long_number(text: &[u8]) -> bool {
    let is_digit = |byte: &&u8| byte.is_ascii_digit();
    let mut at = LONG_DIGITS - 1;
    while let Some(byte) = text.get(at) {
        if byte.is_ascii_digit() {
            let start = at - text[..at].iter().rev().take_while(is_digit).count();
            at += text[at..].iter().take_while(is_digit).count();
            if at - start >= LONG_DIGITS && !matches!(text[..start].last(), Some(b'.' | b'"')) {
                return true;
            }
        }
        at += LONG_DIGITS;
    }
    false
}

/// An integer of `given` that is a float of another value in `read`.
fn rounded<'a>(given: &'a str, read: &str) -> Option<&'a str> {
    let is_float = |number: &&str| number.contains(['.', 'e', 'E']);
    let floats = numbers(read).filter(is_float).filter_map(|number| number.parse().ok());
    let floats = std::collections::BTreeSet::from_iter(floats.map(f64::to_bits));
    numbers(given).filter(|number| number.len() >= LONG_DIGITS && !is_float(number)).find(
        |digits| {
            digits.parse().is_ok_and(|float: f64| {
                floats.contains(&float.to_bits()) && float.to_string() != *digits
            })
        },
    )
}

/// The numbers in JSON, without their signs.
fn numbers(text: &str) -> impl Iterator<Item = &str> {
    let (bytes, mut at) = (text.as_bytes(), 0);
    std::iter::from_fn(move || {
        loop {
            let start =
                at + bytes.get(at..)?.iter().position(|b| matches!(b, b'"' | b'0'..=b'9'))?;
            if bytes[start] != b'"' {
                let is_part = |b: &&u8| matches!(b, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-');
                at = start + bytes[start..].iter().take_while(is_part).count();
                return Some(&text[start..at]);
            }
            at = json::end_of_string(bytes, start);
        }
    })
}
