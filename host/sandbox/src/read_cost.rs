//! The part of an entry's cost that comes from one command's reads by key.
//!
//! Replicas must agree on it, although their instances have different buffers and so may read a value
//! more or less often, alone or in a list. So each value counts once. Repetitions count only beyond
//! [`FREE_REPEATS`], so that a command cannot read one value thousands of times at the cost of one.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

/// Shorter values are free, which keeps hashing and allocation out of small commands.
pub(super) const MIN_VALUE_BYTES: usize = 4 << 10;
/// A command can receive each of its values this often without a change in its cost.
pub(super) const FREE_REPEATS: u64 = 8;

#[derive(Default)]
pub(super) struct ReadCost {
    /// The hash of the key and the length of each value that was counted.
    seen: BTreeSet<(u64, usize)>,
    distinct_bytes: u64,
    delivered_bytes: u64,
}

impl ReadCost {
    /// Notes a value that was found. Returns the bytes to pass to [`Self::delivered`] if it fits.
    pub(super) fn found(&mut self, key: &[u8], value_bytes: usize) -> u64 {
        if value_bytes < MIN_VALUE_BYTES {
            return 0;
        }
        if self.seen.insert((xxh3_64(key), value_bytes)) {
            self.distinct_bytes += value_bytes as u64;
        }
        value_bytes as u64
    }

    pub(super) fn delivered(&mut self, bytes: u64) {
        self.delivered_bytes += bytes;
    }

    pub(super) fn total(&self) -> u64 {
        self.distinct_bytes.max(self.delivered_bytes / FREE_REPEATS)
    }

    pub(super) fn reset(&mut self) {
        if self.distinct_bytes > 0 {
            *self = ReadCost::default();
        }
    }
}
