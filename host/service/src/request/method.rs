//! Tells the methods of a plugin apart by their commands. A mistake only makes two methods share an account
//! of the headroom or an estimate of time, or gives one method several.

use raft_kv_sandbox::without_visitor;
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Deserialize)]
struct Tagged<'a> {
    #[serde(alias = "method", alias = "type", alias = "command")]
    op: &'a str,
}

/// Identifies the method of a command.
pub(crate) fn method_of(payload: &[u8]) -> u64 {
    xxh3_64(method_name(payload))
}

pub(crate) fn method_name(payload: &[u8]) -> &[u8] {
    name_in(without_visitor(payload))
}

/// The tag of a JSON object, or else the first word, or else the first byte.
fn name_in(payload: &[u8]) -> &[u8] {
    if matches!(payload.trim_ascii_start(), [b'{' | b'[', ..])
        && let Ok(Tagged { op }) = serde_json::from_slice(payload)
    {
        return op.as_bytes();
    }
    let rest = &payload[payload.iter().take_while(|byte| b"{[\" \n".contains(byte)).count()..];
    let word = rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"_.$".contains(byte));
    match word.count() {
        length if length > 0 && matches!(rest.get(length), None | Some(b' ' | b'"' | b':')) => {
            &rest[..length]
        }
        _ => payload.get(..1).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_is_named_without_its_arguments() {
        for (payload, name) in [
            (r#"claim {"op": "x"}"#, "claim"),
            ("Stock.reserve {}", "Stock.reserve"),
            ("$cancel.Order {}", "$cancel.Order"),
            (r#"{"body": "x", "op": "send"}"#, "send"),
            (r#"{ "push": "x"}"#, "push"),
            ("\x02abc", "\x02"),
            ("", ""),
        ] {
            assert_eq!(name_in(payload.as_bytes()), name.as_bytes());
        }
    }
}
