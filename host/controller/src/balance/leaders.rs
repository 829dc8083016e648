//! Leaders are spread over the nodes that are up.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_topology::{ShardDescriptor, node_number};
use raft_lite::NodeId;

use super::{Balancer, Decision, View};

impl Balancer {
    /// A node that leads many shards hands one over to a node that leads few. Those that are
    /// down or being removed neither lead nor are to.
    pub(super) fn spread_leaders(
        &mut self,
        view: &View<'_>,
        wrong: &mut BTreeSet<String>,
    ) -> Option<Decision> {
        if !self.may_transfer {
            return None;
        }
        let leaders = view.observed.leaders(view.copy, view.now);
        let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for leader in leaders.values() {
            *counts.entry(*leader).or_default() += 1;
        }
        let count = |node: &str| counts.get(&node_number(node)).copied().unwrap_or(0);
        let led: BTreeMap<&str, usize> = view.up.iter().map(|node| (*node, count(node))).collect();
        let (most, high) = led.iter().max_by_key(|(_, led)| **led)?;
        let mut fewer: Vec<(usize, &str)> = led
            .iter()
            .filter(|(node, led)| **led + 2 <= *high && view.observed.is_connected(node))
            .map(|(node, led)| (*led, *node))
            .collect();
        if fewer.is_empty() {
            return None;
        }
        fewer.sort_unstable();
        let from = node_number(most);
        let mut movable = view.shards.clone();
        movable.retain(|shard| leaders.get(&shard.group) == Some(&from));
        let (shard, to) = fewer.into_iter().find_map(|(_, to)| {
            let number = node_number(to);
            let votes = |shard: &&&ShardDescriptor| {
                shard.membership.voters.values().any(|on| *on == number)
            };
            movable.iter().find(votes).map(|shard| (shard, to))
        })?;
        let lasts = self.lasts(format!("{most} leads most"), wrong, self.config.settle, view.now);
        self.may_transfer &= !lasts;
        let (group, shard, to) = (shard.group, shard.name.clone(), to.to_owned());
        lasts.then_some(Decision::Transfer { group, shard, to })
    }
}
