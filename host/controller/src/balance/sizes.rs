//! Splits large or busy shards, and merges them back once they are small.
//!
//! Reports from before a shard's split are ignored. The split thresholds are far above the merge
//! thresholds, so that neither undoes the other.

use std::time::Instant;

use raft_kv_topology::{
    ShardDescriptor, count,
    meta::{MergeRequest, MetaState, Request, SplitRequest, why_no_merge},
};
use raft_lite::Epoch;

use super::{Imbalance, Review, Rules};
use crate::observed::Observed;

/// Consecutive rounds of reports with high load that trigger a split.
const LOADED_LOOKS: u32 = 5;
/// The suffix in the name of a shard that the balancer split off.
const CHILD_MARK: &str = "-part";
/// The parent's name is cut to this length, to leave room for the suffix.
const STEM_CHARS: usize = 40;
/// Shards are merged only if this multiple of their total size and load would not be split.
const MERGE_MARGIN: u64 = 2;
/// Settle times for which shards must stay small before they are merged.
const SMALL_FOR: u32 = 30;

/// How busy a shard is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    /// The shard's epoch when the load was measured.
    epoch: Epoch,
    /// Consecutive rounds of reports in which its load was too high.
    looks: u32,
}

impl Rules {
    pub(super) fn note_loads(&mut self, observed: &Observed, copy: &MetaState, now: Instant) {
        let limit = self.config.split_operations;
        let before = std::mem::take(&mut self.loads);
        let loads = copy.user_shards().map(|shard| {
            let same = before.get(&shard.group).filter(|load| load.epoch == shard.epoch);
            let rate = observed.rate_of(shard, now).unwrap_or(0.0);
            let is_busy = limit > 0 && rate >= limit as f64;
            let looks = if is_busy { same.map_or(0, |load| load.looks) + 1 } else { 0 };
            (shard.group, Load { epoch: shard.epoch, looks })
        });
        self.loads = loads.collect();
    }

    /// One shard at most is split in a review: the new shard's name has the number of the next group.
    pub(super) fn split_large(&self, review: &mut Review<'_>) {
        let Review { observed, copy, now, .. } = *review;
        for shard in copy.user_shards().filter(|shard| count(&shard.slots) >= 2) {
            if !review.is_open() {
                return;
            }
            let bytes = observed.bytes_of(shard, now).unwrap_or(0);
            let load = self.loads.get(&shard.group).copied().unwrap_or_default();
            let (reason, why) = if bytes >= self.config.split_bytes {
                ("size", format!("it has {bytes} bytes"))
            } else if load.epoch == shard.epoch && load.looks >= LOADED_LOOKS {
                ("load", "it answers many operations".to_owned())
            } else {
                continue;
            };
            let stem = shard.name.split(CHILD_MARK).next().unwrap_or_default();
            let stem: String = stem.chars().take(STEM_CHARS).collect();
            let new_shard = format!("{stem}{CHILD_MARK}{}", copy.next_group);
            let request = Request::Split(SplitRequest { shard: shard.name.clone(), new_shard });
            if review.is_free(shard) && review.begin(&[shard], request, reason, why) {
                return;
            }
        }
    }

    /// Merges shards that the balancer split off back into their parents, once both are small.
    pub(super) fn merge_small(&mut self, review: &mut Review<'_>) {
        let Review { copy, now, .. } = *review;
        let least = self.config.settle * SMALL_FOR;
        let zones = &review.observed.zones;
        for (child, parent) in &copy.split_off {
            if let Some((source, target)) = copy.shards.get(child).zip(copy.shards.get(parent))
                && self.are_small(review, source, target)
                && why_no_merge(source, target).is_none()
                // The source moves to the target's nodes.
                && zones.fatal_to(target).len() <= zones.fatal_to(source).len()
                && review.is_whole(source)
                && review.is_whole(target)
                && review.is_free(source)
                && review.is_free(target)
                && self.timers.lasts(Imbalance::Small(*child, *parent), least, now)
                && review.is_open()
            {
                let sources = vec![source.name.clone()];
                let request = Request::Merge(MergeRequest { shard: target.name.clone(), sources });
                let why = "both shards are small".to_owned();
                review.begin(&[source, target], request, "small", why);
            }
        }
    }

    /// Whether two shards are known to be small and idle enough that their merge would not soon be
    /// split again.
    fn are_small(
        &self,
        review: &Review<'_>,
        source: &ShardDescriptor,
        target: &ShardDescriptor,
    ) -> bool {
        let bytes = |shard| review.observed.bytes_of(shard, review.now);
        let rate = |shard| review.observed.rate_of(shard, review.now);
        let (Some(bytes), Some(rate)) = (
            bytes(source).zip(bytes(target)).map(|(a, b)| a.saturating_add(b)),
            rate(source).zip(rate(target)).map(|(a, b)| a + b),
        ) else {
            return false;
        };
        let limit = self.config.split_operations;
        let is_idle = limit == 0 || rate * (MERGE_MARGIN as f64) < limit as f64;
        let is_small = bytes < self.config.merge_bytes
            && bytes.saturating_mul(MERGE_MARGIN) < self.config.split_bytes;
        is_small && is_idle
    }
}
