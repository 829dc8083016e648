//! Finds the parts of an argument that its type has lost: digits of large integers, and members.

use super::json::{self, shown};
use super::{call, machine::Data, unknown::Type};
use crate::Failure;

/// A longer argument is not searched for unknown members, which would cost much of its call's fuel.
const SEARCHED_BYTES: usize = 4096;
/// A float holds every integer with fewer digits.
const LONG_DIGITS: usize = 16;

/// Refuses a rounded integer, and warns of ignored members.
pub(super) fn check<T: Data>(name: &str, given: &str, value: &T) -> Result<(), Failure> {
    let has_members = given.len() <= SEARCHED_BYTES && given.contains('{');
    let is_long = has_long_number(given.as_bytes());
    let read = (has_members || is_long).then(|| json::text(value)).flatten();
    let Some(read) = read.filter(|read| read != given) else { return Ok(()) };
    if is_long && let Some(integer) = rounded(given, &read) {
        return Err(json::invalid(format!(
            "the argument {name:?} is wrong: its type would round {}; pass it as a string",
            shown(integer)
        )));
    }
    if has_members
        && let Some((_, names)) = Type::with::<T, _>(|of| of.merge([given, &read, &read]))
    {
        let names = Vec::from_iter(names).join(", ");
        let problem = format!(
            "the argument {name:?} has unknown members, which are ignored: {}; \
             `#[serde(deny_unknown_fields)]` refuses them",
            shown(&names)
        );
        call::try_with(|call| call.warn(&problem));
    }
    Ok(())
}

/// Whether a text has so many digits in a row that a float may round them. Fractions do not count.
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
