//! How much of a slot a scan reads at a time.
//!
//! Each chunk costs a query and a seek in every memtable and level, so a long scan needs large
//! chunks, which a short scan would waste. Chunks therefore start small and grow with the pairs
//! returned: a scan reads ahead no more than it has already returned.

use super::PAGE_PAIRS;

/// Pairs of a slot's first chunk: enough for a page from a single slot, and few from each of many.
const FIRST_PAIRS: (u64, u64) = (8, 512);
/// The fewest pairs of a chunk when the limit needs less. With one, each pair given would cost a seek.
const FEWEST_PAIRS: u64 = 2;
/// Bytes that the chunks of all slots may have together, roughly.
const CHUNKS_BYTES: usize = 16 << 20;
/// The memory of a waiting pair besides its key and value, roughly.
const PAIR_OVERHEAD_BYTES: u64 = 128;

/// The size of one scan's chunks.
pub(super) struct ChunkSize {
    slots: u64,
    first_pairs: u32,
    bytes: u32,
    given_pairs: u64,
    given_bytes: u64,
}

impl ChunkSize {
    /// Sizes chunks for a scan over `slots` slots that returns up to `limit` pairs.
    pub(super) fn new(slots: usize, limit: u64) -> Self {
        let slots = slots.max(1);
        // Twice a slot's share, since keys are not spread evenly.
        let share_of = |pairs: u64| pairs.saturating_mul(2).div_ceil(slots as u64).min(pairs);
        let (least, most) = FIRST_PAIRS;
        let for_page = share_of(PAGE_PAIRS as u64).clamp(least, most);
        ChunkSize {
            slots: slots as u64,
            first_pairs: share_of(limit).clamp(FEWEST_PAIRS, for_page) as u32,
            bytes: (CHUNKS_BYTES / slots).clamp(1 << 10, 64 << 10) as u32,
            given_pairs: 0,
            given_bytes: 0,
        }
    }

    /// Records a returned pair, with the length of its key and value.
    pub(super) fn note(&mut self, bytes: usize) {
        self.given_pairs += 1;
        self.given_bytes += bytes as u64;
    }

    /// The most bytes of a chunk, unless a single pair has more.
    pub(super) fn bytes(&self) -> u32 {
        self.bytes
    }

    /// The most pairs of a chunk that has not grown.
    pub(super) fn first_pairs(&self) -> u32 {
        self.first_pairs
    }

    /// The most pairs of the next chunk, if `left` pairs may still be given. They are meant to fit in
    /// [`bytes`](Self::bytes): the plugin reads ahead by their number.
    pub(super) fn grown_pairs(&self, left: u64) -> u32 {
        let pair_bytes = self.given_bytes / self.given_pairs.max(1) + PAIR_OVERHEAD_BYTES;
        let fitting = u64::from(self.bytes) / pair_bytes;
        let pairs = (self.given_pairs.min(left) / self.slots).min(fitting);
        self.first_pairs.max(pairs as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs_after(slots: usize, given: usize, pair_bytes: usize, left: u64) -> u32 {
        let mut size = ChunkSize::new(slots, u64::MAX);
        (0..given).for_each(|_| size.note(pair_bytes));
        size.grown_pairs(left)
    }

    #[test]
    fn chunks_grow_with_the_pairs_given_until_they_fill_their_bytes() {
        let pairs = |given| pairs_after(256, given, 1024, u64::MAX);
        assert_eq!([0, 2048, 8192, 100_000].map(pairs), [8, 8, 32, 56]);
    }

    #[test]
    fn a_scan_with_a_small_limit_reads_few_pairs_of_each_slot() {
        let pairs = |slots, limit| ChunkSize::new(slots, limit).first_pairs();
        assert_eq!([0, 50, 500, 1000, u64::MAX].map(|limit| pairs(256, limit)), [2, 2, 4, 8, 8]);
        assert_eq!([1, 50, u64::MAX].map(|limit| pairs(1, limit)), [2, 50, 512]);
    }

    #[test]
    fn chunks_stay_small_near_the_limit_and_over_many_slots() {
        assert_eq!(pairs_after(256, 100_000, 1024, 1000), 8);
        assert_eq!(pairs_after(16_384, 1_000_000, 1, u64::MAX), 8);
    }
}
