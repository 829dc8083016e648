//! The keys of recent messages with a cause that a slot has taken from other keyspaces. A sender that was
//! restored sends them again in a new stream, in which their numbers say nothing.

use prost::Message;

use super::{Rows, keys::mark_key, rows::Mark};

const KEY_BYTES: usize = 16;
/// The keys in each of a slot's 256 rows.
const PER_ROW: usize = 64;

pub(super) struct Seen<'a> {
    key: &'a [u8],
    row: Vec<u8>,
    mark: Mark,
}

impl<'a> Seen<'a> {
    /// None for a message without a cause.
    pub(super) fn read<R: Rows>(rows: &mut R, key: &'a [u8]) -> Result<Option<Self>, R::Error> {
        if key.len() != KEY_BYTES {
            return Ok(None);
        }
        let row = mark_key(&[0; 16], &key[..1]);
        Ok(Some(Seen { key, mark: rows.read(&row)?.unwrap_or_default(), row }))
    }

    pub(super) fn is_repeat(&self) -> bool {
        self.mark.seen.chunks(KEY_BYTES).any(|key| key == self.key)
    }

    pub(super) fn add(mut self, rows: &mut impl Rows) {
        // If the oldest went, each repeat of a forgotten key would push out the next one that is repeated.
        let (is_full, seen) = (self.mark.seen.len() >= PER_ROW * KEY_BYTES, &mut self.mark.seen);
        match seen.get_mut(usize::from(self.key[1]) % PER_ROW * KEY_BYTES..) {
            Some(place) if is_full => place[..KEY_BYTES].copy_from_slice(self.key),
            _ => seen.extend_from_slice(self.key),
        }
        rows.set(&self.row, Some(&self.mark.encode_to_vec()));
    }
}
