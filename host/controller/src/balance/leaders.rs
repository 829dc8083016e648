//! Leaders are spread over the nodes that are up.

use std::collections::BTreeMap;

use raft_kv_topology::{ShardDescriptor, node_number};

use super::{Imbalance, Review, Rules};

/// The shards that each node leads. Nodes that are down or being removed neither lead nor are to.
type Led<'a> = BTreeMap<&'a str, Vec<&'a ShardDescriptor>>;

impl Rules {
    /// Nodes that lead many shards hand some over to nodes that lead few.
    pub(super) fn spread_leaders(&mut self, review: &mut Review<'_>) {
        if !self.may_transfer {
            return;
        }
        let Review { observed, copy, now, .. } = *review;
        let mut led: Led<'_> = review.up.iter().map(|node| (*node, Vec::new())).collect();
        for shard in copy.user_shards() {
            if let Some(shards) = observed.leader(shard, now).and_then(|node| led.get_mut(node)) {
                shards.push(shard);
            }
        }
        let counts = || led.values().map(Vec::len);
        // Leaders are known from reports only: even ones need no look before the next reports.
        self.may_transfer = counts().max() > counts().min().map(|low| low + 1);
        if next_transfer(review, &led).is_none()
            || !self.timers.lasts(Imbalance::Leaders, self.config.settle, now)
        {
            return;
        }
        // Further transfers wait until reports show these for certain.
        self.may_transfer = false;
        self.timers.forget(Imbalance::Leaders);
        while let Some((shard, from, to)) = next_transfer(review, &led)
            && review.transfer(shard, to)
        {
            led.entry(from).or_default().retain(|other| other.group != shard.group);
            led.entry(to).or_default().push(shard);
        }
    }
}

/// A shard of the node that leads most, that node, and a voter that leads at least two fewer.
fn next_transfer<'a>(
    review: &Review<'_>,
    led: &Led<'a>,
) -> Option<(&'a ShardDescriptor, &'a str, &'a str)> {
    let (most, shards) = led.iter().max_by_key(|(_, shards)| shards.len())?;
    let mut fewer: Vec<(usize, &str)> = led.iter().map(|(node, led)| (led.len(), *node)).collect();
    fewer.retain(|(low, node)| low + 2 <= shards.len() && review.observed.is_connected(node));
    fewer.sort_unstable();
    fewer.into_iter().find_map(|(_, to)| {
        let number = node_number(to);
        let may_go = |shard: &&ShardDescriptor| {
            shard.membership.voters.values().any(|on| *on == number)
                && !review.is_taken(shard)
                && review.is_free(shard)
        };
        shards.iter().copied().find(may_go).map(|shard| (shard, *most, to))
    })
}
