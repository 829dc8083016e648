//! Chooses whether values of medium size go to blob files, by how well samples of them compress.
//!
//! Tables compress neighbouring values together, and every compaction rewrites them. Values that do not
//! compress gain nothing for that cost. RocksDB reads both forms under any threshold, so the choice is local
//! to the node.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    Storage, StorageError,
    options::{LEAST_BLOB_BYTES, USUAL_BLOB_BYTES},
};

/// A piece of each sampled value stands for it.
const PIECE_BYTES: usize = LEAST_BLOB_BYTES;
/// One piece is taken from this many bytes of medium values, on average.
const SAMPLE_EVERY_BYTES: u64 = 128 << 10;
/// The pieces that are compressed together for one vote.
const PIECES_PER_VOTE: usize = 64;
/// A change needs this many votes in a row. Each change doubles the number, up to 1 GiB of values.
const FIRST_VOTES: u32 = 2;
const MOST_VOTES: u32 = 128;
/// Compactions also move stored values to blob files, where they may no longer compress. So the threshold is
/// lowered only while the database could grow by at most `1 / GROWTH_PART`.
const GROWTH_PART: u64 = 4;

/// A piece of a medium value, if that is in the sample. A value's chance follows its size.
pub(crate) fn sample<'a>(key: &[u8], value: &'a [u8]) -> Option<&'a [u8]> {
    if !(LEAST_BLOB_BYTES..USUAL_BLOB_BYTES).contains(&value.len()) {
        return None;
    }
    let hash = xxh3_64_with_seed(key, xxh3_64(&value[..64]));
    (hash % SAMPLE_EVERY_BYTES < value.len() as u64).then(|| {
        let start = (hash >> 32) as usize % (value.len() - PIECE_BYTES + 1);
        &value[start..][..PIECE_BYTES]
    })
}

/// The samples since the last change of the threshold.
#[derive(Default)]
pub(crate) struct Votes {
    pieces: Vec<u8>,
    /// The threshold that the last votes were for, and their number.
    streak: Option<(usize, u32)>,
    changes: u32,
}

impl Votes {
    pub(crate) fn add(&mut self, pieces: &[u8]) {
        for piece in pieces.as_chunks::<PIECE_BYTES>().0 {
            self.pieces.extend_from_slice(piece);
            if self.pieces.len() == PIECES_PER_VOTE * PIECE_BYTES {
                self.vote();
            }
        }
    }

    fn vote(&mut self) {
        let eighths = 8 * lz4_flex::block::compress(&self.pieces).len() / self.pieces.len();
        self.pieces.clear();
        let wanted = match eighths {
            // RocksDB stores such a block uncompressed.
            7.. => Some(LEAST_BLOB_BYTES),
            6 => None,
            _ => Some(USUAL_BLOB_BYTES),
        };
        let same = self.streak.filter(|(bytes, _)| Some(*bytes) == wanted);
        self.streak = wanted.map(|bytes| (bytes, same.map_or(1, |(_, n)| n.saturating_add(1))));
    }

    /// The threshold that has enough votes, if it is not `current`.
    fn winner(&self, current: usize) -> Option<usize> {
        let needed = FIRST_VOTES << self.changes.min((MOST_VOTES / FIRST_VOTES).ilog2());
        let (bytes, votes) = self.streak?;
        (bytes != current && votes >= needed).then_some(bytes)
    }
}

impl Storage {
    /// The size from which values go to blob files now.
    pub fn blob_bytes(&self) -> usize {
        self.settings.blob_bytes.unwrap_or_else(|| self.shares.lock().chosen_bytes())
    }

    /// Whether [`take_census`](Self::take_census) may change that size. This never waits for the disk.
    pub fn has_blob_choice(&self) -> bool {
        self.wanted_blob_bytes().is_some()
    }

    fn wanted_blob_bytes(&self) -> Option<usize> {
        let current = self.blob_bytes();
        self.votes.lock().winner(current)
    }

    /// Changes the threshold if the votes ask for it, and returns whether it did.
    pub(super) fn choose_blob_bytes(&self) -> Result<bool, StorageError> {
        let Some(wanted) = self.wanted_blob_bytes() else { return Ok(false) };
        self.votes.lock().streak = None;
        if wanted == LEAST_BLOB_BYTES && self.tables_compress() {
            return Ok(false);
        }
        self.votes.lock().changes += 1;
        // The shares must count the smaller values before any of them is a blob, also after a crash.
        self.shares.lock().choose(wanted);
        self.save_shares();
        self.set_blob_bytes(wanted).map(|()| true)
    }

    pub(super) fn set_blob_bytes(&self, bytes: usize) -> Result<(), StorageError> {
        Ok(self.db.set_options(&[("min_blob_size", &bytes.to_string())])?)
    }

    fn tables_compress(&self) -> bool {
        let stored = self.property("rocksdb.live-sst-files-size");
        let saved = self.uncompressed_table_bytes().saturating_sub(stored);
        saved > (self.live_bytes() + self.unflushed_bytes()) / GROWTH_PART
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng, rngs::SmallRng};

    use super::*;

    /// The pieces of one vote, of which this many eighths are random.
    fn pieces(rng: &mut SmallRng, eighths: usize) -> Vec<u8> {
        let mut pieces = vec![0; PIECES_PER_VOTE * PIECE_BYTES];
        rng.fill_bytes(&mut pieces[..eighths * PIECES_PER_VOTE * PIECE_BYTES / 8]);
        pieces
    }

    #[test]
    fn votes_count_only_in_a_row_and_each_change_needs_more() {
        let (mut rng, mut votes) = (SmallRng::seed_from_u64(1), Votes::default());
        for eighths in [8, 0, 8, 6, 8, 0, 0] {
            votes.add(&pieces(&mut rng, eighths));
            assert_eq!(votes.winner(USUAL_BLOB_BYTES), None);
        }
        for (changes, needed) in [(0, 2), (1, 4), (2, 8), (6, 128), (1000, 128)] {
            let mut votes = Votes { changes, ..Votes::default() };
            for _ in 0..needed {
                assert_eq!(votes.winner(USUAL_BLOB_BYTES), None);
                votes.add(&pieces(&mut rng, 8));
            }
            assert_eq!(votes.winner(USUAL_BLOB_BYTES), Some(LEAST_BLOB_BYTES));
        }
    }
}
