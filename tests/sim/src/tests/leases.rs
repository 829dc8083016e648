//! Lease reads with faulty clocks.

use raft_lite::Clock;

use super::*;

#[test]
fn a_lease_reaches_no_further_than_from_the_present_on() {
    let mut sim = Sim::new(37, Climate { quiesce_after_ticks: 0, ..CALM }, 3, 1);
    sim.settle();
    sim.nodes.values_mut().for_each(|node| node.speed = 1.0);
    sim.network.lock().unwrap().most_delay = Duration::ZERO;
    let config = sim.config();
    let length = config.election_timeout() * 9 / 10 - config.tick_interval;
    let mut held = 0;
    for _ in 0..2000 {
        sim.step();
        for node in sim.nodes.values() {
            let holds = |at| node.status_at(sim.groups[0], at).is_some_and(|(_, holds)| holds);
            let now = node.clock.now();
            held += u32::from(holds(now));
            assert!(!holds(now + length), "it counts from after its round began");
        }
    }
    assert!(held > 1000);
}

/// With leases, clocks that stop during a pause would let two leaders serve reads.
#[test]
fn without_leases_clocks_may_stand_still() {
    let mut sum = Summary::default();
    for seed in 0..50 {
        let climate = Climate {
            propose: 0.2,
            read: 0.3,
            pause: 0.02,
            cut: 0.005,
            mend: 0.02,
            lease_reads: false,
            ..CALM
        };
        let mut sim = Sim::new(seed, climate, 3, 1);
        sim.storm(1000);
        sim.settle();
        sim.check_history();
        sum += sim.summary();
    }
    assert!(sum.reads > 1000, "{sum:?}");
    assert_eq!(sum.lease_reads, 0, "{sum:?}");
}

/// A node whose clock stops during pauses leads, and is occasionally partitioned.
#[test]
fn a_node_that_stood_still_uses_no_lease_when_it_does_so_again() {
    let stops = node(1);
    let mut sum = Summary::default();
    for seed in 0..50 {
        let climate = Climate {
            propose: 0.2,
            read: 0.3,
            pause: 0.02,
            cut: 0.005,
            mend: 0.02,
            quiesce_after_ticks: 0,
            ..CALM
        };
        let mut sim = Sim::new(seed, climate, 3, 1);
        sim.settle();
        let until = sim.now + Duration::from_millis(150);
        let node = sim.nodes.get_mut(&stops).unwrap();
        node.clock_stops = true;
        node.pause_until(until);
        (0..60).for_each(|_| sim.step());
        sim.storm(1000);
        sim.settle();
        sim.check_history();
        sum += sim.summary();
    }
    assert!(sum.lease_reads > 1000, "{sum:?}");
}

/// The round that starts a leader transfer has a slow log write.
#[test]
fn a_leader_that_hands_over_has_no_lease_from_then_on() {
    let mut sim = Sim::new(41, Climate { quiesce_after_ticks: 0, ..CALM }, 3, 1);
    let group = sim.groups[0];
    let mut handed_over = 0;
    for _ in 0..20 {
        sim.settle();
        let (leader, status) = sim.leader(group).unwrap();
        let mut voters = status.membership.voters.keys().copied();
        let other = voters.find(|voter| *voter != status.replica).unwrap();
        sim.nodes.get_mut(&leader).unwrap().slow_writes = 1.0;
        sim.with_raft(leader, |raft| raft.transfer_leader(group, other));
        // Each step checks that no other node leads while a lease is held.
        (0..60).for_each(|_| sim.step());
        handed_over += u32::from(sim.leader(group).is_some_and(|(now, _)| now != leader));
    }
    assert!(handed_over > 10, "{handed_over}");
}
