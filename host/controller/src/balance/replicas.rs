//! Each shard has as many replicas as it should, on nodes that are up, and no node has many more than
//! another.

use std::collections::BTreeSet;

use raft_kv_topology::{
    ShardDescriptor,
    meta::{META_GROUP, META_NAME, META_REPLICAS, MoveRequest, Movement, REPLICAS, Request},
    node_number,
};

use super::{Balancer, Decision, View};

impl Balancer {
    /// The cluster's own group has an odd number of replicas, up to five.
    pub(super) fn keep_meta(
        &mut self,
        view: &View<'_>,
        wrong: &mut BTreeSet<String>,
    ) -> Option<Decision> {
        let meta = view.copy.shards.get(&META_GROUP)?;
        if view.copy.operation_on(META_GROUP).is_some() {
            return None;
        }
        let best = view.placement.best_node(meta);
        if let Some(node) = gone(view, meta) {
            let what = format!("{META_NAME} on {node}");
            if self.lasts(what, wrong, self.config.replace_after, view.now) {
                let why = format!("node {node} is gone");
                let request =
                    best.map_or_else(|| remove(META_NAME, node), |to| migrate(META_NAME, node, to));
                return self.begin(request, "gone", why);
            }
        }
        let wanted = match view.up.len() {
            0..=2 => 1,
            3 | 4 => 3,
            _ => META_REPLICAS,
        };
        let (to, settle) = (best?, self.config.settle / 4);
        let is_short = meta.membership.voters.len() < wanted;
        if is_short && self.lasts(format!("{META_NAME} is short"), wrong, settle, view.now) {
            let why = format!("{wanted} nodes should replicate the cluster's own group");
            return self.begin(add(META_NAME, to), "short", why);
        }
        None
    }

    pub(super) fn replace_gone(
        &mut self,
        view: &View<'_>,
        wrong: &mut BTreeSet<String>,
    ) -> Option<Decision> {
        let mut decision = None;
        for shard in &view.shards {
            let Some(node) = gone(view, shard) else { continue };
            let what = format!("{node} is gone");
            let lasts = self.lasts(what, wrong, self.config.replace_after, view.now);
            if lasts
                && decision.is_none()
                && let Some(to) = view.placement.best_node(shard)
            {
                let why = format!("node {node} has been gone for too long");
                decision = self.begin(migrate(&shard.name, node, to), "gone", why);
            }
        }
        decision
    }

    /// A replica that its node has lost, or that nobody brings along, goes; another is added then.
    /// Those that are there and do not work are rebuilt (`repair`).
    pub(super) fn drop_lost(
        &mut self,
        view: &View<'_>,
        wrong: &mut BTreeSet<String>,
    ) -> Option<Decision> {
        let meta = view.copy.shards.get(&META_GROUP);
        let meta = meta.filter(|_| view.copy.operation_on(META_GROUP).is_none());
        let mut decision = None;
        for shard in view.shards.iter().copied().chain(meta) {
            for node in shard.nodes.values() {
                let Some(why) = is_lost(view, shard, node) else { continue };
                let replica = shard.membership.replica_on(node_number(node)).unwrap_or_default();
                let what = format!("replica {replica} of {} on {node} is lost", shard.name);
                let lasts = self.lasts(what.clone(), wrong, self.config.settle, view.now);
                // What was seen may be from before this replica came.
                let since = self.since[&what];
                let was_seen_since =
                    view.observed.reported(node, view.now).is_some_and(|at| since < at);
                let voters = &shard.membership.voters;
                let is_last = voters.len() <= 1 && voters.contains_key(&replica);
                if lasts && was_seen_since && !is_last && decision.is_none() {
                    decision = self.begin(remove(&shard.name, node), "lost", why);
                }
            }
        }
        decision
    }

    pub(super) fn add_missing(
        &mut self,
        view: &View<'_>,
        wrong: &mut BTreeSet<String>,
    ) -> Option<Decision> {
        let wanted = REPLICAS.min(view.up.len());
        let mut decision = None;
        for shard in &view.shards {
            let has = shard.membership.voters.len();
            if has >= wanted {
                continue;
            }
            let what = format!("{} is short", shard.name);
            if self.lasts(what, wrong, self.config.settle, view.now)
                && decision.is_none()
                && let Some(to) = view.placement.best_node(shard)
            {
                let why = format!("it has {has} replicas and should have {wanted}");
                decision = self.begin(add(&shard.name, to), "short", why);
            }
        }
        decision
    }

    pub(super) fn spread_replicas(
        &mut self,
        view: &View<'_>,
        wrong: &mut BTreeSet<String>,
    ) -> Option<Decision> {
        let placement = &view.placement;
        let (most, high) = placement.replicas().max_by_key(|(_, load)| *load)?;
        let fewer = placement.replicas().filter(|(_, low)| low + 2 <= high);
        let mut targets: Vec<(usize, &str)> = fewer.map(|(node, low)| (low, node)).collect();
        if targets.is_empty() {
            return None;
        }
        targets.sort_unstable();
        let on = |shard: &ShardDescriptor, node: &str| shard.nodes.values().any(|on| on == node);
        let movable = view.shards.iter().filter(|shard| on(shard, most));
        let movable: Vec<_> = movable.map(|shard| (*shard, placement.bytes(shard))).collect();
        let (shard, least, low) = targets.into_iter().find_map(|(low, node)| {
            let (shard, _) = movable.iter().find(|(shard, bytes)| {
                // Where it failed before it is not tried again without need.
                !on(shard, node)
                    && placement.has_room(node, *bytes)
                    && placement.failures(shard, node) == 0
            })?;
            Some((shard, node, low))
        })?;
        let what = format!("{most} has more than {least}");
        if !self.lasts(what, wrong, self.config.settle, view.now) {
            return None;
        }
        let why = format!("{most} has {high} replicas and {least} has {low}");
        self.begin(migrate(&shard.name, most, least), "replicas", why)
    }
}

pub(super) fn migrate(shard: &str, from: &str, to: &str) -> Request {
    let movement = Movement::Migrate { from: from.to_owned(), to: to.to_owned() };
    Request::Move(MoveRequest { shard: shard.to_owned(), movement })
}

fn add(shard: &str, to: &str) -> Request {
    Request::Move(MoveRequest {
        shard: shard.to_owned(),
        movement: Movement::Add { to: to.to_owned() },
    })
}

fn remove(shard: &str, from: &str) -> Request {
    Request::Move(MoveRequest {
        shard: shard.to_owned(),
        movement: Movement::Remove { from: from.to_owned() },
    })
}

/// A node with a replica of the shard that is down, or does not belong to the cluster any more.
fn gone<'a>(view: &View<'_>, shard: &'a ShardDescriptor) -> Option<&'a str> {
    let is_gone = |node: &&String| {
        !view.copy.nodes.contains_key(*node) || view.observed.is_down(node, view.now)
    };
    shard.nodes.values().find(is_gone).map(String::as_str)
}

/// Why a node that is up has no replica worth the name, if so.
fn is_lost(view: &View<'_>, shard: &ShardDescriptor, node: &str) -> Option<String> {
    view.observed.reported(node, view.now)?;
    let is_fresh = view.copy.nodes.get(node).is_some_and(|n| n.may_have_lost(shard.group));
    let number = node_number(node);
    match view.observed.replica(node, shard.group, view.now) {
        None if is_fresh => Some(format!("node {node} has lost its replica")),
        _ if shard.membership.learners.values().any(|on| *on == number) => {
            Some(format!("the replica on {node} was never completed"))
        }
        _ => None,
    }
}
