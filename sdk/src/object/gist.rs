//! A hash of what a message asks for, by which a [cause](super::cause) tells one effect from another.
//!
//! It leaves out what differs when code repeats an effect after a restore: dates, times, the UUIDs that the code
//! has drawn, and the order of members. Two effects with one gist only share a counter, so leaving out too much
//! never gives them one key within one history.

use std::collections::BTreeSet;

/// A number counts as a time if it is that near to the present, in seconds or a finer unit: 500 days.
const NEAR_SECONDS: u64 = 500 * 86_400;
/// Later UUIDs of a call or a journal count as any other text.
const MAX_DRAWN: usize = 200_000;
const UUID: &[u8] = b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";
const SIMPLE_UUID: &[u8] = &[b'x'; 32];
/// FNV-1a.
const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0100_0000_01b3;

/// The last 48 bits of each UUID that the code has drawn.
#[derive(Default)]
pub(super) struct Drawn(BTreeSet<u64>);

impl Drawn {
    /// The crate `uuid` takes random bytes in reverse.
    pub(super) fn note(&mut self, bytes: [u8; 16]) {
        if self.0.len() < MAX_DRAWN {
            for number in [u128::from_be_bytes(bytes), u128::from_le_bytes(bytes)] {
                self.0.insert(number as u64 & 0xffff_ffff_ffff);
            }
        }
    }

    /// The length of the UUID at the start of `text`, if it is one of these.
    fn at(&self, text: &[u8]) -> Option<usize> {
        let len = matched(text, UUID).or_else(|| matched(text, SIMPLE_UUID))?;
        let last = u64::from_str_radix(str::from_utf8(&text[len - 12..len]).ok()?, 16).ok()?;
        self.0.contains(&last).then_some(len)
    }
}

/// Hashes two numbers, with SplitMix64's finalizer.
pub(super) fn join(one: u64, other: u64) -> u64 {
    let mut mixed = one.wrapping_mul(PRIME).rotate_left(31) ^ other;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// The gist of several texts, whose order counts.
pub(super) fn of(texts: &[&[u8]], now_ms: u64, drawn: &Drawn) -> u64 {
    texts.iter().fold(BASIS, |gist, text| join(gist, of_text(text, now_ms, drawn)))
}

/// The body in a request's payload. Headers do not count, since tokens and signatures change.
pub(super) fn body(payload: &[u8]) -> &[u8] {
    let lines = payload.split_inclusive(|byte| *byte == b'\n');
    let headers: usize = lines.take_while(|line| line != b"\n").map(<[u8]>::len).sum();
    &payload[headers..]
}

fn of_text(mut text: &[u8], now_ms: u64, drawn: &Drawn) -> u64 {
    let (mut sum, mut member, mut is_in_word) = (0_u64, BASIS, false);
    while let [byte, rest @ ..] = text {
        if !is_in_word
            && byte.is_ascii_hexdigit()
            && let Some(len) = drawn.at(text).or_else(|| time_at(text, now_ms))
        {
            text = &text[len..];
            continue;
        }
        if matches!(byte, b',' | b'{' | b'}' | b'[' | b']' | b'&') {
            (sum, member) = (sum.wrapping_add(join(0, member)), BASIS);
        } else {
            member = (member ^ u64::from(*byte)).wrapping_mul(PRIME);
        }
        (text, is_in_word) = (rest, byte.is_ascii_alphanumeric());
    }
    sum.wrapping_add(join(0, member))
}

/// The length of the date, the time of day or the Unix time at the start of `text`.
fn time_at(text: &[u8], now_ms: u64) -> Option<usize> {
    let digits = |from: usize| text[from..].iter().take_while(|it| it.is_ascii_digit()).count();
    let len = match digits(0) {
        4 => return matched(text, b"dddd-dd-ddT").or_else(|| matched(text, b"dddd-dd-dd")),
        2 => matched(text, b"dd:dd:dd").or_else(|| matched(text, b"dd%3Add%3Add"))?,
        len @ (10 | 13 | 16 | 19) => {
            let seconds = text[..10].iter().fold(0, |sum, it| sum * 10 + u64::from(it - b'0'));
            (seconds.abs_diff(now_ms / 1000) < NEAR_SECONDS).then_some(len)?
        }
        _ => return None,
    };
    let fraction = if text.get(len) == Some(&b'.') { digits(len + 1) } else { 0 };
    Some(len + fraction + usize::from(fraction > 0))
}

/// The length of `form`, if `text` begins like it. In a form, `d` is a digit and `x` a hex digit.
fn matched(text: &[u8], form: &[u8]) -> Option<usize> {
    let fits = |(byte, wanted): (&u8, &u8)| match wanted {
        b'd' => byte.is_ascii_digit(),
        b'x' => byte.is_ascii_hexdigit(),
        _ => byte == wanted,
    };
    text.get(..form.len())?.iter().zip(form).all(fits).then_some(form.len())
}

#[cfg(test)]
mod tests {
    use super::{Drawn, body, of};

    #[test]
    fn only_times_own_uuids_and_the_order_of_members_are_left_out() {
        let mut drawn = Drawn::default();
        drawn.note([0x11; 16]);
        drawn.note([0xab; 16]);
        let gist = |text: &str| of(&[text.as_bytes()], 1_800_000_000_000, &drawn);
        let [one, other, foreign] =
            [0x11, 0xab, 0x22].map(|byte| uuid::Builder::from_random_bytes([byte; 16]).into_uuid());
        for (one, other, is_same) in [
            (r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#, true),
            (r#"{"a":1,"b":2}"#, r#"{"a":2,"b":1}"#, false),
            (r#""2027-01-06T05:49:09.120Z""#, r#""2027-01-07T00:00:00Z""#, true),
            ("at=2027-01-06T05%3A49%3A09.120Z&a=1", "a=1&at=2027-01-06T06%3A00%3A00.001Z", true),
            ("2027-01-06 900", "2027-01-06 10", false),
            ("at 05:49:09.", "at 06:00:00.5.", true),
            ("at 10:00", "at 11:00", false),
            ("order-1800000000123", "order-1800000360000", true),
            ("1800000000.25", "1802592000", true),
            ("4155550100", "4155550101", false),
            ("a1800000000", "a1800000001", false),
            (&format!("ref-{one}"), &format!("ref-{}", other.simple()), true),
            (&format!("ref-{one}"), &format!("ref-{foreign}"), false),
        ] {
            assert_eq!(gist(one) == gist(other), is_same, "{one} {other}");
        }
        assert_eq!([body(b"a: 1\nb: 2\n\nx\n\ny"), body(b"\nx\n\ny")], [b"\nx\n\ny"; 2]);
    }
}
