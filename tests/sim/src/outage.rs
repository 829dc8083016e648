//! The phase between the storm and the peace. Only a *core* of nodes is healed, which holds a majority of
//! the cluster and of each group. The faults of all other nodes last, and each shard must take a write.
//!
//! The idea is that of TigerBeetle's liveness mode.

use std::{collections::BTreeSet, time::Duration};

use raft_kv_topology::{
    Phase,
    meta::{KeyspaceState, Operation},
};
use raft_lite::{GroupId, NodeId};
use rand::{RngExt, seq::SliceRandom};

use crate::{Sim, pick};

/// Each shard is sent a write this often.
const STEPS_PER_ROUND: u64 = 10;
/// Some seventy election timeouts.
const MOST_ROUNDS: u64 = 300;

type Core = BTreeSet<NodeId>;

impl Sim {
    /// Moves a replica of a settled cluster. An outage begins in the step in which the move ends, which
    /// few storms would hit.
    pub(crate) fn outage_after_move(&mut self) {
        // Followers learn of the last change later than the controller does.
        self.network.lock().unwrap().most_delay = Duration::from_millis(40);
        self.climate.blackout = true;
        self.begin_move();
        self.await_steps("ended a move", |sim| {
            !sim.meta.operations.values().any(Operation::is_running)
        });
        self.outage();
    }

    /// Heals a core, and runs until each shard has acknowledged a new write.
    pub(crate) fn outage(&mut self) {
        self.calm_down();
        if self.climate.blackout {
            self.node_ids().into_iter().for_each(|id| self.crash(id));
            self.network.lock().unwrap().drop_all();
        }
        let mut core = Core::new();
        self.grow(&mut core);
        let others = self.node_ids().into_iter().filter(|id| !core.contains(id));
        let faults = Vec::from_iter(others.map(|id| (id, self.afflict(id))));
        let before = self.clients.last_command();
        for _ in 0..MOST_ROUNDS {
            let waiting = self.without_write_after(before);
            if waiting.is_empty() || core.len() == self.nodes.len() {
                self.summary.lasting_faults += (self.nodes.len() - core.len()) as u64;
                return;
            }
            for group in waiting {
                if let Some((leader, _)) = self.leader(group)
                    && self.nodes[&leader].machine.record(group).is_some()
                {
                    self.write_to(group, leader);
                }
            }
            (0..STEPS_PER_ROUND).for_each(|_| self.step());
            // Changes of voters go on.
            self.grow(&mut core);
        }
        let (waiting, picture) = (self.without_write_after(before), self.picture());
        panic!("{waiting:?} took no write with {core:?} healed, and {faults:?}:\n{picture}");
    }

    /// The groups that have a replica, and have not ended.
    fn living(&self) -> impl Iterator<Item = GroupId> {
        let records = self.groups.iter().filter_map(|group| self.quorums.newest.get(group));
        records.filter(|record| !self.meta.is_gone(record)).map(|record| record.group)
    }

    /// The open shards that have acknowledged no later command. A merge is no excuse: it ends by itself.
    fn without_write_after(&self, command: u64) -> Vec<GroupId> {
        let history = self.clients.history.lock();
        let is_open = |group: &GroupId| {
            let record = &self.quorums.newest[group];
            let keyspace = self.meta.keyspaces.get(&record.keyspace.id);
            keyspace.is_none_or(|row| row.state == KeyspaceState::Serving)
                && matches!(
                    record.phase,
                    Phase::Serving | Phase::Prepared { .. } | Phase::Frozen(_)
                )
        };
        let open = self.living().filter(is_open);
        open.filter(|group| history.last_written.get(group) <= Some(&command)).collect()
    }

    /// Heals random nodes until the core has all majorities. It could do without none of them.
    fn grow(&mut self, core: &mut Core) {
        let failed = self.failed();
        let mut quorums = vec![(self.node_ids(), self.nodes.len())];
        for group in self.living() {
            for voters in self.quorums_of(group) {
                let sound =
                    voters.iter().filter(|(replica, _)| !failed.contains(&(group, **replica)));
                quorums.push((sound.map(|(_, node)| *node).collect(), voters.len()));
            }
        }
        let mut candidates = self.node_ids();
        candidates.retain(|id| !core.contains(id));
        candidates.shuffle(&mut self.rng);
        core.extend(&candidates);
        for id in candidates {
            core.remove(&id);
            let among = |nodes: &[NodeId]| nodes.iter().filter(|node| core.contains(node)).count();
            if quorums.iter().any(|(nodes, voters)| 2 * among(nodes) <= *voters) {
                core.insert(id);
                self.heal_node(id);
            }
        }
        self.network.lock().unwrap().mend_among(core);
    }

    /// Makes a node's faults permanent, and adds one. Returns its name.
    fn afflict(&mut self, id: NodeId) -> &'static str {
        if self.nodes[&id].raft.is_none() || self.chance(0.2) {
            self.crash(id);
            return "dead";
        }
        let mut others = self.node_ids();
        others.retain(|other| *other != id);
        let (node, mut network) = (self.nodes.get_mut(&id).unwrap(), self.network.lock().unwrap());
        node.prolong_stalls();
        match self.rng.random_range(0..6) {
            0 => {
                node.pause_until(Duration::MAX);
                "paused"
            }
            1 => {
                node.rest_applier_until(Duration::MAX);
                "applies nothing"
            }
            2 => {
                others.into_iter().for_each(|other| network.cut(other, id));
                "receives nothing"
            }
            3 => {
                others.into_iter().for_each(|other| network.cut(id, other));
                "sends nothing"
            }
            4 => {
                network.isolate(id, [*pick(&mut self.rng, &others)].into_iter());
                "has a broken link"
            }
            _ => {
                network.lossy.insert(id);
                "loses messages"
            }
        }
    }
}
