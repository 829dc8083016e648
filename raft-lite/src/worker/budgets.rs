//! Bounds the total usage of a node's groups: cached log entries, unapplied committed entries, and
//! logs retained for lagging replicas. Each worker enforces its share.
//!
//! Each check recomputes the sums from the groups, so they cannot drift.

use std::{cmp::Reverse, mem};

use super::{Slot, Worker};
use crate::{config::Config, footprint::fair_share, group::KEPT_GENERATIONS};

/// Generations that fit into the bound of the node's logs. Half of them are kept for replicas that lag
/// behind; the others leave time to flush, truncate and delete.
const GENERATIONS: u64 = 2 * KEPT_GENERATIONS as u64;

impl Worker {
    fn share_of(&self, of_node: impl Fn(&Config) -> u64) -> u64 {
        let config = &self.parts.config;
        of_node(config) / config.workers.max(1) as u64
    }

    /// Enforces the memory bounds, given the cached and the unapplied bytes of all groups.
    pub(super) fn limit_memory(&mut self, mut cached: u64, unapplied: u64) {
        let budget = self.share_of(|config| config.node_cache_bytes);
        if cached > budget {
            cached = self.shrink_caches(cached, budget);
        }
        self.usage.set_cached(cached);
        let budget = self.share_of(|config| config.node_apply_backlog_bytes);
        let share = match unapplied > budget {
            true => {
                let each = self.groups.values().map(|slot| slot.group.unapplied_bytes());
                fair_share(each.collect(), budget)
            }
            false => u64::MAX,
        };
        self.usage.set_unapplied(unapplied, share);
    }

    /// Evicts from the largest caches first: applied entries, which only lagging replicas need, and
    /// then the others.
    fn shrink_caches(&mut self, mut cached: u64, budget: u64) -> u64 {
        for only_applied in [true, false] {
            let slots = self.groups.values_mut();
            let mut slots: Vec<_> =
                slots.map(|slot| (slot.group.replica.cached_bytes(), slot)).collect();
            slots.sort_unstable_by_key(|(bytes, _)| Reverse(*bytes));
            for (before, slot) in slots {
                if cached <= budget {
                    return cached;
                }
                let after = slot.group.replica.shrink_cache(only_applied);
                cached = cached.saturating_sub(before - after);
            }
        }
        cached
    }

    /// Frees the oldest part of the node's log. All groups append to the same files, and these are deleted
    /// in order, so a few old entries keep every later file. Age is counted in generations: equal amounts
    /// of bytes that the node has appended.
    pub(super) fn age_logs(&mut self) {
        let generation_bytes = (self.parts.config.node_log_bytes / GENERATIONS).max(1);
        let generation = self.parts.upkeep.appended_bytes() / generation_bytes;
        let passed = generation - mem::replace(&mut self.generation, generation);
        if passed == 0 {
            return;
        }
        let movable_bytes = self.share_of(|_| generation_bytes) / self.groups.len().max(1) as u64;
        for Slot { group, .. } in self.groups.values_mut() {
            group.retention.age_log(&group.replica, passed as usize, movable_bytes);
            group.shared().ask_for_room();
        }
    }

    /// Keeps the logs of all groups within the node's bound. The largest part that is kept
    /// for replicas which lag behind goes first: these are given a snapshot.
    pub(super) fn limit_logs(&mut self) {
        let budget = self.share_of(|config| config.node_log_bytes);
        let groups = self.groups.values().map(|slot| &slot.group);
        let sum = groups.map(|group| group.retention.log_bytes(&group.replica)).sum();
        self.usage.set_log(sum);
        let Some(mut excess) = sum.checked_sub(budget).filter(|excess| *excess > 0) else { return };
        // Entries that no replica needs can be truncated once the state is flushed.
        self.parts.upkeep.request_flush();
        // Over budget, at least one log exceeds this size. Smaller ones are not worth a snapshot.
        let least = budget / (2 * self.groups.len().max(1) as u64);
        let kept = self.groups.iter().map(|(id, Slot { group, .. })| {
            (group.retention.kept_for_slowest(&group.replica, least), *id)
        });
        let mut kept: Vec<_> = kept.filter(|(kept, _)| kept.bytes > least).collect();
        kept.sort_unstable_by_key(|(kept, _)| (kept.for_snapshot, Reverse(kept.bytes)));
        for (kept, id) in kept {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(kept.bytes);
            tracing::info!(
                group = id.0,
                "the node's Raft logs take up too much: {} bytes are kept no longer for replicas \
                 that lag behind",
                kept.bytes
            );
            if let Some(Slot { group, .. }) = self.groups.get_mut(&id) {
                group.retention.give_slowest_up(&group.replica, least);
            }
        }
    }
}
