//! Each group is spread over zones as evenly as the nodes allow, and has a replica in the zone that its
//! keyspace prefers for leaders.

use raft_kv_topology::{ShardDescriptor, meta::Movement};

use super::{
    Imbalance, Review, Rules,
    replicas::{migrate, remove},
};
use crate::zones::Misfit;

/// A move waits four times as long after each failure, up to this many.
const MOST_BACKOFF_STEPS: usize = 4;

impl Rules {
    /// Meta comes first. The wait is short, because the loss of a zone would stop the group meanwhile.
    pub(super) fn spread_over_zones(&mut self, review: &mut Review<'_>) {
        let Review { observed, copy, now, .. } = *review;
        if observed.zones.is_empty() {
            return;
        }
        for shard in copy.shards.values() {
            if let Some((from, misfit)) = worst_placed(review, shard)
                && review.is_whole(shard)
                && review.is_free(shard)
                && self.timers.lasts(Imbalance::Zones(shard.group), self.config.settle / 4, now)
                && review.is_open()
                && let Some(movement) = remedy(review, shard, from)
                && let failures = movement.to().map_or(0, |to| review.placement.failures(shard, to))
                && let backoff =
                    self.config.settle / 4 * (1 << (2 * failures.min(MOST_BACKOFF_STEPS)))
                && self.timers.lasts(Imbalance::Zones(shard.group), backoff, now)
            {
                let why = match observed.zones.of(from).filter(|_| misfit.sharing > 0) {
                    Some(zone) => format!("it has {} replicas in zone {zone}", misfit.sharing + 1),
                    None => "it has no replica in the zone preferred for its leader".to_owned(),
                };
                review.begin_move(shard, movement, "zones", why);
            }
        }
    }
}

/// The node whose zone suits its replica least, unless all suit. Among equals it is the fullest.
fn worst_placed<'a>(review: &Review<'_>, shard: &'a ShardDescriptor) -> Option<(&'a str, Misfit)> {
    let placement = &review.placement;
    let nodes = shard.nodes.values().map(String::as_str);
    nodes
        .map(|node| (node, placement.misfit(shard, Some(node), node)))
        .filter(|(_, misfit)| *misfit != Misfit::default())
        .max_by_key(|(node, misfit)| (*misfit, placement.replicas_on(node).unwrap_or(usize::MAX)))
}

fn remedy(review: &Review<'_>, shard: &ShardDescriptor, from: &str) -> Option<Movement> {
    let Review { observed, copy, .. } = *review;
    if let Some(to) = review.better_node(shard, from) {
        return Some(migrate(from, to));
    }
    // With zones of 3, 1 and 1 nodes, three voters survive each zone, and five do not.
    let shrinks =
        !observed.zones.fatal_to(shard).is_empty() && observed.may_shrink(copy, shard, from);
    shrinks.then(|| remove(from))
}
