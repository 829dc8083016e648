//! Events: the topic is the key, and the data a kind byte, followed by the value of a put.

/// The kind of change to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EventKind {
    /// A put or an increment set its value.
    Put = 1,
    /// A delete removed its value.
    Delete = 2,
    /// Its value was removed after the TTL had run out.
    Expire = 3,
}

/// The kind and the value in an event's data; `None` if it is no event of this plugin.
#[must_use]
pub fn decode_event(data: &[u8]) -> Option<(EventKind, &[u8])> {
    match data {
        [1, value @ ..] => Some((EventKind::Put, value)),
        [2] => Some((EventKind::Delete, &[])),
        [3] => Some((EventKind::Expire, &[])),
        _ => None,
    }
}
