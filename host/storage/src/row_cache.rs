//! The latest values of small rows that queries and commands read. A hit spares the search of the memtables, whose skip
//! lists cost a cache miss at nearly every step.
//!
//! A hit is exactly what the write buffer or the database would have returned:
//!
//! - Every change of the state runs within [`RowCache::change`]. It removes its rows and closes their
//!   buckets first. Afterwards it advances the cache's clock, stamps them with the time and opens them.
//! - A reader notes the [`Moment`] *before* it fixes the state that it reads. It may use a bucket, to get a
//!   row or to offer one, only while that is open and its stamp is no later than this moment.
//!
//! All changes of such a bucket's keys have ended before the reader's state was fixed. So these keys have the
//! same values in that state as in the latest one.

use std::{
    ops::Deref,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{
            AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use xxhash_rust::xxh3::xxh3_64;

use super::keys;

/// Rows of one bucket.
const WAYS: usize = 4;
/// The longest stored key and value together: a value of 1 KiB fits with a usual key.
const MOST_ROW_BYTES: usize = 1280;
/// The memory of a full bucket. An `Arc` keeps two counts in front of its bytes.
const BUCKET_BYTES: usize = size_of::<Mutex<Bucket>>() + WAYS * (MOST_ROW_BYTES + 16);
/// The largest cache. A range deletion or an ingestion visits every bucket.
const MOST_BYTES: usize = 256 << 20;

/// A reading of the cache's clock, which counts the changes that have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment(u64);

/// A stored key and its value, in one allocation.
#[derive(Clone)]
pub(super) struct CachedRow {
    hash: u64,
    key_len: u32,
    /// False if the key has no value.
    pub(super) exists: bool,
    bytes: Arc<[u8]>,
}

impl Deref for CachedRow {
    type Target = [u8];

    /// The value.
    fn deref(&self) -> &[u8] {
        &self.bytes[self.key_len as usize..]
    }
}

impl CachedRow {
    fn has_key(&self, hash: u64, key: &[u8]) -> bool {
        self.hash == hash && self.bytes[..self.key_len as usize] == *key
    }
}

#[derive(Default)]
struct Bucket {
    /// Changes in progress. The bucket is closed while there are any.
    writers: usize,
    /// When the last change ended.
    changed: Moment,
    /// The hash of the last key that found the bucket full.
    refused: u64,
    /// The most recently used first.
    rows: [Option<CachedRow>; WAYS],
}

/// The keys of a write batch, as far as the cache has to know them.
#[derive(Default)]
pub(super) struct WrittenKeys {
    count: usize,
    /// Hashes of the plugins' keys; no others are cached.
    hashes: Vec<u64>,
}

impl WrittenKeys {
    /// Notes one put or delete.
    pub(super) fn note(&mut self, key: &[u8]) {
        self.count += 1;
        if keys::is_data(key) {
            self.hashes.push(xxh3_64(key));
        }
    }

    /// The reach of a batch with this number of records. One that was not noted, such as a range
    /// deletion, may change any key.
    pub(super) fn reach(&self, records: usize) -> Reach<'_> {
        if records == self.count { Reach::Keys(&self.hashes) } else { Reach::Everything }
    }
}

/// The rows that a change may affect.
#[derive(Clone, Copy)]
pub(super) enum Reach<'a> {
    /// Those whose keys have these hashes.
    Keys(&'a [u64]),
    Everything,
}

pub(super) struct RowCache {
    buckets: Box<[Mutex<Bucket>]>,
    clock: AtomicU64,
    row_bytes: AtomicU64,
}

impl RowCache {
    /// An empty cache that takes up to `bytes` of memory, or one bucket.
    pub(super) fn new(bytes: usize) -> Self {
        let count = (bytes.min(MOST_BYTES) / BUCKET_BYTES).max(1);
        let buckets = (0..count).map(|_| Mutex::default()).collect();
        RowCache { buckets, clock: AtomicU64::new(0), row_bytes: AtomicU64::new(0) }
    }

    pub(super) fn now(&self) -> Moment {
        Moment(self.clock.load(SeqCst))
    }

    /// Bytes of the buckets and their rows.
    pub(super) fn memory_bytes(&self) -> u64 {
        size_of_val(&*self.buckets) as u64 + self.row_bytes.load(Relaxed)
    }

    /// The row of a stored key in a state that was fixed after `moment`, if it is cached.
    pub(super) fn get(&self, key: &[u8], moment: Moment) -> Option<CachedRow> {
        let hash = xxh3_64(key);
        let mut bucket = self.unchanged_since(hash, moment)?;
        let place = bucket.rows.iter().position(|row| is_row_of(row.as_ref(), hash, key))?;
        bucket.rows[..=place].rotate_right(1);
        bucket.rows[0].clone()
    }

    /// Offers a row, or its absence, from a state that was fixed after `moment`. A full bucket takes it only at
    /// the second offer in a row, so that keys that are read once cost no copy and displace nothing.
    pub(super) fn offer(&self, key: &[u8], value: Option<&[u8]>, moment: Moment) {
        let (exists, value) = (value.is_some(), value.unwrap_or_default());
        if key.len() + value.len() > MOST_ROW_BYTES || !keys::is_data(key) {
            return;
        }
        let hash = xxh3_64(key);
        let Some(mut bucket) = self.unchanged_since(hash, moment) else { return };
        if bucket.rows.iter().any(|row| is_row_of(row.as_ref(), hash, key)) {
            return;
        }
        let free = bucket.rows.iter().position(Option::is_none);
        if free.is_none() && bucket.refused != hash {
            bucket.refused = hash;
            return;
        }
        let place = free.unwrap_or(WAYS - 1);
        self.remove(&mut bucket.rows[place]);
        let bytes: Arc<[u8]> = [key, value].concat().into();
        self.row_bytes.fetch_add(bytes.len() as u64, Relaxed);
        bucket.rows[place] = Some(CachedRow { hash, key_len: key.len() as u32, exists, bytes });
        bucket.rows[..=place].rotate_right(1);
    }

    /// Runs `write`, which changes the state. If it panics, its buckets stay closed.
    pub(super) fn change<R>(&self, reach: Reach<'_>, write: impl FnOnce() -> R) -> R {
        self.each_bucket(reach, |bucket, hash| {
            bucket.writers += 1;
            for row in &mut bucket.rows {
                if row.as_ref().is_some_and(|row| hash.is_none_or(|hash| hash == row.hash)) {
                    self.remove(row);
                }
            }
        });
        let result = write();
        let ended = Moment(self.clock.fetch_add(1, SeqCst) + 1);
        self.each_bucket(reach, |bucket, _| {
            bucket.writers -= 1;
            bucket.changed = bucket.changed.max(ended);
        });
        result
    }

    /// Visits the bucket of each key with the key's hash, or all buckets without one.
    fn each_bucket(&self, reach: Reach<'_>, mut visit: impl FnMut(&mut Bucket, Option<u64>)) {
        match reach {
            Reach::Keys(hashes) => {
                for hash in hashes {
                    visit(&mut self.bucket(*hash), Some(*hash));
                }
            }
            Reach::Everything => {
                for bucket in &self.buckets {
                    visit(&mut lock(bucket), None);
                }
            }
        }
    }

    fn bucket(&self, hash: u64) -> MutexGuard<'_, Bucket> {
        lock(&self.buckets[hash as usize % self.buckets.len()])
    }

    fn unchanged_since(&self, hash: u64, moment: Moment) -> Option<MutexGuard<'_, Bucket>> {
        Some(self.bucket(hash)).filter(|bucket| bucket.writers == 0 && bucket.changed <= moment)
    }

    fn remove(&self, row: &mut Option<CachedRow>) {
        if let Some(row) = row.take() {
            self.row_bytes.fetch_sub(row.bytes.len() as u64, Relaxed);
        }
    }
}

fn is_row_of(row: Option<&CachedRow>, hash: u64, key: &[u8]) -> bool {
    row.is_some_and(|row| row.has_key(hash, key))
}

/// A panic leaves no wrong row under this lock.
fn lock(bucket: &Mutex<Bucket>) -> MutexGuard<'_, Bucket> {
    bucket.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
