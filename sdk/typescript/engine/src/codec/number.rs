//! Reads a number of JSON. An integer is a `bigint` if JavaScript would write its `number` with other digits.

use super::{MAX_SAFE_INTEGER, builtins};
use crate::js::Js;

/// A double holds every number of this many digits, so one division rounds such a decimal correctly.
pub const EXACT_DIGITS: usize = 15;
/// Every number of this many digits is a `u64`.
const U64_DIGITS: usize = 19;
/// JavaScript writes a longer integer with an exponent.
const PLAIN_DIGITS: usize = 21;

/// Takes the number with which `json` begins. An infinite one clears `is_finite`.
#[inline(always)]
pub fn read(json: &mut &[u8], is_finite: &mut bool) -> Option<Js> {
    let all = *json;
    let (is_negative, unsigned) =
        if let [b'-', rest @ ..] = all { (true, rest) } else { (false, all) };
    let signed = |number: f64| Js::number(if is_negative { -number } else { number });
    let (mut digits, mut rest) = (0, unsigned);
    let whole = take_digits(&mut rest, &mut digits)?;
    if whole > 1 && unsigned[0] == b'0' {
        return None;
    }
    let mut decimals = 0;
    if let [b'.', after @ ..] = rest {
        rest = after;
        decimals = take_digits(&mut rest, &mut digits)?;
    }
    let has_exponent = matches!(rest, [b'e' | b'E', ..]);
    if has_exponent {
        rest = &rest[if let [_, b'+' | b'-', ..] = rest { 2 } else { 1 }..];
        take_digits(&mut rest, &mut 0)?;
    }
    *json = rest;
    if !has_exponent && whole + decimals <= EXACT_DIGITS {
        let scale = (0..decimals).fold(1.0, |scale, _| 10.0 * scale);
        return Some(signed(digits as f64 / scale));
    }
    let is_integer = !has_exponent && decimals == 0;
    if is_integer && whole <= U64_DIGITS {
        if digits as f64 <= MAX_SAFE_INTEGER || is_shortest(digits) {
            return Some(signed(digits as f64));
        } else if !is_negative {
            return Some(Js::unsigned_bigint(digits));
        } else if let Some(integer) = 0_i64.checked_sub_unsigned(digits) {
            return Some(Js::bigint(integer));
        }
    }
    let text = str::from_utf8(&all[..all.len() - rest.len()]).ok()?;
    if is_integer {
        return long_integer(text, whole);
    }
    let number: f64 = text.parse().ok()?;
    *is_finite &= number.is_finite();
    Some(Js::number(number))
}

/// Appends at least one digit to `value`, which may wrap, and counts them.
#[inline(always)]
fn take_digits(text: &mut &[u8], value: &mut u64) -> Option<usize> {
    let before = text.len();
    while let [digit @ b'0'..=b'9', rest @ ..] = *text {
        (*value, *text) = (value.wrapping_mul(10).wrapping_add(u64::from(digit & 15)), rest);
    }
    Some(before - text.len()).filter(|count| *count > 0)
}

/// Whether JavaScript writes the nearest double as this integer: no number with fewer significant digits has the
/// same double, nor a nearer one with as many. It costs far less than writing the double.
fn is_shortest(integer: u64) -> bool {
    let (double, mut unit) = (integer as f64, 1);
    while (integer / unit).is_multiple_of(10) {
        unit *= 10;
    }
    let (exact, below) = (double as u64, integer - integer / unit % 10 * unit);
    let neighbour = if exact > integer { integer + unit } else { integer - unit };
    let is_nearer = neighbour.abs_diff(exact) < integer.abs_diff(exact);
    let is_same = |other: u64| other as f64 == double;
    !(is_same(below) || is_same(below + 10 * unit) || is_nearer && is_same(neighbour))
}

#[inline(never)]
fn long_integer(text: &str, digits: usize) -> Option<Js> {
    // A double is written with at most 17 significant digits.
    if digits <= PLAIN_DIGITS && text.ends_with("00") {
        let number: f64 = text.parse().ok()?;
        if number.to_string() == text {
            return Some(Js::number(number));
        }
    }
    match text.parse() {
        Ok(integer) => Some(Js::unsigned_bigint(integer)),
        Err(_) => builtins().bigint.call(&[Js::string(text)]).ok(),
    }
}
