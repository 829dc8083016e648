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

/// A group with one entry in flight to each follower, and its leader.
fn narrow_links(seed: u64, voters: u64) -> (Sim, NodeId) {
    let climate = Climate {
        founders: voters,
        max_message_bytes: 1,
        max_in_flight_bytes: 1,
        // As by default, 16 times what is kept for other replicas.
        log_bytes_for_snapshots: 65536,
        ..CALM
    };
    let mut sim = Sim::new(seed, climate, voters, 1);
    sim.settle();
    let (leader, _) = sim.leader(sim.groups[0]).unwrap();
    (sim, leader)
}

/// Writes in each step.
fn flood(sim: &mut Sim, steps: usize) {
    for _ in 0..steps {
        if let Some((leader, _)) = sim.leader(sim.groups[0]) {
            sim.write_to(sim.groups[0], leader);
        }
        sim.step();
    }
}

#[test]
fn a_leader_that_commits_too_slowly_is_replaced() {
    for seed in 0..20 {
        let (mut sim, slow) = narrow_links(seed, 3 + 2 * (seed % 2));
        sim.network.lock().unwrap().lossy.insert(slow);
        // Half of its requests to take over are lost too, and each follows a drain of its log.
        let is_replaced = (0..2000).any(|_| {
            write_for(&mut sim, 1);
            sim.leader(sim.groups[0]).is_some_and(|(leader, _)| leader != slow)
        });
        assert!(is_replaced, "seed {seed}:\n{}", sim.picture());
    }
}

#[test]
fn a_slow_leader_stays_if_no_majority_can_do_without_it() {
    for seed in 0..20 {
        let (mut sim, leader) = narrow_links(seed, 3);
        let group = sim.groups[0];
        let (_, before) = sim.leader(group).unwrap();
        sim.crash(sim.node_ids().into_iter().find(|node| *node != leader).unwrap());
        (0..200).for_each(|_| sim.step());
        sim.network.lock().unwrap().most_delay = Duration::from_millis(20);
        flood(&mut sim, 1000);
        let (_, after) = sim.leader(group).unwrap();
        let last = sim.nodes[&leader].log_state(group).unwrap().last.index;
        assert!(last.0 > after.commit.0 + 100, "seed {seed} has no backlog:\n{}", sim.picture());
        assert_eq!(after.term, before.term, "seed {seed}");
    }
}

#[test]
fn slow_leaders_take_few_turns_while_a_member_awaits_a_snapshot() {
    for seed in 0..2 {
        let (mut sim, leader) = narrow_links(seed, 5);
        let group = sim.groups[0];
        let late = sim.node_ids().into_iter().find(|node| *node != leader).unwrap();
        sim.crash(late);
        write_for(&mut sim, 300);
        sim.network.lock().unwrap().fetch_time = Duration::from_secs(3600);
        sim.network.lock().unwrap().most_delay = Duration::from_millis(20);
        sim.start(late);
        write_for(&mut sim, 20);
        // Only its snapshot takes that long.
        sim.network.lock().unwrap().fetch_time = Duration::ZERO;
        let before = sim.leader(group).unwrap().1.term.0;
        flood(&mut sim, 60_000);
        sim.await_steps("had a leader", |sim| sim.leader(group).is_some());
        // Six doublings take the patience of each of four voters far beyond the lag.
        let terms = sim.leader(group).unwrap().1.term.0 - before;
        assert!(terms <= 4 * 6, "seed {seed}: {terms} terms");
    }
}

#[test]
fn a_leader_that_drains_its_log_refuses_commands_as_overloaded() {
    for seed in 0..20 {
        let (mut sim, _) = narrow_links(seed, 3);
        sim.network.lock().unwrap().most_delay = Duration::from_millis(20);
        // A backlog that takes several times the patience, and is far from full.
        flood(&mut sim, 50);
        assert_eq!(sim.clients.history.lock().last_refusal, None, "seed {seed}");
        let refusal = (0..200).find_map(|_| {
            write_for(&mut sim, 1);
            sim.clients.history.lock().last_refusal.take()
        });
        // Callers repeat a command at once if the leader is only unavailable.
        assert_eq!(refusal, Some(raft_lite::RequestError::Overloaded), "seed {seed}");
    }
}

#[test]
fn slow_leaders_do_not_send_a_member_snapshots_without_end() {
    for seed in 0..3 {
        let (mut sim, leader) = narrow_links(seed, 5);
        let late = sim.node_ids().into_iter().find(|node| *node != leader).unwrap();
        sim.crash(late);
        write_for(&mut sim, 300);
        sim.network.lock().unwrap().fetch_time = Duration::from_secs(2);
        sim.network.lock().unwrap().most_delay = Duration::from_millis(20);
        sim.start(late);
        flood(&mut sim, 20_000);
        let installed = sim.nodes[&late].machine.installed();
        assert!(installed > 0, "seed {seed}");
        flood(&mut sim, 10_000);
        assert_eq!(sim.nodes[&late].machine.installed(), installed, "seed {seed}");
    }
}
