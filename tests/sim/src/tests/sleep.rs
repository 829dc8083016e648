//! Quiesced groups, and the events that wake them.

use raft_lite::GroupStatus;

use super::*;

/// Three nodes with 20 quiesced groups.
pub(super) fn asleep(seed: u64) -> Sim {
    let mut sim = Sim::new(seed, CALM, 3, 20);
    sim.settle();
    sim.await_steps("fell asleep", Sim::all_sleep);
    sim
}

#[test]
fn a_group_that_sleeps_sends_nothing_and_wakes_within_a_round_trip() {
    for seed in 0..20 {
        let mut sim = asleep(seed);
        // The last answers may be on their way.
        (0..20).for_each(|_| sim.step());
        let before = sim.network.lock().unwrap().sent_of_groups;
        (0..400).for_each(|_| sim.step());
        assert_eq!(sim.network.lock().unwrap().sent_of_groups, before);
        assert!(sim.all_sleep());

        // Messages take at most a step, and every node has its turn in it.
        sim.nodes.values_mut().for_each(|node| node.speed = 1.0);
        sim.network.lock().unwrap().most_delay = Duration::ZERO;
        let group = sim.groups[0];
        let (leader, before) = sim.leader(group).unwrap();
        sim.write_to(group, leader);
        // One step each to send the append, answer it and process the answer.
        (0..3).for_each(|_| sim.step());
        let (_, after) = sim.leader(group).unwrap();
        assert_eq!(after.commit, before.commit.next(), "seed {seed}");
        assert!(!after.asleep);
    }
}

#[test]
fn waking_starts_no_election() {
    let mut sim = asleep(31);
    let terms = |sim: &Sim| -> Vec<_> {
        sim.groups.iter().map(|group| sim.leader(*group).unwrap().1.term).collect()
    };
    let before = terms(&sim);
    for group in sim.groups.clone() {
        for node in [1, 2, 3].map(node) {
            sim.write_to(group, node);
        }
    }
    (0..400).for_each(|_| sim.step());
    assert_eq!(terms(&sim), before);
}

#[test]
fn groups_wake_when_a_member_starts_anew_or_falls_silent() {
    let mut sim = asleep(11);
    let node = node(2);
    sim.crash(node);
    sim.await_steps("woke", |sim| {
        let others = sim.nodes.iter().filter(|(id, _)| **id != node);
        others.flat_map(|(_, n)| n.statuses(&sim.groups)).all(|status| !status.asleep)
    });
    sim.start(node);
    sim.await_steps("fell asleep again", Sim::all_sleep);
    // The outage is too short to detect, so only the restart itself reveals it.
    sim.crash(node);
    sim.start(node);
    let timeout = sim.config().election_timeout();
    let until = sim.now + timeout.mul_f64(0.9);
    while sim.now < until {
        sim.step();
    }
    let statuses = sim.nodes[&node].statuses(&sim.groups);
    let led: Vec<_> = statuses.iter().filter(|status| status.leader.is_some()).collect();
    assert!(!led.is_empty(), "the leaders did not make themselves known before elections");
}

/// A follower misses writes and returns to a quiesced group. It catches up immediately, without an
/// election.
pub(super) fn come_back(seed: u64) {
    let mut sim = asleep(seed);
    let group = sim.groups[0];
    let (leader, before) = sim.leader(group).unwrap();
    let away = *sim.nodes.keys().find(|node| **node != leader).unwrap();
    let others: Vec<NodeId> = sim.nodes.keys().copied().filter(|node| *node != away).collect();
    let statuses = |sim: &Sim, nodes: &[NodeId]| -> Vec<GroupStatus> {
        nodes.iter().flat_map(|node| sim.nodes[node].statuses(&sim.groups)).collect()
    };
    let was_cut_off = seed.is_multiple_of(2);
    if was_cut_off {
        sim.network.lock().unwrap().isolate(away, others.iter().copied());
    } else {
        sim.crash(away);
    }
    sim.write_to(group, leader);
    sim.await_steps("fell asleep without one of them", |sim| {
        sim.leader(group).is_some_and(|(_, leader)| leader.applied > before.applied)
            && statuses(sim, &others).iter().all(|status| status.asleep)
    });
    for _ in 0..400 {
        sim.step();
        assert!(statuses(&sim, &others).iter().all(|status| status.asleep), "they woke");
    }
    if was_cut_off {
        sim.network.lock().unwrap().mend();
    } else {
        sim.start(away);
    }
    let until = sim.now + sim.config().election_timeout().mul_f64(0.9);
    while sim.now < until {
        sim.step();
    }
    let of_group = |node| sim.nodes[&node].statuses(&[group]).remove(0);
    let (there, here) = (of_group(leader), of_group(away));
    assert_eq!((here.leader, here.commit), (there.leader, there.commit));
    assert_eq!(there.term, before.term);
    sim.await_steps("fell asleep again", Sim::all_sleep);
}

#[test]
fn groups_sleep_although_a_node_is_dead_and_wake_when_it_comes_back() {
    (0..10).for_each(come_back);
}

#[test]
fn a_member_that_only_some_of_the_others_hear_keeps_its_group_awake() {
    let mut sim = asleep(41);
    let group = sim.groups[0];
    let (leader, before) = sim.leader(group).unwrap();
    let away = *sim.nodes.keys().find(|node| **node != leader).unwrap();
    sim.network.lock().unwrap().isolate(leader, [away].into_iter());
    let is_awake = |sim: &Sim| {
        sim.nodes.values().all(|node| node.statuses(&[group]).iter().all(|status| !status.asleep))
    };
    sim.await_steps("woke", is_awake);
    for _ in 0..2000 {
        sim.step();
        assert!(is_awake(&sim), "{}", sim.picture());
    }
    assert_eq!(sim.leader(group).unwrap().1.term, before.term);
}
