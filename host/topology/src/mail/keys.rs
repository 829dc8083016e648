//! The keys of a slot's mail rows. Numbers are big endian.
//!
//! ```text
//! 'd' | number (8)                                        a dead letter
//! 'h'                                                     the head
//! 'm' | stream (16) | channel                             a mark, at the target
//! 'm' | 0 (16) | first byte of a key                      the keys of messages that have run, at the target
//! 'o' | scope (1) | name | 0 | bucket (2) | number (8)    a waiting letter
//! 't' | number (8)                                        a call's first attempt; no backup has it
//! ```
//! A *channel* is a letter's key without its number.

use super::{Destination, Letter};

pub const HEAD_KEY: &[u8] = b"h";
/// The bounds of the keys of dead letters.
pub const DEAD_LETTERS: [&[u8]; 2] = [b"d", b"e"];
/// The bounds of the keys of waiting letters.
pub const OUTBOX: [&[u8]; 2] = [b"o", b"p"];

pub fn dead_key(number: u64) -> Vec<u8> {
    [DEAD_LETTERS[0], &number.to_be_bytes()].concat()
}

pub fn first_attempt_key(number: u64) -> Vec<u8> {
    [&b"t"[..], &number.to_be_bytes()].concat()
}

pub fn letter_key(channel: &[u8], number: u64) -> Vec<u8> {
    [channel, &number.to_be_bytes()].concat()
}

/// The inverse of [`letter_key`]; `None` for another row.
pub fn split_letter_key(key: &[u8]) -> Option<(&[u8], u64)> {
    let (channel, number) = key.split_last_chunk().filter(|_| key.starts_with(OUTBOX[0]))?;
    Some((channel, u64::from_be_bytes(*number)))
}

pub fn is_mark(key: &[u8]) -> bool {
    key.starts_with(b"m")
}

pub(super) fn mark_key(stream: &[u8], channel: &[u8]) -> Vec<u8> {
    [b"m", stream, channel].concat()
}

impl Letter {
    /// The letters of a channel are delivered in order.
    pub fn channel(&self) -> Vec<u8> {
        let [high, low] = (self.bucket as u16).to_be_bytes();
        [OUTBOX[0], &[self.to.scope as u8], self.to.name.as_bytes(), &[0, high, low]].concat()
    }
}

impl Destination {
    /// The destination and the bucket of a channel.
    pub fn of_channel(channel: &[u8]) -> Option<(Self, u32)> {
        let [_, scope, name @ .., 0, high, low] = channel else { return None };
        let name = str::from_utf8(name).ok()?.to_owned();
        let bucket = u16::from_be_bytes([*high, *low]);
        Some((Destination { scope: (*scope).into(), name }, bucket.into()))
    }
}
