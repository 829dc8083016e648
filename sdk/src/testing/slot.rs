//! The routing keys that a test host counts as being in a command's slot.
//!
//! It stores all keys in one slot, but a cluster does not. So it accepts only a key with the command's
//! tag, or one that the command found in the key of a scanned row. A value may name any key.

pub(super) fn shares_slot(own_key: &[u8], read: &[u8], key: &[u8]) -> bool {
    let was_read = |part: &[u8]| part.is_empty() || read.windows(part.len()).any(|at| at == part);
    // A migration or wake has no key. Stored keys escape their zero bytes.
    own_key.is_empty()
        || tag(own_key) == tag(key)
        || tag(key).split(|byte| *byte == 0).all(was_read)
}

/// The part of a key that a cluster hashes: its `{tag}`, else all of it.
fn tag(key: &[u8]) -> &[u8] {
    let rest = key.splitn(2, |byte| *byte == b'{').nth(1).unwrap_or_default();
    match rest.iter().position(|byte| *byte == b'}') {
        Some(len @ 1..) => &rest[..len],
        _ => key,
    }
}
