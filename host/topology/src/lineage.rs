//! How a shard goes on after writes may have been lost: in a restore, a rebuild or a recovery.
//!
//! Clients may hold numbers from the lost writes, such as versions. So the index that plugins see skips
//! ahead ([`LastKnown`]), and the shard gets a new [`Generation`].
//!
//! A fixed gap would give two restores of one backup the same indexes. The clock is all that they share,
//! so the gap also grows with time. A version of the key-value store has 43 bits for the index: the clock
//! uses up to three quarters of that range, and each loss 1/2048.

use crate::restore::BackupId;

/// The minimum gap: about an hour of writes at a million entries a second.
pub const INDEXES_SKIPPED: u64 = 1 << 32;
/// The highest index of a backup that can be restored. An eighth of the range is left for the future.
pub const MAX_RESTORED_INDEX: u64 = 7 << 40;

/// The gap outgrows a shard that averages fewer log entries than this.
const INDEXES_PER_MS: u64 = 4;
/// The beginning of 2025, in milliseconds since 1970.
const CLOCK_ORIGIN_MS: u64 = 1_735_689_600_000;
/// The clock moves no index beyond this, however wrong it is. A correct one gets here in 2077.
const MAX_CLOCK_INDEX: u64 = 6 << 40;

/// The low bits of a generation are random; the others are a time.
const RANDOM_BITS: u32 = 20;

/// Where the data of a shard's slots come from. A split passes it on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    pub generation: Generation,
    /// The backup whose rows a sealed restore has put into all its slots. Clients may have changed them since.
    pub restored_from: Option<BackupId>,
}

impl Lineage {
    /// The lineage of two shards after their merge. No slot returns to an earlier generation.
    pub(crate) fn merged_with(self, other: Lineage) -> Self {
        Lineage {
            generation: self.generation.max(other.generation),
            restored_from: self.restored_from.filter(|id| other.restored_from == Some(*id)),
        }
    }
}

/// Names a stretch of a slot's history in which no write was lost. It is 0 in a new cluster, and stays 0
/// below feature level 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u64);

impl Generation {
    /// A greater generation. The time and the random number tell it from others that follow this one.
    pub fn next(self, now_ms: u64, random: u64) -> Self {
        let least = now_ms.min(u64::MAX >> (RANDOM_BITS + 1)) << RANDOM_BITS;
        Generation(self.0.max(least).saturating_add(1 + random % (1 << RANDOM_BITS)))
    }

    /// The time at which a new shard got this as its first generation.
    #[doc(hidden)]
    pub fn founded_ms(self) -> u64 {
        self.0.saturating_sub(1) >> RANDOM_BITS
    }
}

/// The end of the history that has survived.
#[derive(Clone, Copy, Debug)]
pub struct LastKnown {
    /// The highest index that a plugin was shown.
    pub index: u64,
    /// The replicated time then, in milliseconds since 1970.
    pub time_ms: u64,
}

impl LastKnown {
    /// The index base of a shard that goes on in the same cluster.
    pub fn next_index_base(self, now_ms: u64) -> u64 {
        let least = self.index.saturating_add(INDEXES_SKIPPED);
        let since = clock_index(now_ms).saturating_sub(clock_index(self.time_ms));
        least.saturating_add(since).min(MAX_CLOCK_INDEX).max(least)
    }

    /// The index base of a shard that goes on in a new cluster. It is also above those of clusters that
    /// were made earlier, from other backups or folders.
    pub fn index_base_of_new_cluster(self, now_ms: u64) -> u64 {
        self.next_index_base(now_ms).max(clock_index(now_ms))
    }
}

fn clock_index(unix_ms: u64) -> u64 {
    unix_ms.saturating_sub(CLOCK_ORIGIN_MS).saturating_mul(INDEXES_PER_MS).min(MAX_CLOCK_INDEX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 3_600_000;
    const MONDAY_MS: u64 = CLOCK_ORIGIN_MS + 700 * DAY_MS;
    const MONDAY: LastKnown = LastKnown { index: 1000, time_ms: MONDAY_MS };

    /// A cluster that is made on a day after Monday, once it has written 3,000 entries a second for a day.
    fn restored(backup: LastKnown, day: u64) -> LastKnown {
        let now_ms = MONDAY_MS + day * DAY_MS;
        let index = backup.index_base_of_new_cluster(now_ms) + 3 * DAY_MS;
        LastKnown { index, time_ms: now_ms + DAY_MS }
    }

    #[test]
    fn a_restore_goes_on_above_an_earlier_one_of_the_same_an_older_or_a_newer_backup() {
        let tuesday = LastKnown { index: 2000, time_ms: MONDAY_MS + DAY_MS };
        let of_restored = restored(MONDAY, 0);
        for (first, second) in
            [(MONDAY, MONDAY), (MONDAY, tuesday), (tuesday, MONDAY), (of_restored, of_restored)]
        {
            let lost = restored(first, 2);
            assert!(second.index_base_of_new_cluster(lost.time_ms) > lost.index, "{second:?}");
        }
    }

    #[test]
    fn a_restore_goes_on_above_rebuilds_that_its_backup_does_not_know_of() {
        let mut lost = MONDAY;
        for _ in 0..10 {
            lost.index = lost.next_index_base(MONDAY_MS);
        }
        assert!(MONDAY.index_base_of_new_cluster(MONDAY_MS) > lost.index);
    }

    #[test]
    fn a_chain_of_a_thousand_restores_leaves_a_gap_each_time_and_stays_restorable() {
        let mut backup = MONDAY;
        for week in 0..1000 {
            let next = restored(backup, 7 * week);
            assert!(next.index > backup.index + INDEXES_SKIPPED);
            backup = next;
        }
        assert!(backup.index <= MAX_RESTORED_INDEX);
    }

    #[test]
    fn a_wrong_clock_neither_closes_the_gap_nor_exhausts_the_versions() {
        for index in [0, MAX_RESTORED_INDEX] {
            for (time_ms, now_ms) in [(0, 0), (0, u64::MAX), (u64::MAX, 0)] {
                let base = LastKnown { index, time_ms }.index_base_of_new_cluster(now_ms);
                assert!((index + INDEXES_SKIPPED..15 << 39).contains(&base), "{base}");
            }
        }
    }

    #[test]
    fn generations_rise_whatever_the_clock_shows_and_differ_within_a_millisecond() {
        let first = Generation(0).next(MONDAY_MS, 1);
        for now_ms in [0, MONDAY_MS, u64::MAX] {
            assert!(first.next(now_ms, 0) > first);
            assert_ne!(first.next(now_ms, 1), first.next(now_ms, 2));
        }
    }
}
