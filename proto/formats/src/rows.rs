//! A plugin's rows as they travel in a backup: from a node to a file, and from there through a log.
//!
//! A *block* holds rows of one slot in the order of their keys. Each row is the length of its key and
//! the length of its value, 4 bytes each and little endian, then the key and the value.
//!
//! A slot's *mail rows*, which hold its messages, follow its plugin's rows in blocks of their own.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A block is no longer than this, unless it holds a single row.
pub const BLOCK_BYTES: usize = 1 << 20;
/// No block is longer: this is above the longest key and value that a plugin can store.
pub const MAX_BLOCK_BYTES: usize = 12 << 20;
/// Bytes of a row besides its key and value.
pub const ROW_OVERHEAD: usize = 8;

/// Set in the slot of a block of mail rows, and in that of a request which asks for such blocks too.
pub const MAIL_MARK: u32 = 1 << 30;

/// A slot without its [`MAIL_MARK`], and whether it had one.
pub fn split_mail_mark(slot: u32) -> (u32, bool) {
    (slot & !MAIL_MARK, slot & MAIL_MARK != 0)
}

/// Appends a row to a block. The key and the value must each be shorter than 4 GiB.
pub fn push_row(block: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    block.extend_from_slice(&(key.len() as u32).to_le_bytes());
    block.extend_from_slice(&(value.len() as u32).to_le_bytes());
    block.extend_from_slice(key);
    block.extend_from_slice(value);
}

/// The keys and values of a block; none if it ends within a row.
pub fn rows_of(mut block: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    let mut rows = Vec::new();
    while !block.is_empty() {
        let (key_len, rest) = block.split_first_chunk()?;
        let (value_len, rest) = rest.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_len) as usize)?;
        let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*value_len) as usize)?;
        rows.push((key, value));
        block = rest;
    }
    Some(rows)
}

/// A summary of the rows of one slot. It does not depend on how they are cut into blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// The number of rows.
    pub rows: u64,
    /// The bytes that they take in blocks.
    pub bytes: u64,
    /// XXH3 over the keys and values in order, each seeded with the hash so far.
    pub hash: u64,
}

impl Digest {
    /// Adds the next mail row.
    pub fn add_mail(&mut self, key: &[u8], value: &[u8]) {
        self.hash = !self.hash;
        self.add(key, value);
    }

    /// Adds the next row.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.rows += 1;
        self.bytes += (ROW_OVERHEAD + key.len() + value.len()) as u64;
        self.hash = xxh3_64_with_seed(value, xxh3_64_with_seed(key, self.hash));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_block_stay_as_they_are_and_a_cut_row_is_refused() {
        let mut block = Vec::new();
        push_row(&mut block, b"k", b"vv");
        push_row(&mut block, b"", b"");
        assert_eq!(block, b"\x01\0\0\0\x02\0\0\0kvv\0\0\0\0\0\0\0\0");
        assert_eq!(rows_of(&block).unwrap(), [(&b"k"[..], &b"vv"[..]), (&b""[..], &b""[..])]);
        for length in (1..block.len()).filter(|length| *length != 11) {
            assert_eq!(rows_of(&block[..length]), None, "{length} bytes");
        }
    }

    #[test]
    fn a_digest_tells_where_a_key_ends() {
        let (mut one, mut other) = (Digest::default(), Digest::default());
        one.add(b"ab", b"c");
        other.add(b"a", b"bc");
        assert_eq!((one.rows, one.bytes), (other.rows, other.bytes));
        assert_ne!(one.hash, other.hash);
    }
}
