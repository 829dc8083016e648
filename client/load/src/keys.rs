//! Keys: their names, which of them exist, and how one is chosen.
//!
//! Keys, records and accounts are numbered from 0.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use bytes::Bytes;
use rand::{RngExt, rngs::SmallRng};
use rand_distr::Zipf;

use crate::{
    args::Args,
    phase::{DataSet, Distribution, Phase},
};

/// The keys of [`DataSet::Keys`] begin with this.
pub const KEY_PREFIX: &[u8; 4] = b"key-";
/// The keys of YCSB's records begin with this.
pub const RECORD_PREFIX: &[u8; 4] = b"user";

/// YCSB's scrambled zipfian distribution draws one of this many ranks, whatever the number of
/// records, and hashes it to a record.
const SCRAMBLED_RANKS: u64 = 10_000_000_000;

/// The key of a number in [`DataSet::Keys`].
pub fn key(number: u64) -> Bytes {
    name(KEY_PREFIX, number)
}

/// The key of a record. Hashing spreads inserts over the key space, as YCSB does by default.
pub fn record(number: u64) -> Bytes {
    name(RECORD_PREFIX, hash(number))
}

/// The cursor of a scan that begins with this record: the last possible key before it.
pub fn before_record(number: u64) -> Bytes {
    match hash(number).checked_sub(1) {
        Some(before) => name(RECORD_PREFIX, before),
        None => Bytes::from_static(RECORD_PREFIX),
    }
}

/// The prefix and 16 hexadecimal digits.
fn name(prefix: &[u8; 4], mut number: u64) -> Bytes {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut key = [0; 20];
    key[..4].copy_from_slice(prefix);
    for digit in key[4..].iter_mut().rev() {
        *digit = DIGITS[(number & 15) as usize];
        number >>= 4;
    }
    Bytes::copy_from_slice(&key)
}

/// Scatters numbers. Each step can be undone, so no two records share a key.
fn hash(number: u64) -> u64 {
    /// 2^64 divided by the golden ratio; odd.
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    (0..3).fold(number.wrapping_add(1), |bits, _| {
        let bits = bits.wrapping_mul(FACTOR);
        bits ^ (bits >> 32)
    })
}

/// The keys that exist: the loaded ones and those that the run has inserted.
#[derive(Debug)]
pub struct Population {
    /// The number of the next insert.
    next: AtomicU64,
    /// All inserts below this number have ended, so reads may choose their keys.
    readable: AtomicU64,
    /// Inserts that ended before an earlier one. The timeout of a call bounds their number.
    early: Mutex<BTreeSet<u64>>,
}

impl Population {
    /// A population of `loaded` keys.
    pub fn new(loaded: u64) -> Arc<Self> {
        Arc::new(Self { next: loaded.into(), readable: loaded.into(), early: Mutex::default() })
    }

    /// Reserves the number of a new key.
    pub fn begin_insert(&self) -> u64 {
        self.next.fetch_add(1, SeqCst)
    }

    /// Notes that an insert has ended. Reads of a failed insert's key count as missing.
    pub fn end_insert(&self, number: u64) {
        let mut early = self.early.lock().unwrap_or_else(PoisonError::into_inner);
        early.insert(number);
        while early.remove(&self.readable()) {
            self.readable.fetch_add(1, SeqCst);
        }
    }

    fn readable(&self) -> u64 {
        self.readable.load(SeqCst)
    }
}

/// Chooses the numbers of existing keys.
#[derive(Clone, Debug)]
pub enum Chooser {
    Uniform { keys: u64 },
    Zipfian { ranks: Ranks },
    Scrambled { ranks: Ranks, keys: u64 },
    Latest { population: Arc<Population>, exponent: f64 },
}

impl Chooser {
    /// The chooser of a phase.
    pub fn new(args: &Args, phase: Phase, population: &Arc<Population>) -> Self {
        let (keys, exponent) = (args.keys as u64, args.zipf_exponent());
        match (args.distribution_of(phase), phase.data_set()) {
            (Distribution::Uniform, _) => Self::Uniform { keys },
            (Distribution::Zipfian, DataSet::Records) => {
                Self::Scrambled { ranks: Ranks::new(SCRAMBLED_RANKS, exponent), keys }
            }
            (Distribution::Zipfian, _) => Self::Zipfian { ranks: Ranks::new(keys, exponent) },
            (Distribution::Latest, _) => {
                Self::Latest { population: Arc::clone(population), exponent }
            }
        }
    }

    /// The number of a key.
    pub fn choose(&self, rng: &mut SmallRng) -> u64 {
        match self {
            Self::Uniform { keys } => rng.random_range(0..*keys),
            Self::Zipfian { ranks } => ranks.draw(rng),
            Self::Scrambled { ranks, keys } => hash(ranks.draw(rng)) % keys,
            Self::Latest { population, exponent } => {
                let keys = population.readable();
                keys - 1 - Ranks::new(keys, *exponent).draw(rng)
            }
        }
    }
}

/// Ranks by Zipf's law; 0 is the most frequent.
#[derive(Clone, Debug)]
pub struct Ranks {
    zipf: Zipf<f64>,
    count: u64,
}

impl Ranks {
    fn new(count: u64, exponent: f64) -> Self {
        let zipf = Zipf::new(count as f64, exponent)
            .expect("the arguments allow neither zero keys nor a negative exponent");
        Self { zipf, count }
    }

    fn draw(&self, rng: &mut SmallRng) -> u64 {
        let rank: f64 = rng.sample(self.zipf);
        // Rounding can give one rank too many.
        (rank as u64).clamp(1, self.count) - 1
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use rand::SeedableRng;

    use super::*;

    /// How often each of 1,000 keys is chosen in 100,000 draws.
    fn counts(phase: Phase, argument: &str) -> Vec<u32> {
        let args = Args::parse_from(["", "--keys=1000", argument]);
        let chooser = Chooser::new(&args, phase, &Population::new(1000));
        let mut rng = SmallRng::seed_from_u64(1);
        let mut counts = vec![0; 1000];
        for _ in 0..100_000 {
            counts[chooser.choose(&mut rng) as usize] += 1;
        }
        counts
    }

    #[test]
    fn keys_are_in_hexadecimal() {
        assert_eq!(key(0), "key-0000000000000000");
        assert_eq!(key(0x0123_4567_89ab_cdef), "key-0123456789abcdef");
        assert_eq!(key(u64::MAX), "key-ffffffffffffffff");
    }

    #[test]
    fn a_scan_begins_with_its_record() {
        let records: BTreeSet<Bytes> = (0..1000).map(record).collect();
        assert_eq!(records.len(), 1000);
        assert!(!(0..1000).map(record).is_sorted());
        for number in 0..1000 {
            let cursor = before_record(number);
            assert_eq!(records.iter().find(|key| **key > cursor), Some(&record(number)));
        }
    }

    #[test]
    fn uniform_keys_are_equally_likely() {
        let counts = counts(Phase::Get, "--seed=0");
        assert!(counts.iter().all(|count| (50..160).contains(count)), "{counts:?}");
    }

    #[test]
    fn zipfian_keys_follow_zipfs_law() {
        // The sum of 1 / rank^0.99 over 1,000 ranks is 7.73.
        let counts = counts(Phase::Get, "--distribution=zipfian");
        assert!((12_400..13_500).contains(&counts[0]), "{}", counts[0]);
        assert!((1_130..1_530).contains(&counts[9]), "{}", counts[9]);
    }

    #[test]
    fn the_hottest_record_has_the_share_that_it_has_in_ycsb() {
        // 1 / 26.47, and its part of the long tail.
        let hottest = counts(Phase::YcsbC, "--seed=0").into_iter().max().unwrap();
        assert!((3_500..4_400).contains(&hottest), "{hottest}");
    }

    #[test]
    fn the_latest_record_is_read_most() {
        let counts = counts(Phase::YcsbD, "--seed=0");
        assert!((12_400..13_500).contains(&counts[999]), "{}", counts[999]);
    }

    #[test]
    fn a_key_is_readable_once_all_earlier_inserts_have_ended() {
        let population = Population::new(10);
        let (first, second) = (population.begin_insert(), population.begin_insert());
        assert_eq!((first, second), (10, 11));
        population.end_insert(second);
        assert_eq!(population.readable(), 10);
        population.end_insert(first);
        assert_eq!(population.readable(), 12);
    }
}
