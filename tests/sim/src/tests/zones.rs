//! Shards on six nodes in three zones, which are split, moved and merged under faults.

use std::sync::Arc;

use raft_kv_topology::{
    Zones,
    meta::{MoveRequest, Movement, Request},
};

use super::*;
use crate::pick;

/// Pairs that follow the order of the names would hide a controller that ignores zones.
const ZONES: [(&str, [&str; 2]); 3] =
    [("a", ["node1", "node6"]), ("b", ["node2", "node4"]), ("c", ["node3", "node5"])];

fn move_within_a_zone(sim: &mut Sim) {
    let shard = *pick(&mut sim.rng, &Vec::from_iter(sim.meta.user_shards()));
    let mut pair = pick(&mut sim.rng, &ZONES).1.map(str::to_owned);
    pair.sort_by_key(|node| shard.nodes.contains_key(&node_number(node)));
    let ([to, from], shard) = (pair, shard.name.clone());
    sim.begin(Request::Move(MoveRequest::new(shard, Movement::Migrate { from, to })));
}

/// Fails once any replica has a membership, joint or not, that would not survive a zone.
fn storm(seed: u64, controller_knows_zones: bool) -> Result<Summary, String> {
    let climate = Climate {
        propose: 0.2,
        split: 0.01,
        merge: 0.01,
        control: 0.8,
        control_deposed: 0.003,
        control_late: 0.02,
        crash: 0.002,
        cut: 0.003,
        mend: 0.02,
        loss: 0.02,
        ..CALM
    };
    let (mut sim, mut zones) = (Sim::new(seed, climate, 6, 2), Zones::default());
    for (zone, nodes) in ZONES {
        nodes.iter().for_each(|node| zones.set_node(node, Some(zone)));
    }
    let mut known = if controller_knows_zones { zones.clone() } else { Zones::default() };
    known.set_node("node1", Some("a"));
    sim.control.zones = Arc::new(known);
    for _ in 0..3000 {
        sim.storm(1);
        if sim.chance(0.03) {
            move_within_a_zone(&mut sim);
        }
        for node in sim.nodes.values() {
            let mut records = sim.groups.iter().filter_map(|group| node.machine.record(*group));
            if let Some(record) = records.find(|record| !zones.fatal_to(record).is_empty()) {
                return Err(format!("seed {seed}: {record:?}"));
            }
        }
    }
    sim.settle();
    sim.check_history();
    Ok(sim.summary())
}

#[test]
fn each_shard_survives_each_zone_at_every_step() {
    let mut sum = Summary::default();
    (0..20).for_each(|seed| sum += storm(seed, true).unwrap());
    assert!(sum.splits > 10 && sum.merges > 10 && sum.crashes > 10, "{sum:?}");
    assert!((0..20).any(|seed| storm(seed, false).is_err()));
}
