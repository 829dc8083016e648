//! Reads without leases, which a leader's node confirms by asking its peers for their terms.

use std::sync::mpsc;

use super::*;

const NO_LEASES: Climate = Climate { lease_reads: false, ..CALM };

/// Many reads, while leaders are paused with their clocks, cut off, restarted and transferred, members
/// change, and messages come late.
pub(super) fn depose_readers(seed: u64) -> Summary {
    let nodes = [3, 5][seed as usize % 2];
    let climate = Climate {
        founders: nodes,
        propose: 0.5,
        read: 0.9,
        pause: 0.02,
        cut: 0.01,
        mend: 0.02,
        reboot: 0.005,
        transfer: 0.05,
        change_members: 0.02,
        rest_applier: 0.01,
        slow_writes: 0.02,
        late: 0.05,
        ..NO_LEASES
    };
    let mut sim = Sim::new(seed, climate, nodes, 2);
    sim.storm(1000);
    sim.settle();
    sim.check_history();
    sim.summary()
}

#[test]
fn deposed_leaders_answer_no_stale_read() {
    let mut sum = Summary::default();
    (0..share(40)).for_each(|seed| sum += depose_readers(seed));
    assert!(sum.checked_reads > share(2000) && sum.follower_reads > share(2000), "{sum:?}");
}

/// Three quiesced nodes, the one that leads the most groups, and those groups.
fn quiesced() -> (Sim, NodeId, Vec<GroupId>) {
    let mut sim = Sim::new(1, NO_LEASES, 3, 12);
    sim.settle();
    sim.await_steps("quiesced", is_quiesced);
    (0..20).for_each(|_| sim.step());
    sim.network.lock().unwrap().most_delay = Duration::ZERO;
    let led_by = |node: &NodeId| -> Vec<GroupId> {
        let groups = sim.groups.iter().copied();
        groups.filter(|group| sim.leader(*group).unwrap().0 == *node).collect()
    };
    let leader = sim.node_ids().into_iter().max_by_key(|node| led_by(node).len()).unwrap();
    let groups = led_by(&leader);
    (sim, leader, groups)
}

fn is_quiesced(sim: &Sim) -> bool {
    sim.nodes.values().flat_map(|node| node.statuses(&sim.groups)).all(|status| status.asleep)
}

/// Asks for a read of each group. Returns the outcomes as they come.
fn read_all(sim: &mut Sim, node: NodeId, groups: &[GroupId]) -> mpsc::Receiver<bool> {
    let (sender, outcomes) = mpsc::channel();
    for group in groups {
        let sender = sender.clone();
        let reply = Box::new(move |result: Result<_, _>| _ = sender.send(result.is_ok()));
        sim.with_raft(node, |raft| assert!(raft.confirm_read(*group, reply)));
    }
    outcomes
}

/// A question and its answer travel, with time stopped and no round of any worker. Returns the
/// number of messages.
fn exchange(sim: &mut Sim, leader: NodeId, others: &[NodeId]) -> u64 {
    let before = sim.network.lock().unwrap().sent_checks;
    for nodes in [&[leader], others, &[leader]] {
        sim.deliver();
        nodes.iter().for_each(|node| sim.with_raft(*node, |raft| raft.check_terms()));
    }
    sim.network.lock().unwrap().sent_checks - before
}

fn others(sim: &Sim, leader: NodeId) -> Vec<NodeId> {
    sim.node_ids().into_iter().filter(|node| *node != leader).collect()
}

/// A leader stands still, with the answers to a question unread, until others lead all its groups.
pub(super) fn read_when_deposed() {
    let (mut sim, old, groups) = quiesced();
    let others = others(&sim, old);
    let early = read_all(&mut sim, old, &groups);
    for node in [old].iter().chain(&others) {
        sim.with_raft(*node, |raft| raft.check_terms());
        sim.deliver();
    }
    sim.nodes.get_mut(&old).unwrap().speed = 0.0;
    sim.await_steps("elected other leaders", |sim| {
        groups.iter().all(|group| others.iter().any(|node| sim.nodes[node].leads_settled(*group)))
    });
    let late = read_all(&mut sim, old, &groups);
    exchange(&mut sim, old, &others);
    assert_eq!(Vec::from_iter(early.try_iter()), vec![true; groups.len()]);
    assert_eq!(late.try_iter().count(), 0, "only the worker can learn who leads");
    sim.nodes.get_mut(&old).unwrap().speed = 1.0;
    sim.settle();
    assert_eq!(late.try_iter().count(), groups.len());
}

#[test]
fn neither_old_answers_nor_new_ones_confirm_the_reads_of_a_deposed_leader() {
    read_when_deposed();
}

#[test]
fn one_question_to_one_peer_confirms_the_reads_of_all_groups_and_wakes_none() {
    let (mut sim, leader, groups) = quiesced();
    let (others, sent) = (others(&sim, leader), sim.network.lock().unwrap().sent_of_groups);
    // The first question after a tick goes to both peers.
    for messages in [4, 2, 2] {
        let outcomes = read_all(&mut sim, leader, &groups);
        assert_eq!(exchange(&mut sim, leader, &others), messages);
        assert_eq!(Vec::from_iter(outcomes.try_iter()), vec![true; groups.len()]);
    }
    (0..100).for_each(|_| sim.step());
    assert!(is_quiesced(&sim));
    assert_eq!(sim.network.lock().unwrap().sent_of_groups, sent);
}

#[test]
fn a_peer_that_stalls_delays_reads_until_the_next_tick_and_is_then_avoided() {
    let (mut sim, leader, groups) = quiesced();
    let others = others(&sim, leader);
    let (stalls, stays) = (others[0], others[1]);
    let race = read_all(&mut sim, leader, &groups);
    exchange(&mut sim, leader, &others);
    assert_eq!(race.try_iter().count(), groups.len());
    sim.nodes.values_mut().for_each(|node| node.speed = f64::from(node.id != stalls));
    let delayed = read_all(&mut sim, leader, &groups);
    assert_eq!(exchange(&mut sim, leader, &[stays]), 1, "only the winner of the race is asked");
    let until = sim.now + sim.config().tick_interval + 4 * crate::LONGEST_STEP;
    while sim.now < until {
        sim.step();
    }
    assert_eq!(Vec::from_iter(delayed.try_iter()), vec![true; groups.len()]);
    for _ in 0..2 {
        let outcomes = read_all(&mut sim, leader, &groups);
        exchange(&mut sim, leader, &[stays]);
        assert_eq!(Vec::from_iter(outcomes.try_iter()), vec![true; groups.len()]);
    }
}
