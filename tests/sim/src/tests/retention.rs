//! The entries and snapshots that are kept for a replica that lags.

use super::*;

/// The actual size of a node's log entries, and the size that the worker has accounted for.
fn log_bytes(node: &SimNode) -> (u64, u64) {
    let bytes = |group| {
        let LogState { start, last, .. } = node.log.state(group).unwrap().unwrap();
        let (low, high) = (start.index.next(), last.index.next());
        let entries = node.log.entries(group, low, high, u64::MAX).unwrap();
        entries.iter().map(|entry| entry.size() as u64).sum::<u64>()
    };
    let held = node.log.groups().into_iter().map(bytes).sum();
    (held, node.raft.as_ref().unwrap().footprint().log_bytes)
}

#[test]
fn a_replica_catches_up_from_the_log_after_a_snapshot_despite_many_writes_meanwhile() {
    for seed in 0..20 {
        let (mut sim, leader, away) = far_behind(seed);
        // Slows down both the snapshot transfer and the catch-up after it.
        sim.network.lock().unwrap().most_delay = Duration::from_millis(150);
        sim.start(away);
        await_snapshot(&mut sim, leader);
        // More entries than are retained for a lagging follower, but fewer than for one that
        // receives a snapshot. The follower is still far behind after installing it.
        write_slowly(&mut sim, leader, 110);
        sim.await_steps("caught up", |sim| {
            let applied = |node: NodeId| sim.nodes[&node].statuses(&sim.groups)[0].applied;
            sim.nodes[&away].machine.installed() > 0 && applied(away) == applied(leader)
        });
        assert_eq!(sim.nodes[&away].machine.installed(), 1, "seed {seed}");
    }
}

#[test]
fn the_leader_releases_a_snapshot_when_its_receiver_crashes() {
    let (mut sim, leader, away) = far_behind(23);
    sim.network.lock().unwrap().most_delay = Duration::from_millis(100);
    sim.start(away);
    await_snapshot(&mut sim, leader);
    // The offer is on its way, or the data is.
    (0..20).for_each(|_| sim.step());
    sim.crash(away);
    let until = sim.now + 12 * sim.config().election_timeout();
    while sim.now < until {
        sim.step();
    }
    assert_eq!(sim.nodes[&leader].machine.held(), 0);
    sim.settle();
}

/// Twenty groups on three nodes whose logs are bounded; the third node is down.
fn with_a_dead_node(node_bytes: u64) -> Sim {
    let mut sim = Sim::new(37, Climate { node_bytes, quiesce_after_ticks: 0, ..CALM }, 3, 20);
    sim.settle();
    sim.crash(node(3));
    sim
}

/// Writes `count` entries, to each of these groups in turn.
fn write_in_turn(sim: &mut Sim, groups: &[GroupId], count: usize) {
    let mut written = 0;
    while written < count {
        for group in groups {
            if let Some((leader, _)) = sim.leader(*group) {
                sim.write_to(*group, leader);
                written += 1;
            }
        }
        (0..3).for_each(|_| sim.step());
    }
}

#[test]
fn old_entries_are_not_kept_for_a_dead_node_although_the_logs_are_within_their_bound() {
    let mut sim = with_a_dead_node(40_000);
    let groups = sim.groups.clone();
    let kept = |sim: &Sim, group: GroupId| {
        [node(1), node(2)].map(|node| {
            let state = sim.nodes[&node].log.state(group).unwrap().unwrap();
            state.last.index.0 - state.start.index.0
        })
    };
    write_in_turn(&mut sim, &groups[..1], 40);
    write_in_turn(&mut sim, &groups[1..2], 1);
    write_in_turn(&mut sim, &groups[2..4], 100);
    (0..300).for_each(|_| sim.step());
    assert!(kept(&sim, groups[0]).iter().all(|kept| *kept > 20), "they are still young");
    write_in_turn(&mut sim, &groups[2..4], 1000);
    (0..300).for_each(|_| sim.step());
    assert_eq!(kept(&sim, groups[0]), [0, 0]);
    assert!(!kept(&sim, groups[1]).contains(&0), "one entry is not worth a snapshot");
    sim.settle();
}

#[test]
fn entries_age_within_a_burst_that_is_over_before_the_next_compaction() {
    // Some of these bursts lie between two compactions.
    for pause in (300..340).step_by(8) {
        let mut sim = with_a_dead_node(20_000);
        let groups = sim.groups.clone();
        (0..pause).for_each(|_| sim.step());
        write_in_turn(&mut sim, &[groups[0]; 16], 16);
        (0..15).for_each(|_| sim.step());
        write_in_turn(&mut sim, &groups[1..].repeat(6), 900);
        (0..300).for_each(|_| sim.step());
        for node in [node(1), node(2)] {
            let state = sim.nodes[&node].log.state(groups[0]).unwrap().unwrap();
            assert_eq!(state.start.index, state.last.index, "after {pause} steps");
        }
    }
}

#[test]
fn what_all_groups_keep_for_a_dead_node_is_bounded_together() {
    let node_bytes = 40_000;
    let mut sim = with_a_dead_node(node_bytes);
    let groups = sim.groups.clone();
    // Each log grows beyond the retention for lagging followers. A restart resets the age of
    // entries.
    for _ in 0..10 {
        for node in [node(1), node(2)] {
            sim.crash(node);
            sim.start(node);
        }
        (0..300).for_each(|_| sim.step());
        write_in_turn(&mut sim, &groups, 200);
    }
    // In the second pass, one node has restarted and recovered its logs.
    for _ in 0..2 {
        (0..300).for_each(|_| sim.step());
        for node in [node(1), node(2)] {
            let (held, counted) = log_bytes(&sim.nodes[&node]);
            assert!(held > node_bytes / 4 && held <= node_bytes, "{held} bytes");
            assert!(held.abs_diff(counted) < held / 10, "{held} bytes, {counted} were counted");
        }
        sim.crash(node(1));
        sim.start(node(1));
    }
    sim.settle();
}

#[test]
fn no_snapshot_is_made_for_a_voter_that_lost_its_disk() {
    let (mut sim, leader, away) = far_behind(31);
    sim.wipe(away);
    sim.start(away);
    for _ in 0..3000 {
        sim.step();
        assert_eq!(sim.nodes[&leader].machine.held(), 0);
    }
}
