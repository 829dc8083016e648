//! Each shard has as many replicas as it should, on nodes that are up, and no node has many more than
//! another.

use std::collections::BTreeMap;

use raft_kv_topology::{
    ShardDescriptor,
    meta::{META_GROUP, META_REPLICAS, Movement, REPLICAS},
    node_number,
};
use raft_lite::NodeId;

use super::{Imbalance, Review, Rules};

impl Rules {
    /// The meta group has an odd number of replicas, up to five.
    pub(super) fn keep_meta(&mut self, review: &mut Review<'_>) {
        let Review { copy, now, .. } = *review;
        let Some(meta) = copy.shards.get(&META_GROUP) else { return };
        if copy.operation_on(META_GROUP).is_some() {
            return;
        }
        if let Some((number, node)) = gone(review, meta)
            && self.timers.lasts(Imbalance::MetaGone(number), self.config.replace_after, now)
        {
            let is_voter = meta.membership.voters.values().any(|on| *on == number);
            let best = review.best_node(meta, Some(node)).filter(|_| is_voter);
            let movement = best.map_or_else(|| remove(node), |to| migrate(node, to));
            review.begin_move(meta, movement, "gone", format!("node {node} is gone"));
            return;
        }
        let wanted = match review.up.len() {
            0..=2 => 1,
            3 | 4 => 3,
            _ => META_REPLICAS,
        };
        if let Some(to) = review.best_node(meta, None)
            && meta.membership.voters.len() < wanted
            && (review.observed.zones.is_empty()
                || meta.membership.learners.is_empty() && gone(review, meta).is_none())
            && !review.observed.exposes(copy, meta, &add(to))
            && self.timers.lasts(Imbalance::Short(META_GROUP), self.config.settle / 4, now)
        {
            let why = format!("{wanted} nodes should replicate the meta group");
            review.begin_move(meta, add(to), "short", why);
        }
    }

    pub(super) fn replace_gone(&mut self, review: &mut Review<'_>) {
        let Review { copy, now, .. } = *review;
        for shard in copy.user_shards() {
            if let Some((number, node)) = gone(review, shard)
                && review.is_free(shard)
                && self.timers.lasts(Imbalance::Gone(number), self.config.replace_after, now)
                && review.is_open()
                && let Some(to) = review.best_node(shard, Some(node))
            {
                let why = format!("node {node} has been gone for too long");
                review.begin_move(shard, migrate(node, to), "gone", why);
            }
        }
    }

    /// Removes a replica that its node has lost, or an abandoned learner; a replacement is added
    /// later. Quarantined replicas are rebuilt instead (`repair`).
    pub(super) fn drop_lost(&mut self, review: &mut Review<'_>) {
        let Review { observed, copy, now, .. } = *review;
        let meta = copy.shards.get(&META_GROUP);
        let meta = meta.filter(|_| copy.operation_on(META_GROUP).is_none());
        for shard in copy.user_shards().chain(meta) {
            for (number, node) in &shard.nodes {
                let Some(why) = is_lost(review, shard, *number, node) else { continue };
                if shard.group != META_GROUP && !review.is_free(shard) {
                    break;
                }
                let replica = shard.membership.replica_on(*number).unwrap_or_default();
                let what = Imbalance::Lost(shard.group, replica);
                let lasts = self.timers.lasts(what, self.config.settle, now);
                // The node's last report may predate this replica.
                let since = self.timers.since(what, now);
                let was_seen_since = observed.reported(node, now).is_some_and(|at| since < at);
                let voters = &shard.membership.voters;
                let is_last = voters.len() <= 1 && voters.contains_key(&replica);
                if lasts && was_seen_since && !is_last && review.is_open() {
                    review.begin_move(shard, remove(node), "lost", why);
                }
            }
        }
    }

    pub(super) fn add_missing(&mut self, review: &mut Review<'_>) {
        let Review { copy, now, .. } = *review;
        let wanted = REPLICAS.min(review.up.len());
        for shard in copy.user_shards() {
            let has = shard.membership.voters.len();
            if has < wanted
                && review.is_free(shard)
                && self.timers.lasts(Imbalance::Short(shard.group), self.config.settle, now)
                && review.is_open()
                && let Some(to) = review.best_node(shard, None)
            {
                let why = format!("it has {has} replicas and should have {wanted}");
                review.begin_move(shard, add(to), "short", why);
            }
        }
    }

    /// The fullest node gives a replica to one with at least two fewer, again and again. Each such move
    /// makes the counts more even, so none gives reason for its reverse.
    pub(super) fn spread_replicas(&mut self, review: &mut Review<'_>) {
        let Review { copy, now, .. } = *review;
        let mut shards: Option<BTreeMap<NodeId, Vec<&ShardDescriptor>>> = None;
        loop {
            let placement = &review.placement;
            let found =
                review.sources(placement.replicas()).into_iter().find_map(|(most, high)| {
                    let fewer = placement.replicas().filter(|(_, low)| low + 2 <= high);
                    let mut targets: Vec<(usize, &str)> =
                        fewer.map(|(node, low)| (low, node)).collect();
                    targets.retain(|(_, node)| placement.has_room(node, 0));
                    targets.sort_unstable();
                    targets.into_iter().find_map(|(low, node)| {
                        let shards = shards.get_or_insert_with(|| by_node(copy.user_shards()));
                        let mut on_most = shards.get(&node_number(most))?.iter();
                        let shard = *on_most.find(|shard| may_go_to(review, shard, most, node))?;
                        Some((shard, (most, high), (node, low)))
                    })
                });
            let Some((shard, (most, high), (least, low))) = found else { return };
            let why = format!("{most} has {high} replicas and {least} has {low}");
            if !self.timers.lasts(Imbalance::Replicas, self.config.settle, now)
                || !review.begin_move(shard, migrate(most, least), "replicas", why)
            {
                return;
            }
        }
    }
}

fn by_node<'a>(
    shards: impl Iterator<Item = &'a ShardDescriptor>,
) -> BTreeMap<NodeId, Vec<&'a ShardDescriptor>> {
    let mut nodes: BTreeMap<NodeId, Vec<&ShardDescriptor>> = BTreeMap::new();
    for shard in shards {
        for node in shard.nodes.keys() {
            nodes.entry(*node).or_default().push(shard);
        }
    }
    nodes
}

/// Whether a replica may be rebalanced to a node. A move that recently failed is not retried just
/// for balance.
fn may_go_to(review: &Review<'_>, shard: &ShardDescriptor, from: &str, node: &str) -> bool {
    let placement = &review.placement;
    shard.nodes.values().all(|on| on != node)
        && placement.misfit(shard, Some(from), node) <= placement.misfit(shard, Some(from), from)
        && !review.is_taken(shard)
        && review.is_free(shard)
        && review.is_whole(shard)
        && placement.has_room(node, placement.bytes(shard))
        && placement.failures(shard, node) == 0
}

pub(super) fn migrate(from: &str, to: &str) -> Movement {
    Movement::Migrate { from: from.to_owned(), to: to.to_owned() }
}

fn add(to: &str) -> Movement {
    Movement::Add { to: to.to_owned() }
}

pub(super) fn remove(from: &str) -> Movement {
    Movement::Remove { from: from.to_owned() }
}

/// A node with a replica of the shard that is down, or does not belong to the cluster any more.
fn gone<'a>(review: &Review<'_>, shard: &'a ShardDescriptor) -> Option<(NodeId, &'a str)> {
    let gone = shard.nodes.iter().find(|(number, _)| !review.present.contains_key(number));
    gone.map(|(number, node)| (*number, node.as_str()))
}

/// Why a live node's replica counts as lost, if it does.
fn is_lost(
    review: &Review<'_>,
    shard: &ShardDescriptor,
    number: NodeId,
    node: &str,
) -> Option<String> {
    let Review { observed, now, .. } = *review;
    let is_fresh = review.present.get(&number)?.may_have_lost(shard.group);
    if is_fresh && observed.replica(node, shard.group, now).is_none() {
        return observed.is_up(node, now).then(|| format!("node {node} has lost its replica"));
    }
    let is_learner = shard.membership.learners.values().any(|on| *on == number);
    (is_learner && observed.is_up(node, now))
        .then(|| format!("the replica on {node} was never completed"))
}
