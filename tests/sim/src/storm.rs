//! The fault phase: random faults and admin operations under client load.

use std::{collections::BTreeMap, time::Duration};

use raft_kv_topology::{Allowance, Phase, ShardChange, node_number};
use raft_lite::NodeId;
use rand::RngExt;

use crate::{Climate, Sim, clock::FIRST_UNIX_MILLIS, name_of, pick};

impl Sim {
    /// Runs `steps` steps with random faults and client requests.
    pub(crate) fn storm(&mut self, steps: u64) {
        self.disturb();
        let climate = self.climate;
        for _ in 0..steps {
            self.step();
            if let Some((leader, at)) = self.doomed
                && self.summary.steps >= at
            {
                self.strike(leader);
            }
            if self.is_busy && self.chance(climate.propose) {
                self.propose();
            }
            if self.chance(climate.read) {
                self.read();
            }
            if self.chance(climate.change_members) {
                self.change_members();
            }
            if self.chance(climate.transfer) {
                self.transfer();
            }
            self.change_shards();
            if self.chance(climate.crash) {
                let node = self.random_node();
                self.crash(node);
            }
            if self.chance(climate.reboot) {
                let node = self.random_node();
                self.crash(node);
                self.start(node);
            }
            if self.chance(0.03) {
                let node = self.random_node();
                if self.nodes[&node].raft.is_none() {
                    self.start(node);
                }
            }
            if self.chance(climate.cut) {
                self.cut();
            }
            if self.chance(climate.mend) {
                self.network.lock().unwrap().mend();
            }
            if self.chance(climate.pause) {
                let (node, time) = (self.random_node(), self.rng.random_range(10..600));
                let until = self.now + Duration::from_millis(time);
                self.nodes.get_mut(&node).unwrap().pause_until(until);
            }
            if climate.rest_applier > 0.0 && self.chance(climate.rest_applier) {
                let (node, time) = (self.random_node(), self.rng.random_range(50..2000));
                let until = self.now + Duration::from_millis(time);
                self.nodes.get_mut(&node).unwrap().rest_applier_until(until);
            }
            if self.chance(0.01) {
                let (node, millis) = (self.random_node(), self.rng.random_range(-100_000..100_000));
                if (1..=climate.lying_clocks).any(|liar| node_number(&name_of(liar)) == node) {
                    self.nodes[&node].clock.set_wall_off(millis);
                }
            }
            if self.chance(climate.disturb) {
                self.disturb();
            }
        }
    }

    /// Begins operations on shards, and changes them as operators do.
    fn change_shards(&mut self) {
        let climate = self.climate;
        if self.chance(climate.split) {
            self.begin_split();
        }
        if self.chance(climate.merge) {
            self.begin_merge();
        }
        if self.chance(climate.delete) {
            self.begin_delete();
        }
        if self.chance(climate.create) {
            self.begin_create();
        }
        if climate.keyspaces > 0.0 && self.chance(climate.keyspaces) {
            self.change_keyspaces();
        }
        if self.chance(climate.order_late) {
            self.order_late();
        }
        if self.chance(climate.activate) {
            let plugin = [self.rng.random_range(0..2); 32];
            let allowance = Allowance::default();
            self.change_one(&ShardChange::Activate {
                plugin,
                allowance,
                config: Default::default(),
                force: false,
                restores: None,
            });
        }
        if self.chance(climate.set_time) {
            let now_ms = FIRST_UNIX_MILLIS + self.now.as_millis() as u64;
            let time_ms = now_ms + self.rng.random_range(0..4000) - 2000;
            self.change_one(&ShardChange::SetTime { time_ms });
        }
        if self.chance(climate.fail_replica) {
            self.fail_replica();
        }
        if climate.wipe > 0.0 && self.chance(climate.wipe) {
            self.lose_disk();
        }
        if self.chance(0.02) {
            self.expel_failed();
        }
    }

    /// Changes some shard that serves.
    fn change_one(&mut self, change: &ShardChange) {
        let group = self.random_group();
        if let Some((leader, record)) = self.inspect(group)
            && record.phase == Phase::Serving
        {
            self.order(None, leader, &record, change);
        }
    }

    /// Draws new fault rates for the network and the disks.
    pub(crate) fn disturb(&mut self) {
        let Climate { loss, late, crash_in_round, slowest_aside, slow_writes, .. } = self.climate;
        self.crashes = crash_in_round * pick(&mut self.rng, &[0.0, 0.25, 1.0]);
        self.is_busy = self.chance(0.7);
        let mut network = self.network.lock().unwrap();
        network.loss = loss * pick(&mut self.rng, &[0.0, 0.2, 1.0]);
        network.late = late;
        network.duplication = *pick(&mut self.rng, &[0.0, 0.05]);
        network.most_delay = Duration::from_millis(*pick(&mut self.rng, &[2, 10, 60]));
        drop(network);
        for node in self.nodes.values_mut() {
            node.speed = *pick(&mut self.rng, &[0.95, 0.95, 0.95, 0.3]);
            node.aside_speed = *pick(&mut self.rng, &[0.5, slowest_aside]);
            node.slow_writes = slow_writes;
            node.slow_publish = self.climate.slow_publish;
            node.machine.set_asks(*pick(&mut self.rng, &[1, 3]));
        }
    }

    /// Disrupts a new leader before its first entry reaches all followers, or any.
    pub(crate) fn strike(&mut self, leader: NodeId) {
        self.doomed = None;
        self.network.lock().unwrap().drop_sent_by(leader);
        match self.rng.random_range(0..3) {
            0 => return self.crash(leader),
            1 => {
                self.crash(leader);
                return self.start(leader);
            }
            _ => {}
        }
        let others: Vec<NodeId> = self.nodes.keys().copied().filter(|n| *n != leader).collect();
        self.network.lock().unwrap().isolate(leader, others.into_iter());
    }

    /// Partitions a node, usually a leader, from all others or from one voter of its group, in one
    /// direction or both.
    pub(crate) fn cut(&mut self) {
        let group = self.random_group();
        let at_leader = self.chance(0.7);
        let leader = self.leader(group).filter(|_| at_leader);
        let (node, voters) = match leader {
            Some((leader, status)) => (leader, status.membership.voters.clone()),
            None => (self.random_node(), BTreeMap::new()),
        };
        let mut others: Vec<NodeId> = self.nodes.keys().copied().filter(|n| *n != node).collect();
        if self.rng.random_bool(0.3) {
            return self.network.lock().unwrap().isolate(node, others.into_iter());
        }
        if voters.len() > 1 {
            others.retain(|other| voters.values().any(|voter| voter == other));
        }
        let other = *pick(&mut self.rng, &others);
        let one_way = self.rng.random_bool(0.3);
        let mut network = self.network.lock().unwrap();
        if one_way {
            network.cut(node, other);
        } else {
            network.isolate(node, [other].into_iter());
        }
    }
}
