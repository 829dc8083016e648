//! How soon a leader that crashed or stalls is replaced.

use super::*;

#[test]
fn a_crashed_leader_is_replaced_in_one_election_right_after_the_timeout() {
    for seed in 0..30 {
        let quiesce_after_ticks = if seed % 2 == 0 { 0 } else { 3 };
        let mut sim = Sim::new(seed, Climate { quiesce_after_ticks, ..CALM }, 3, 1);
        sim.settle();
        sim.nodes.values_mut().for_each(|node| node.speed = 1.0);
        sim.network.lock().unwrap().most_delay = Duration::ZERO;
        (0..100).for_each(|_| sim.step());
        let (group, config) = (sim.groups[0], sim.config());
        let (leader, before) = sim.leader(group).unwrap();
        sim.crash(leader);
        let crashed = sim.now;
        sim.await_steps("elected a leader", |sim| sim.leader(group).is_some());
        // A tick to notice, one to ask again, and four messages of up to half a tick each.
        let most = config.election_timeout() + 4 * config.tick_interval;
        assert!(sim.now - crashed <= most, "seed {seed}: {:?}", sim.now - crashed);
        assert_eq!(sim.leader(group).unwrap().1.term.0, before.term.0 + 1, "seed {seed}");
    }
}

#[test]
fn a_leader_that_applies_nothing_is_replaced_although_its_followers_lag() {
    for seed in 0..20 {
        let climate = Climate { max_message_bytes: 1, max_in_flight_bytes: 1, ..CALM };
        let mut sim = Sim::new(seed, climate, 3, 1);
        sim.settle();
        let group = sim.groups[0];
        let (stalled, _) = sim.leader(group).unwrap();
        sim.nodes.get_mut(&stalled).unwrap().rest_applier_until(Duration::MAX);
        // Its link is too slow for the writes that go on.
        sim.network.lock().unwrap().lossy.insert(stalled);
        let before = sim.clients.last_command();
        let is_written = (0..1000).any(|_| {
            write_for(&mut sim, 1);
            sim.clients.history.lock().last_written.get(&group) > Some(&before)
        });
        assert!(is_written, "seed {seed}:\n{}", sim.picture());
    }
}

fn write_for(sim: &mut Sim, rounds: usize) {
    for _ in 0..rounds {
        if let Some((leader, _)) = sim.leader(sim.groups[0]) {
            sim.write_to(sim.groups[0], leader);
        }
        (0..5).for_each(|_| sim.step());
    }
}

/// Five voters, with their leader and its followers. The first `stalled` of those answer
/// heartbeats, but take no more entries.
fn five_voters(seed: u64, stalled: usize) -> (Sim, NodeId, Vec<NodeId>) {
    let mut sim = Sim::new(seed, Climate { founders: 5, ..CALM }, 5, 1);
    sim.settle();
    let (leader, _) = sim.leader(sim.groups[0]).unwrap();
    let mut others = sim.node_ids();
    others.retain(|node| *node != leader);
    others.rotate_left(seed as usize % 4);
    for node in &others[..stalled] {
        sim.nodes.get_mut(node).unwrap().rest_applier_until(Duration::MAX);
    }
    write_for(&mut sim, 300);
    (sim, leader, others)
}

fn keeps_its_leader(sim: &mut Sim) -> bool {
    let term = |sim: &Sim| sim.leader(sim.groups[0]).map(|(_, status)| status.term);
    let before = term(sim);
    write_for(sim, 200);
    before.is_some() && term(sim) == before
}

#[test]
fn a_leader_whose_majority_takes_no_entries_is_replaced() {
    for seed in 0..20 {
        let (mut sim, leader, others) = five_voters(seed, 1);
        sim.network.lock().unwrap().isolate(leader, others[1..3].iter().copied());
        let before = sim.clients.last_command();
        write_for(&mut sim, 200);
        let written = sim.clients.history.lock().last_written.get(&sim.groups[0]).copied();
        assert!(written > Some(before), "seed {seed}:\n{}", sim.picture());
    }
}

#[test]
fn a_leader_that_hears_all_voters_stays_although_it_cannot_commit() {
    for seed in 0..20 {
        let (mut sim, leader, _) = five_voters(seed, 3);
        assert_eq!(sim.leader(sim.groups[0]).map(|(node, _)| node), Some(leader), "seed {seed}");
        assert!(keeps_its_leader(&mut sim), "seed {seed}:\n{}", sim.picture());
    }
}

#[test]
fn leaders_stop_taking_turns_while_their_majority_awaits_a_snapshot() {
    for seed in 0..20 {
        let (mut sim, _, others) = five_voters(seed, 0);
        sim.crash(others[0]);
        write_for(&mut sim, 300);
        sim.network.lock().unwrap().fetch_time = Duration::from_secs(3600);
        sim.start(others[0]);
        write_for(&mut sim, 20);
        others[1..3].iter().for_each(|node| sim.crash(*node));
        write_for(&mut sim, 300);
        assert!(keeps_its_leader(&mut sim), "seed {seed}:\n{}", sim.picture());
    }
}
