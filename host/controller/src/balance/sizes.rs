//! Shards that are large or busy are split, and small ones that came of that go back.
//!
//! What a node said of a shard before it was split is about another one, and does not count. What
//! splits a shard is far above what lets it be merged, so that neither undoes the other.

use std::{collections::BTreeSet, time::Instant};

use raft_kv_topology::{
    ShardDescriptor, count,
    meta::{MergeRequest, MetaState, Request, SplitRequest},
};
use raft_lite::Epoch;

use super::{Balancer, Decision, View};
use crate::observed::Observed;

/// A load must last for so many looks.
const LOADED_LOOKS: u32 = 5;
/// What stands behind the name of a shard that the balancer made.
const CHILD_MARK: &str = "-part";
/// Names may be longer, but not by what comes behind them.
const STEM_CHARS: usize = 40;
/// Shards are merged only if one of so many times their size and load would not be split.
const MERGE_MARGIN: u64 = 2;
/// They have to be small for so many times as long as anything else has to last.
const SMALL_FOR: u32 = 30;

/// How busy a shard is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    /// It is about the shard as it was then.
    epoch: Epoch,
    /// For how many looks in a row it answered too many operations.
    looks: u32,
}

impl Balancer {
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

    pub(super) fn split_large(&self, view: &View<'_>) -> Option<Decision> {
        view.shards.iter().filter(|shard| count(&shard.slots) >= 2).find_map(|shard| {
            let bytes = view.observed.bytes_of(shard, view.now).unwrap_or(0);
            let load = self.loads.get(&shard.group).copied().unwrap_or_default();
            let (reason, why) = if bytes >= self.config.split_bytes {
                ("size", format!("it has {bytes} bytes"))
            } else if load.epoch == shard.epoch && load.looks >= LOADED_LOOKS {
                ("load", "it answers many operations".to_owned())
            } else {
                return None;
            };
            let stem = shard.name.split(CHILD_MARK).next().unwrap_or_default();
            let stem: String = stem.chars().take(STEM_CHARS).collect();
            let new_shard = format!("{stem}{CHILD_MARK}{}", view.copy.next_group);
            let request = Request::Split(SplitRequest { shard: shard.name.clone(), new_shard });
            self.begin(request, reason, why)
        })
    }

    /// Shards that the balancer made go back to what they were split off, once both are small.
    pub(super) fn merge_small(
        &mut self,
        view: &View<'_>,
        wrong: &mut BTreeSet<String>,
    ) -> Option<Decision> {
        let mut decision = None;
        for source in &view.shards {
            let Some(parent) = view.copy.split_off.get(&source.group) else { continue };
            let place = view.shards.binary_search_by_key(parent, |shard| shard.group);
            let target = place.ok().map(|place| view.shards[place]);
            let Some(target) = target.filter(|target| self.are_small(view, source, target)) else {
                continue;
            };
            let what = format!("{} and {} are small", source.name, target.name);
            let least = self.config.settle * SMALL_FOR;
            if self.lasts(what, wrong, least, view.now) && decision.is_none() {
                let sources = vec![source.name.clone()];
                let request = Request::Merge(MergeRequest { shard: target.name.clone(), sources });
                decision = self.begin(request, "small", "both shards are small".to_owned());
            }
        }
        decision
    }

    /// Whether two shards are known to be so small and idle that one shard of both would not be
    /// split for long.
    fn are_small(
        &self,
        view: &View<'_>,
        source: &ShardDescriptor,
        target: &ShardDescriptor,
    ) -> bool {
        let bytes = |shard| view.observed.bytes_of(shard, view.now);
        let rate = |shard| view.observed.rate_of(shard, view.now);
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
