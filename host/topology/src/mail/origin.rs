//! The bytes of the import `origin`, as `docs/plugin-abi.md` defines them.

use bytes::Bytes;

use super::Outcome;

/// `keyspace` is the sender's, and empty if that is the target's own.
pub fn origin_of_message(keyspace: &str, from: &[u8]) -> Bytes {
    let kind = if keyspace.is_empty() { 1 } else { 2 };
    [&[kind, keyspace.len() as u8], keyspace.as_bytes(), from].concat().into()
}

pub fn origin_of_callback(token: &[u8], outcome: &Outcome) -> Bytes {
    let Outcome { kind, code, data, response, .. } = outcome;
    let (kind, code) =
        if response.is_empty() { (*kind as u8, *code) } else { (4, data.len() as u32) };
    let len = (token.len() as u32).to_le_bytes();
    [&[3, kind][..], &code.to_le_bytes(), &len, token, data, response].concat().into()
}

pub(super) fn origin_of_dropped(token: &[u8]) -> Bytes {
    [&[4], token].concat().into()
}
