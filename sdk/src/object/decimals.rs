//! `rust_decimal::Decimal` in objects. It is a string in JSON, and keeps every digit or is refused.

use rust_decimal::Decimal;
use serde_json::Value;

use super::json::{self, shown};
use crate::Failure;
use crate::storage::{Key, KeyBytes};

/// The most digits that a decimal has after its point. A text with at most this number of digits in all is read exactly.
const DIGITS: u32 = Decimal::MAX_SCALE;

/// The whole part, and the fraction in its smallest unit. So 1.5 and 1.50 are one key.
impl KeyBytes for Decimal {
    fn encode_key(&self, bytes: &mut Vec<u8>) {
        let (digits, one) = (self.mantissa(), 10_i128.pow(self.scale()));
        (digits / one, digits % one * 10_i128.pow(DIGITS - self.scale())).encode_key(bytes);
    }
}

impl Key for Decimal {
    type First = Self;

    fn decode_key(bytes: &mut &[u8]) -> Option<Self> {
        let ((whole, mut fraction), mut scale) = (<(i128, i128)>::decode_key(bytes)?, DIGITS);
        while scale > 0 && fraction % 10 == 0 {
            (fraction, scale) = (fraction / 10, scale - 1);
        }
        let digits = whole.checked_mul(10_i128.pow(scale))?.checked_add(fraction)?;
        Self::try_from_i128_with_scale(digits, scale).ok()
    }
}

/// Gives each decimal in an interface the type `string` and the format `decimal`, where schemars also allows a number.
///
/// With rust_decimal's feature `serde-float` a decimal is a number. Its schema then stays, and the build refuses it.
pub(super) fn describe(interface: &mut Value) {
    if serde_json::to_value(Decimal::ONE).is_ok_and(|one| one.is_string()) {
        as_strings(interface);
    }
}

fn as_strings(schema: &mut Value) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(as_strings),
        Value::Object(members) => {
            if members.contains_key("pattern")
                && let Some(Value::Array(kinds)) = members.get_mut("type")
                && kinds.starts_with(&["string".into(), "number".into()])
            {
                kinds.remove(1);
                if kinds.len() == 1 {
                    members["type"] = "string".into();
                }
                members.remove("pattern");
                members.insert("format".to_owned(), "decimal".into());
            }
            members.values_mut().for_each(as_strings);
        }
        _ => {}
    }
}

/// Refuses an argument with a string that a decimal has rounded. `read` gives the JSON of the argument's value.
pub(super) fn check(
    name: &str,
    given: &str,
    read: impl FnOnce() -> Option<String>,
) -> Result<(), Failure> {
    let mut long = given.split('"').filter(|text| would_be_rounded(text)).peekable();
    // A string has kept its text.
    let read = long.peek().and_then(|_| read());
    let is_lost = |read: &str, text: &str| read.matches(text).count() < given.matches(text).count();
    match read.and_then(|read| long.find(|text| is_lost(&read, text))) {
        None => Ok(()),
        Some(text) => Err(json::invalid(format!(
            "the argument {name:?} is wrong: a decimal holds {DIGITS} digits, and would round {}",
            shown(text)
        ))),
    }
}

fn would_be_rounded(text: &str) -> bool {
    let is_part = |byte| matches!(byte, b'0'..=b'9' | b'.' | b'_' | b'+' | b'-' | b'e' | b'E');
    let significant = |text: &str| {
        let digits = text.chars().take_while(|one| !matches!(one, 'e' | 'E'));
        String::from_iter(digits.filter(char::is_ascii_digit)).trim_matches('0').to_owned()
    };
    (text.len() > DIGITS as usize || text.contains(['e', 'E']))
        && text.bytes().all(is_part)
        && serde_json::from_value::<Decimal>(text.into())
            .is_ok_and(|decimal| significant(&decimal.to_string()) != significant(text))
}
