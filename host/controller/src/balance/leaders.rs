//! Leaders are spread over the nodes that are up.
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

/// The shards that each node leads. Nodes that are down or being removed are left out.
type Led<'a> = BTreeMap<&'a str, Vec<&'a ShardDescriptor>>;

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
        let mut led: Led<'a> = review.up.iter().map(|node| (*node, Vec::new())).collect();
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

    /// A shard of the node that leads most, that node, and a voter that leads at least two fewer.
    fn next<'a>(
        &self,
        review: &Review<'_>,
        led: &Led<'a>,
    ) -> Option<(&'a ShardDescriptor, &'a str, &'a str)> {
        let (most, shards) = led.iter().max_by_key(|(_, shards)| shards.len())?;
        let mut fewer: Vec<(usize, &str)> =
            led.iter().map(|(node, led)| (led.len(), *node)).collect();
        fewer.retain(|(low, node)| low + 2 <= shards.len() && review.observed.is_connected(node));
        fewer.sort_unstable();
        fewer.into_iter().find_map(|(_, to)| {
            let number = node_number(to);
            let may_go = |shard: &&ShardDescriptor| {
                shard.membership.voters.values().any(|on| *on == number)
                    && !self.pending.contains_key(&shard.group)
                    && !self.failed.contains_key(&shard.group)
                    && !review.is_taken(shard)
                    && review.is_free(shard)
                    && can_take_over(review, shard.group, most, to)
            };
            shards.iter().copied().find(may_go).map(|shard| (shard, *most, to))
        })
    }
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
        self.may_transfer = counts().max() > counts().min().map(|low| low + 1);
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
