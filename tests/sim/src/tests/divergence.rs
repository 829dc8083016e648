//! Replicas whose states differ although their logs seem to agree. No controller runs here, and no
//! invariant is checked.

use std::sync::mpsc::channel;

use super::*;

/// Several election timeouts.
fn pass_time(sim: &mut Sim) {
    (0..400).for_each(|_| sim.advance());
}

/// Whether a node answers a linearizable read.
fn serves(sim: &mut Sim, node: NodeId) -> bool {
    let (group, (sender, answer)) = (sim.groups[0], channel());
    let by_lease = sim.nodes[&node].status(group).unwrap().1;
    sim.ask(group, node, Box::new(move |result| drop(sender.send(result))));
    pass_time(sim);
    by_lease || answer.try_recv().unwrap().is_ok()
}

/// A quiesced group and its nodes, the leader first.
fn idle(seed: u64) -> (Sim, [NodeId; 3]) {
    let mut sim = Sim::new(seed, CALM, 3, 1);
    sim.settle();
    pass_time(&mut sim);
    let (leader, status) = sim.leader(sim.groups[0]).unwrap();
    assert!(status.asleep);
    let mut nodes = sim.node_ids();
    nodes.sort_by_key(|node| *node != leader);
    (sim, nodes.try_into().unwrap())
}

#[test]
fn two_idle_replicas_that_differ_stop_until_the_third_is_back() {
    for seed in 0..20 {
        let (mut sim, [leader, odd, third]) = idle(seed);
        let group = sim.groups[0];
        sim.crash(third);
        sim.write_to(group, leader);
        pass_time(&mut sim);
        sim.nodes[&odd].machine.diverge(group);
        sim.crash(odd);
        sim.start(odd);
        pass_time(&mut sim);
        for node in [leader, odd] {
            assert!(sim.nodes[&node].status(group).unwrap().0.suspended.is_some(), "seed {seed}");
        }
        for (from, to) in [(leader, odd), (odd, leader)] {
            let replica = sim.nodes[&to].machine.replica(group).unwrap();
            sim.with_raft(from, |raft| raft.transfer_leader(group, replica));
            for _ in 0..400 {
                sim.advance();
                assert!(!sim.nodes[&to].status(group).unwrap().1, "seed {seed}: it has a lease");
            }
            assert!(sim.nodes[&to].leads_settled(group), "seed {seed}");
            let refused = sim.clients.history.lock().refused;
            sim.write_to(group, to);
            assert!(!serves(&mut sim, from) && !serves(&mut sim, to), "seed {seed}");
            assert_eq!(sim.clients.history.lock().refused, refused + 1, "seed {seed}");
        }
        sim.start(third);
        pass_time(&mut sim);
        let served = [leader, odd, third].map(|node| serves(&mut sim, node));
        assert_eq!(served, [true, false, true], "seed {seed}");
    }
}

#[test]
fn a_follower_answers_no_read_from_the_entry_at_which_it_differs() {
    for seed in 0..20 {
        let (mut sim, [leader, odd, _]) = idle(seed);
        let group = sim.groups[0];
        sim.nodes[&odd].machine.diverge(group);
        sim.write_to(group, leader);
        while !sim.clients.are_idle() {
            sim.advance();
        }
        assert!(!serves(&mut sim, odd) && serves(&mut sim, leader), "seed {seed}");
    }
}

#[test]
fn a_leader_that_differs_from_the_majority_stops_and_its_successor_serves() {
    for seed in 0..20 {
        let (mut sim, [leader, others @ ..]) = idle(seed);
        let group = sim.groups[0];
        sim.nodes[&leader].machine.diverge(group);
        sim.write_to(group, leader);
        pass_time(&mut sim);
        assert!(!serves(&mut sim, leader), "seed {seed}");
        sim.crash(leader);
        pass_time(&mut sim);
        assert_eq!(others.map(|node| serves(&mut sim, node)), [true; 2], "seed {seed}");
    }
}
