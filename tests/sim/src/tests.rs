//! Storms from many seeds, and bugs that they must find.

mod bugs;
mod completion;
mod divergence;
mod failover;
mod keyspaces;
mod leases;
mod members;
mod retention;
mod rounds;
mod shards;
mod sleep;
mod term_checks;
mod zones;

use std::time::Duration;

use raft_kv_golden::sized;
use raft_kv_topology::meta::FeatureLevel;
use raft_lite::{GroupId, LogState, LogStore, NodeId, Role};
use rand::{SeedableRng, rngs::SmallRng};

use super::{
    Climate, Options, Sim, Summary, history::History, name_of, node::SimNode, node_number, run,
    run_in,
};

/// The number of `node1`, `node2` and so on.
fn node(number: u64) -> NodeId {
    node_number(&name_of(number))
}

/// No random faults or load.
const CALM: Climate = Climate {
    founders: 3,
    propose: 0.0,
    read: 0.0,
    change_members: 0.0,
    transfer: 0.0,
    split: 0.0,
    merge: 0.0,
    delete: 0.0,
    create: 0.0,
    keyspaces: 0.0,
    activate: 0.0,
    set_time: 0.0,
    fail_replica: 0.0,
    wipe: 0.0,
    send_again: 0.0,
    duties: 0.2,
    control: 0.3,
    control_deposed: 0.0,
    control_reads: 0.2,
    control_cancels: 0.0,
    control_wavers: 0.0,
    control_late: 0.0,
    order_late: 0.0,
    orders_again: 0.0,
    crash: 0.0,
    reboot: 0.0,
    reboot_asked: 0.0,
    cut: 0.0,
    mend: 0.0,
    strike_elected: 0.0,
    pause: 0.0,
    lease_reads: true,
    lying_clocks: 1,
    disturb: 0.0,
    slowest_aside: 0.5,
    loss: 0.0,
    crash_in_round: 0.0,
    max_message_bytes: 64,
    max_in_flight_bytes: 1000,
    node_bytes: 1 << 30,
    quiesce_after_ticks: 3,
    log_bytes_for_snapshots: 8192,
    late: 0.0,
    rest_applier: 0.0,
    slow_writes: 0.0,
    slow_publish: 0.0,
    writes_per_flush: 1,
    log_cache_bytes: 1 << 20,
    ends_with_move: false,
    blackout: false,
    level: FeatureLevel::SAFETY,
};

/// This run's share of a number of seeds, or of the events that they must cause.
fn share(full: u64) -> u64 {
    sized(full / 4, full)
}

fn storms(seeds: u64, slow_publish: f64) -> Summary {
    let mut sum = Summary::default();
    for seed in 0..seeds {
        let climate = Climate { slow_publish, ..Climate::draw(&mut SmallRng::seed_from_u64(seed)) };
        sum += run_in(climate, seed, Options::default());
    }
    sum
}

#[test]
fn storms_with_reads_between_storing_and_publishing_break_nothing() {
    let sum = storms(share(300), 0.9);
    assert!(sum.lease_reads > share(1000) && sum.follower_reads > share(500), "{sum:?}");
}

#[test]
fn storms_break_nothing() {
    let sum = storms(share(700), 0.0);
    // A storm in which nothing happened would prove nothing.
    println!("{sum:?}");
    assert!(sum.acknowledged > share(5000), "{sum:?}");
    assert!(sum.lease_reads > share(1000) && sum.checked_reads > share(1000), "{sum:?}");
    assert!(sum.follower_reads > share(500), "{sum:?}");
    assert!(sum.joined > share(300), "{sum:?}");
    assert!(sum.snapshots > share(100), "{sum:?}");
    assert!(sum.crashes > share(300), "{sum:?}");
    assert!(
        sum.splits > share(200) && sum.merges > share(50) && sum.cancelled > share(50),
        "{sum:?}"
    );
    assert!(sum.deletions > share(20) && sum.creations > share(20), "{sum:?}");
    assert!(
        sum.lasting_faults > share(500) && sum.failures > share(5) && sum.wiped_disks > share(5),
        "{sum:?}"
    );
}

/// A run in which leaders fail right after their election, as in figure 8 of the Raft paper.
fn strike_leaders(seed: u64) {
    let climate = Climate {
        mend: 0.005,
        disturb: 0.005,
        strike_elected: 1.0,
        loss: 0.1,
        max_message_bytes: 1,
        quiesce_after_ticks: 0,
        ..CALM
    };
    let mut sim = Sim::new(seed, climate, 3, 1);
    sim.storm(3000);
    sim.settle();
    sim.check_history();
}

#[test]
fn leaders_that_are_struck_break_nothing() {
    (0..share(50)).for_each(strike_leaders);
}

/// A storm in which replicas come and go all the time, and messages come late.
fn churn_members(seed: u64) {
    let climate = Climate {
        propose: 0.1,
        change_members: 0.3,
        crash: 0.002,
        cut: 0.002,
        mend: 0.02,
        disturb: 0.01,
        loss: 0.1,
        quiesce_after_ticks: 0,
        ..CALM
    };
    let mut sim = Sim::new(seed, climate, 5, 1);
    sim.storm(2000);
    sim.settle();
    sim.check_history();
}

#[test]
fn replicas_that_come_and_go_break_nothing() {
    (0..share(50)).for_each(churn_members);
}

/// A seed's whole run, with lease reads.
fn run_with_leases(seed: u64) {
    let climate = Climate::draw(&mut SmallRng::seed_from_u64(seed));
    run_in(Climate { lease_reads: true, ..climate }, seed, Options::default());
}

/// A seed's usual run with lease reads, with its fault mix adjusted by `with`.
fn storm_in(seed: u64, with: impl FnOnce(&mut Climate)) {
    let mut climate = Climate::draw(&mut SmallRng::seed_from_u64(seed));
    climate.lease_reads = true;
    with(&mut climate);
    let mut sim = Sim::new(seed, climate, 5, 2);
    sim.storm(1000);
    sim.settle();
    sim.check_history();
}

/// A leader is cut off together with one of four followers, and both are read from.
fn read_in_a_minority(seed: u64) {
    let lease_reads = seed.is_multiple_of(2);
    let climate = Climate { founders: 5, quiesce_after_ticks: 0, lease_reads, ..CALM };
    let mut sim = Sim::new(seed, climate, 5, 1);
    sim.settle();
    let (leader, _) = sim.leader(sim.groups[0]).unwrap();
    let mut others = sim.nodes.keys().copied().filter(|node| *node != leader);
    let (follower, rest) = (others.next().unwrap(), others.collect::<Vec<NodeId>>());
    for cut_off in [leader, follower] {
        sim.network.lock().unwrap().isolate(cut_off, rest.iter().copied());
    }
    for _ in 0..200 {
        (0..4).for_each(|_| sim.propose());
        (0..8).for_each(|_| sim.read());
        sim.step();
    }
    sim.settle();
    sim.check_history();
}

#[test]
fn a_follower_that_is_cut_off_with_its_leader_answers_no_stale_read() {
    (0..share(40)).for_each(read_in_a_minority);
}

/// With this seed, a snapshot that is never released would keep groups from quiescing.
#[test]
fn a_snapshot_is_released_although_the_log_was_longer_when_a_generation_ended() {
    run_with_leases(703_977);
}

/// With this seed, a node that skipped the split by a snapshot reports the parent alone.
#[test]
fn no_shard_is_created_in_the_slots_of_a_late_split() {
    run_with_leases(1_964_158_361_338);
}

#[test]
fn messages_keep_their_guarantee() {
    for seed in 0..share(1000) {
        assert!(std::panic::catch_unwind(|| crate::mail::run(seed)).is_ok(), "seed {seed}");
    }
}

#[test]
fn transactions_are_strictly_serializable_and_recover() {
    let mut sum = Summary::default();
    for seed in 0..share(1000) {
        let summary = std::panic::catch_unwind(|| crate::transactions::run(seed));
        sum += summary.unwrap_or_else(|_| panic!("seed {seed}"));
    }
    println!("{sum}");
    assert!(
        sum.commits_across_shards > share(5000) && sum.aborted_transactions > share(1000),
        "{sum}"
    );
    assert!(sum.dead_coordinators > share(1000) && sum.fenced_attempts > share(1000), "{sum}");
    assert!(sum.splits_under_locks > share(100) && sum.merges_under_locks > share(100), "{sum}");
    assert!(sum.reads_under_newer_locks > share(500) && sum.accepted_cuts > share(500), "{sum}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    assert_eq!(crate::transactions::run(7), crate::transactions::run(7));
    assert_eq!(crate::mail::run(7), crate::mail::run(7));
    let first = run(7, Options::default());
    assert_eq!(first, run(7, Options::default()));
    assert_ne!(first, run(8, Options::default()));
}

#[test]
fn a_cluster_without_a_majority_answers_nothing() {
    let mut sim = Sim::new(3, CALM, 3, 1);
    sim.settle();
    sim.crash(node(1));
    sim.crash(node(2));
    for _ in 0..600 {
        sim.propose();
        sim.read();
        sim.step();
    }
    let history = sim.clients.history.lock();
    assert_eq!(history.acknowledged.len(), 0);
    assert_eq!(history.reads - history.lease_reads, 0);
    assert!(history.refused > 0);
}

#[test]
fn votes_are_withheld_for_an_election_timeout_after_a_start() {
    let mut sim = Sim::new(5, CALM, 3, 1);
    let timeout = sim.config().election_timeout().mul_f64(0.95);
    while sim.now < timeout {
        sim.step();
        let leads = sim
            .nodes
            .values()
            .any(|node| node.statuses(&sim.groups).iter().any(|status| status.leader.is_some()));
        assert!(!leads, "a leader was elected while every vote had to be withheld");
    }
}

#[test]
fn what_is_under_way_to_a_follower_that_does_not_answer_is_bounded() {
    let mut sim = Sim::new(13, Climate { quiesce_after_ticks: 0, ..CALM }, 3, 1);
    sim.settle();
    let group = sim.groups[0];
    let (leader, _) = sim.leader(group).unwrap();
    let others: Vec<NodeId> = sim.nodes.keys().copied().filter(|node| *node != leader).collect();
    let (deaf, sound) = (others[0], others[1]);
    sim.network.lock().unwrap().cut(deaf, leader);
    let sent = |sim: &Sim, to| sim.network.lock().unwrap().sent_bytes[&to];
    let before = (sent(&sim, deaf), sent(&sim, sound));
    for _ in 0..30 {
        for _ in 0..10 {
            sim.write_to(group, leader);
        }
        (0..3).for_each(|_| sim.step());
    }
    assert_eq!(sim.clients.history.lock().refused, 0);
    let (to_deaf, to_sound) = (sent(&sim, deaf) - before.0, sent(&sim, sound) - before.1);
    // The limit, and the heartbeats.
    assert!(to_deaf < 5_000 && to_sound > 8_000, "{to_deaf} and {to_sound} bytes were sent");
}

#[test]
fn a_leader_that_can_not_commit_refuses_what_is_too_much_and_recovers() {
    let mut sim = Sim::new(17, Climate { quiesce_after_ticks: 0, ..CALM }, 3, 1);
    sim.settle();
    let group = sim.groups[0];
    let (leader, _) = sim.leader(group).unwrap();
    let others: Vec<NodeId> = sim.nodes.keys().copied().filter(|node| *node != leader).collect();
    sim.network.lock().unwrap().isolate(leader, others.into_iter());
    let mut proposed = 0;
    // The limit is reached well before the leader notices that it is isolated.
    while sim.clients.history.lock().refused == 0 {
        assert!(proposed < 1000, "there is no bound");
        (0..20).for_each(|_| sim.write_to(group, leader));
        proposed += 20;
        sim.step();
    }
    sim.network.lock().unwrap().mend();
    sim.settle();
    let refused = sim.clients.history.lock().refused;
    assert!(refused < proposed / 2, "{refused} of {proposed} were refused");
    sim.write_to(group, sim.leader(group).unwrap().0);
    (0..20).for_each(|_| sim.step());
    assert_eq!(sim.clients.history.lock().refused, refused, "it refuses still");
}

/// Three nodes, one of which missed more entries than the log retains. Returns the leader and the
/// lagging node.
fn far_behind(seed: u64) -> (Sim, NodeId, NodeId) {
    let mut sim = Sim::new(seed, Climate { quiesce_after_ticks: 0, ..CALM }, 3, 1);
    sim.settle();
    let group = sim.groups[0];
    let (leader, _) = sim.leader(group).unwrap();
    let away = sim.nodes.keys().copied().find(|node| *node != leader).unwrap();
    sim.crash(away);
    write_slowly(&mut sim, leader, 300);
    (sim, leader, away)
}

/// Waits until the leader has created a snapshot for the lagging follower.
fn await_snapshot(sim: &mut Sim, leader: NodeId) {
    sim.await_steps("made a snapshot", |sim| sim.nodes[&leader].machine.held() > 0);
}

/// Proposes commands, a few in each step.
fn write_slowly(sim: &mut Sim, leader: NodeId, count: usize) {
    for written in 0..count {
        sim.write_to(sim.groups[0], leader);
        if written.is_multiple_of(3) {
            sim.step();
        }
    }
}

#[test]
fn a_leader_that_goes_out_of_service_is_replaced_although_nobody_hears_it_at_first() {
    for seed in 29..39 {
        let mut sim = sleep::asleep(seed);
        let group = sim.groups[0];
        let (leader, _) = sim.leader(group).unwrap();
        sim.nodes.get_mut(&leader).unwrap().raft.as_mut().unwrap().halt(group, "a test wants it");
        // Skips the invariant checks, which forbid a halted replica.
        for _ in 0..4 {
            sim.advance();
            sim.network.lock().unwrap().drop_sent_by(leader);
        }
        let (status, _) = sim.nodes[&leader].status(group).unwrap();
        assert!(status.halted.is_some());
        assert_eq!((status.role, status.leader), (Role::Follower, None));
        let is_led = |sim: &Sim| {
            sim.nodes.iter().any(|(id, node)| *id != leader && node.leads_settled(group))
        };
        let until = sim.now + 10 * sim.config().election_timeout();
        while !is_led(&sim) {
            assert!(sim.now < until, "nobody took over:\n{}", sim.picture());
            sim.advance();
        }
    }
}

/// One of the two replicas with the committed entries is restored to an older state, and forms a
/// majority with the third. The other one detects the conflict.
#[test]
fn a_group_whose_logs_contradict_each_other_stops_and_says_who_knows_what() {
    for seed in 0..30 {
        let mut sim = Sim::new(seed, Climate { quiesce_after_ticks: 0, ..CALM }, 3, 1);
        sim.settle();
        let group = sim.groups[0];
        let (leader, before) = sim.leader(group).unwrap();
        let mut others = sim.nodes.keys().copied().filter(|node| *node != leader);
        let (older, away) = (others.next().unwrap(), others.next().unwrap());
        sim.crash(away);
        let (log, restore) = (sim.nodes[&older].log.image(), sim.nodes[&older].machine.image());
        write_slowly(&mut sim, leader, 12);
        sim.await_steps("applied it all", |sim| {
            let applied = |node: NodeId| sim.nodes[&node].statuses(&sim.groups)[0].applied;
            applied(leader) > before.commit.next() && applied(leader) == applied(older)
        });
        [leader, older].into_iter().for_each(|node| sim.crash(node));
        // Drains messages in flight, which would reveal the data loss to the restored replica.
        (0..20).for_each(|_| sim.advance());
        log(&sim.nodes[&older].log);
        restore(&sim.nodes[&older].machine);
        [older, away].into_iter().for_each(|node| sim.start(node));
        // From here on the invariants are broken, and so is the history.
        *sim.clients.history.lock() = History::default();
        let advance = |sim: &mut Sim, is_so: &dyn Fn(&Sim) -> bool| {
            for _ in 0..4000 {
                sim.advance();
                if is_so(sim) {
                    return;
                }
            }
            panic!("seed {seed}:\n{}", sim.picture());
        };
        advance(&mut sim, &|sim| [older, away].iter().any(|n| sim.nodes[n].leads_settled(group)));
        let (new_leader, _) = sim.leader(group).unwrap();
        // Shorter than the log that was lost, or longer.
        (0..seed).for_each(|_| sim.write_to(group, new_leader));
        (0..50).for_each(|_| sim.advance());
        sim.start(leader);
        let statuses = |sim: &Sim| -> Vec<_> {
            sim.nodes.values().map(|node| node.status(group).unwrap().0).collect()
        };
        advance(&mut sim, &|sim| statuses(sim).iter().all(|status| status.disputed));
        for status in statuses(&sim) {
            let reason = status.halted.unwrap();
            assert!(reason.contains(&format!("on node {leader} knows entry")), "{reason}");
            assert!(reason.contains(&format!("on node {new_leader} has ")), "{reason}");
        }
    }
}

/// A replica that installs a snapshot keeps its lease promise not to vote for another leader.
#[test]
fn a_snapshot_does_not_end_what_its_receiver_promised() {
    for seed in 0..100 {
        let (mut sim, leader, away) = far_behind(seed);
        let third = sim.nodes.keys().copied().find(|node| ![leader, away].contains(node)).unwrap();
        sim.await_steps("caught up", |sim| {
            let applied = |node| sim.nodes[&node].machine.applied(sim.groups[0]).applied.index;
            applied(third) == applied(leader)
        });
        sim.start(away);
        await_snapshot(&mut sim, leader);
        // The third node has a complete log, and campaigns as soon as it can.
        sim.network.lock().unwrap().isolate(leader, [third].into_iter());
        (0..400).for_each(|_| sim.step());
        sim.settle();
    }
}
