//! One review of the cluster: its inputs, and its decisions so far.
//!
//! Each decision counts towards the budget and the placement at once, so the decisions of a review are
//! those that as many reviews in a row would take.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use raft_kv_topology::{
    ShardDescriptor,
    meta::{MetaState, MoveRequest, Movement, NodeEntry, REPLICAS, Request},
    node_number,
};
use raft_lite::{GroupId, NodeId};

use super::Decision;
use crate::{
    budget::{Budget, Cost},
    observed::Observed,
    placement::Placement,
};

pub(super) struct Review<'a> {
    pub(super) observed: &'a Observed,
    pub(super) copy: &'a MetaState,
    pub(super) now: Instant,
    /// Nodes that are up and not draining.
    pub(super) up: Vec<&'a str>,
    /// The cluster's nodes, but for those that are down.
    pub(super) present: BTreeMap<NodeId, &'a NodeEntry>,
    pub(super) placement: Placement<'a>,
    pub(super) decisions: Vec<Decision>,
    budget: Budget,
    /// The descriptions of requests that were refused lately.
    refused: &'a BTreeMap<String, Instant>,
    /// The groups of running operations.
    held: BTreeSet<GroupId>,
    /// The groups of `decisions`.
    taken: BTreeSet<GroupId>,
    /// A decision has exceeded the cluster's budget. Less urgent ones must not overtake it.
    is_spent: bool,
}

impl<'a> Review<'a> {
    pub(super) fn new(
        observed: &'a Observed,
        copy: &'a MetaState,
        now: Instant,
        budget: Budget,
        refused: &'a BTreeMap<String, Instant>,
    ) -> Self {
        let running = copy.operations.values().filter(|operation| operation.is_running());
        let present = copy.nodes.iter().filter(|(node, _)| !observed.is_down(node, now));
        Review {
            observed,
            copy,
            now,
            up: observed.usable(copy, now),
            present: present.map(|(node, entry)| (node_number(node), entry)).collect(),
            placement: Placement::new(observed, copy, now),
            decisions: Vec::new(),
            budget,
            refused,
            held: running.flat_map(|operation| operation.kind.groups()).collect(),
            taken: BTreeSet::new(),
            is_spent: false,
        }
    }

    /// Whether a shard could change, and no operation runs on it. It takes several lookups, so a walk
    /// over all shards asks it last.
    pub(super) fn is_free(&self, shard: &ShardDescriptor) -> bool {
        shard.may_change()
            && !self.held.contains(&shard.group)
            && self.observed.is_led(shard, self.now)
    }

    /// Whether a shard needs no repair, and loses no node. Otherwise its working replicas stay where they are: a move would
    /// make the shard depend on one more node, and hold up the repair.
    pub(super) fn is_whole(&self, shard: &ShardDescriptor) -> bool {
        let Review { observed, now, .. } = *self;
        let works = |(number, node): (&NodeId, &String)| {
            let Some(entry) = self.present.get(number) else { return false };
            observed.is_connected(node)
                && !entry.draining
                && match observed.replica(node, shard.group, now) {
                    Some(replica) => replica.halted.is_empty(),
                    // The node's last report may predate this replica.
                    None => !entry.may_have_lost(shard.group),
                }
        };
        shard.membership.voters.len() >= REPLICAS.min(self.up.len())
            && shard.membership.learners.is_empty()
            && shard.nodes.iter().all(works)
    }

    /// Whether this review has decided on a shard.
    pub(super) fn is_taken(&self, shard: &ShardDescriptor) -> bool {
        self.taken.contains(&shard.group)
    }

    /// Whether it takes more decisions. One for each share of the budget keeps bursts off meta's log.
    pub(super) fn is_open(&self) -> bool {
        !self.is_spent && self.decisions.len() < self.budget.shares()
    }

    pub(super) fn best_node(&self, shard: &ShardDescriptor, from: Option<&str>) -> Option<&'a str> {
        self.placement.best_node(shard, from, &self.budget, |_| true)
    }

    /// The best of the nodes whose zone suits the replica on `from` better than its own.
    pub(super) fn better_node(&self, shard: &ShardDescriptor, from: &str) -> Option<&'a str> {
        let misfit = |node: &str| self.placement.misfit(shard, Some(from), node);
        let present = misfit(from);
        self.placement.best_node(shard, Some(from), &self.budget, |node| misfit(node) < present)
    }

    /// The nodes that may shed load, the most loaded first. Without zones that one is enough; with them it
    /// may be unable to.
    pub(super) fn sources<'n>(
        &self,
        loads: impl Iterator<Item = (&'n str, usize)>,
    ) -> Vec<(&'n str, usize)> {
        let mut sources: Vec<_> = loads.collect();
        sources.sort_by_key(|(node, load)| Reverse((*load, *node)));
        if self.observed.zones.is_empty() {
            sources.truncate(1);
        }
        sources
    }

    /// [`Review::begin`] for a move.
    pub(super) fn begin_move(
        &mut self,
        shard: &ShardDescriptor,
        movement: Movement,
        reason: &'static str,
        why: String,
    ) -> bool {
        let cost = Cost::of_move(self.observed, shard, &movement, self.now);
        let request = MoveRequest::new(&shard.name, movement.clone());
        let begins =
            self.take(&[shard], &cost, Decision::Begin(Request::Move(request), reason, why));
        if begins {
            self.placement.plan(shard, &movement);
        }
        begins
    }

    /// Decides on an operation on these shards, unless it was refused lately or exceeds the budget. Gives
    /// whether it has.
    pub(super) fn begin(
        &mut self,
        shards: &[&ShardDescriptor],
        request: Request,
        reason: &'static str,
        why: String,
    ) -> bool {
        let cost = Cost::of_other(shards.iter().copied());
        self.take(shards, &cost, Decision::Begin(request, reason, why))
    }

    /// Decides on a leader transfer; gives whether it has. It needs room in the budget, but takes none.
    /// It writes nothing to meta's log, so a review takes up to `per_share` decisions for each share.
    pub(super) fn transfer(&mut self, shard: &ShardDescriptor, to: &str, per_share: usize) -> bool {
        self.is_spent |= !self.budget.admits(None);
        let is_open = !self.is_spent && self.decisions.len() < per_share * self.budget.shares();
        if is_open {
            let (group, shard, to) = (shard.group, shard.name.clone(), to.to_owned());
            self.taken.insert(group);
            self.decisions.push(Decision::Transfer { group, shard, to });
        }
        is_open
    }

    fn take(&mut self, shards: &[&ShardDescriptor], cost: &Cost, decision: Decision) -> bool {
        let is_refused = || match &decision {
            Decision::Begin(request, ..) => self.refused.contains_key(&request.to_string()),
            Decision::Transfer { .. } => false,
        };
        if !self.is_open() || shards.iter().any(|shard| self.is_taken(shard)) || is_refused() {
            return false;
        }
        self.is_spent = !self.budget.admits(cost.bytes);
        if self.is_spent || !self.budget.nodes_admit(cost) {
            return false;
        }
        self.budget.add(cost);
        self.taken.extend(shards.iter().map(|shard| shard.group));
        self.decisions.push(decision);
        true
    }
}
