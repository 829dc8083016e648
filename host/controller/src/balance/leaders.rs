//! Leaders are spread over the nodes that are up.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_topology::{ShardDescriptor, node_number};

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
        let led: BTreeMap<&str, usize> = view
            .up
            .iter()
            .map(|node| {
                let number = node_number(node);
                (*node, leaders.values().filter(|leader| **leader == number).count())
            })
            .collect();
        let (most, high) = led.iter().max_by_key(|(_, led)| **led)?;
        let mut fewer: Vec<(usize, &str)> = led
            .iter()
            .filter(|(node, led)| **led + 2 <= *high && view.observed.is_connected(node))
            .map(|(node, led)| (*led, *node))
            .collect();
        fewer.sort_unstable();
        let from = node_number(most);
        let (shard, to) = fewer.into_iter().find_map(|(_, to)| {
            let number = node_number(to);
            let could = |shard: &&&ShardDescriptor| {
                leaders.get(&shard.group) == Some(&from)
                    && shard.membership.voters.values().any(|on| *on == number)
            };
            view.shards.iter().find(could).map(|shard| (shard, to))
        })?;
        let lasts = self.lasts(format!("{most} leads most"), wrong, self.config.settle, view.now);
        self.may_transfer &= !lasts;
        let (group, shard, to) = (shard.group, shard.name.clone(), to.to_owned());
        lasts.then_some(Decision::Transfer { group, shard, to })
    }
}
