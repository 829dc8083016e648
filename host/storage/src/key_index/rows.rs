//! The rows of an index. They have no values, and sort by the plugin's key, and then by slot: a raw command can
//! write one key in several slots.
//!
//! ```text
//! FE 00 06 | id (8 bytes) | key, with FF after each 00 | 00 00 | slot (2 bytes)
//! FE 00 06 | id (8 bytes) | a long key's beginning, likewise | 00 01 | hash of the stored key (16 bytes)
//! ```

use raft_kv_topology::Slot;
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    ScanBounds,
    keys::{self, DATA_PREFIX_LEN, SLOT_LEN},
};

/// The bounds of all rows. They lie between the last slot and the groups' records, where older releases do not look.
pub(super) const ALL: [[u8; 3]; 2] = [[0xfe, 0, 6], [0xfe, 0, 7]];
/// Longer keys are cut, because they could double the data.
pub(super) const MOST_KEY_BYTES: usize = 512;
const HEAD_LEN: usize = ALL[0].len() + size_of::<u64>();

/// The beginning of an index's rows.
pub(super) fn head(id: u64) -> [u8; HEAD_LEN] {
    let mut head = [0; HEAD_LEN];
    head[..ALL[0].len()].copy_from_slice(&ALL[0]);
    head[ALL[0].len()..].copy_from_slice(&id.to_be_bytes());
    head
}

fn begin(id: u64, key: &[u8], row: &mut Vec<u8>) {
    row.clear();
    row.extend_from_slice(&head(id));
    for piece in key.split_inclusive(|byte| *byte == 0) {
        row.extend_from_slice(piece);
        row.extend(piece.ends_with(&[0]).then_some(0xff));
    }
}

/// The row of a stored key, made in `row`.
pub(super) fn encode<'a>(id: u64, stored: &[u8], row: &'a mut Vec<u8>) -> &'a [u8] {
    let key = &stored[DATA_PREFIX_LEN..];
    let is_cut = key.len() > MOST_KEY_BYTES;
    begin(id, &key[..key.len().min(MOST_KEY_BYTES)], row);
    row.extend([0, u8::from(is_cut)]);
    match is_cut {
        true => row.extend(xxh3_128(stored).to_be_bytes()),
        false => row.extend_from_slice(&stored[..SLOT_LEN]),
    }
    row
}

/// None if the key was cut.
pub(super) fn decode(row: &[u8]) -> Option<(Vec<u8>, Slot)> {
    let mut rest = row.get(HEAD_LEN..)?;
    let mut key = Vec::with_capacity(rest.len());
    loop {
        let (piece, mark) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);
        key.extend_from_slice(piece);
        match mark {
            [0, 0xff, later @ ..] => rest = later,
            [0, 0, high, low] => return Some((key, keys::slot_in(&[*high, *low]))),
            _ => return None,
        }
        key.push(0);
    }
}

/// The rows of the keys with a prefix, from a key on. None if the rows do not tell those apart.
pub(super) fn bounds(id: u64, prefix: &[u8], from: &[u8]) -> Option<ScanBounds> {
    if prefix.len().max(from.len()) > MOST_KEY_BYTES {
        return None;
    }
    let (mut start, mut end) = (Vec::new(), Vec::new());
    begin(id, from, &mut start);
    begin(id, prefix, &mut end);
    let last = end.iter().rposition(|byte| *byte < 0xff)?;
    end.truncate(last + 1);
    end[last] += 1;
    Some(ScanBounds { end: end.max(start.clone()), start, reverse: false })
}
