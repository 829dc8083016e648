//! Leaders are spread over the nodes that are up, within the zones that keyspaces prefer.
//!
//! Once they have been uneven for the settle time, batches of transfers follow each other until the counts
//! are even. Reports lag behind, so a transferred shard counts for its target until they show it there.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raft_kv_topology::{ShardDescriptor, node_number};
use raft_lite::GroupId;

use super::{Imbalance, Review, Rules};
use crate::observed::DOWN_AFTER;

/// Transfers in one batch, for each share of the budget and for each node. A shard takes no writes during
/// its transfer, which lasts for a few round trips and syncs.
const AT_ONCE: usize = 8;
/// Entries that a target may be behind in the reports, which the nodes do not make at the same instant.
/// The shard's writes would wait while a replica that is further behind catches up.
const MOST_LAG: u64 = 1024;
/// A shard whose transfer has failed is left alone for this long, so that other shards get their turn.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The shards that each node leads. Nodes that are down, being removed or unfit to lead are left out.
type Led<'a> = BTreeMap<&'a str, Vec<&'a ShardDescriptor>>;

/// A shard, its leader's node, and the node that takes over.
type Transfer<'a> = (&'a ShardDescriptor, &'a str, &'a str);

/// The balancer's recent decisions, as far as they bear on leaders.
#[derive(Default)]
pub(super) struct Transfers {
    /// The target and time of each transfer that no report has shown yet.
    pending: BTreeMap<GroupId, (String, Instant)>,
    /// The time of each recent failure.
    failed: BTreeMap<GroupId, Instant>,
    /// The time of the last decision on replicas. A move may change its shard's leader.
    moved: Option<Instant>,
}

impl Transfers {
    pub(super) fn note_failure(&mut self, group: GroupId, now: Instant) {
        self.pending.remove(&group);
        self.failed.insert(group, now);
    }

    /// Forgets old failures, and the transfers that the reports show or would have shown by now.
    fn expire(&mut self, review: &Review<'_>) {
        let Review { observed, copy, now, .. } = *review;
        self.failed.retain(|_, at| now < *at + RETRY_AFTER);
        self.pending.retain(|group, (to, at)| {
            let leader = copy.shards.get(group).and_then(|shard| observed.leader(shard, now));
            leader != Some(to.as_str()) && now < *at + DOWN_AFTER
        });
    }

    fn led<'a>(&self, review: &Review<'a>) -> Led<'a> {
        let fit = review.up.iter().filter(|node| !review.observed.unfit_to_lead.contains(**node));
        let mut led: Led<'a> = fit.map(|node| (*node, Vec::new())).collect();
        for shard in review.copy.user_shards() {
            let target = self.pending.get(&shard.group).map(|(to, _)| to.as_str());
            if let Some(node) = target.or_else(|| review.observed.leader(shard, review.now))
                && let Some(shards) = led.get_mut(node)
            {
                shards.push(shard);
            }
        }
        led
    }

    fn next<'a>(&self, review: &Review<'_>, led: &Led<'a>) -> Option<Transfer<'a>> {
        self.next_to_zone(review, led).or_else(|| {
            let sources = review.sources(led.iter().map(|(node, shards)| (*node, shards.len())));
            sources.into_iter().find_map(|(from, _)| self.next_off(review, led, from))
        })
    }

    /// A shard that is led outside its preferred zone goes to the voter there that leads fewest.
    fn next_to_zone<'a>(&self, review: &Review<'_>, led: &Led<'a>) -> Option<Transfer<'a>> {
        if !review.observed.zones.has_leader_zones() {
            return None;
        }
        let all =
            led.iter().flat_map(|(from, shards)| shards.iter().map(move |shard| (*shard, *from)));
        all.filter(|(shard, from)| !is_preferred(review, shard, from)).find_map(|(shard, from)| {
            let nodes = shard.nodes.values().filter_map(|node| led.get_key_value(node.as_str()));
            let able = nodes.filter(|(to, _)| {
                is_preferred(review, shard, to) && self.may_go(review, (shard, from, to))
            });
            able.min_by_key(|(_, shards)| shards.len()).map(|(to, _)| (shard, from, *to))
        })
    }

    /// A shard goes to a voter that leads at least two fewer, but not out of its preferred zone.
    fn next_off<'a>(
        &self,
        review: &Review<'_>,
        led: &Led<'a>,
        from: &'a str,
    ) -> Option<Transfer<'a>> {
        let shards = led.get(from)?;
        let mut fewer: Vec<(usize, &str)> =
            led.iter().map(|(node, led)| (led.len(), *node)).collect();
        fewer.retain(|(low, _)| low + 2 <= shards.len());
        fewer.sort_unstable();
        fewer.into_iter().find_map(|(_, to)| {
            let may_go = |shard: &&ShardDescriptor| {
                (is_preferred(review, shard, to) || !is_preferred(review, shard, from))
                    && self.may_go(review, (shard, from, to))
            };
            shards.iter().copied().find(may_go).map(|shard| (shard, from, to))
        })
    }

    fn may_go(&self, review: &Review<'_>, (shard, from, to): Transfer<'_>) -> bool {
        let number = node_number(to);
        shard.membership.voters.values().any(|on| *on == number)
            && review.observed.is_connected(to)
            && (review.copy.has_plugin(to, &shard.plugin) || shard.activated_at == 0)
            && !self.pending.contains_key(&shard.group)
            && !self.failed.contains_key(&shard.group)
            && !review.is_taken(shard)
            && review.is_free(shard)
            && can_take_over(review, shard.group, from, to)
    }
}

/// Whether a node is in the zone that a shard's keyspace prefers for leaders.
fn is_preferred(review: &Review<'_>, shard: &ShardDescriptor, node: &str) -> bool {
    let zones = &review.observed.zones;
    zones.leader_zone(shard.keyspace.id).is_some_and(|zone| zones.of(node) == Some(zone))
}

impl Rules {
    /// Nodes that lead many shards hand some over to nodes that lead few.
    pub(super) fn spread_leaders(&mut self, review: &mut Review<'_>) {
        let Review { observed, now, .. } = *review;
        let transfers = &mut self.transfers;
        if !review.decisions.is_empty() {
            transfers.moved = Some(now);
        }
        if !self.may_transfer {
            return;
        }
        transfers.expire(review);
        let mut led = transfers.led(review);
        let counts = || led.values().map(Vec::len);
        // Leaders are known from reports only: even ones need no look before the next reports.
        self.may_transfer = counts().max() > counts().min().map(|low| low + 1)
            || transfers.next_to_zone(review, &led).is_some();
        // The shards of a node that is out of reach have other leaders than its last report says.
        if led.iter().any(|(node, shards)| !shards.is_empty() && !observed.is_connected(node))
            || transfers.next(review, &led).is_none()
            || !self.timers.lasts(Imbalance::Leaders, self.config.settle, now)
            || review.up.iter().any(|node| observed.reported(node, now) <= transfers.moved)
        {
            return;
        }
        let mut involved: BTreeMap<&str, usize> = BTreeMap::new();
        while let Some((shard, from, to)) = transfers.next(review, &led)
            && [from, to].iter().all(|node| involved.get(node).is_none_or(|count| *count < AT_ONCE))
            && review.transfer(shard, to, AT_ONCE)
        {
            led.entry(from).or_default().retain(|other| other.group != shard.group);
            led.entry(to).or_default().push(shard);
            transfers.pending.insert(shard.group, (to.to_owned(), now));
            for node in [from, to] {
                *involved.entry(node).or_default() += 1;
            }
        }
    }
}

/// Whether the replica on `to` works, and has applied nearly as much as the leader on `from`.
fn can_take_over(review: &Review<'_>, group: GroupId, from: &str, to: &str) -> bool {
    let on = |node: &str| review.observed.replica(node, group, review.now);
    on(from).zip(on(to)).is_some_and(|(leader, target)| {
        target.halted.is_empty() && leader.applied.saturating_sub(target.applied) <= MOST_LAG
    })
}
