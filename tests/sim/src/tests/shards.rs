//! Groups that are split and merged.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use raft_kv_topology::{
    Allowance, MergeId, Phase, ShardChange, ShardRecord,
    meta::{Begin, Change, MergeRequest, Origin, Outcome, Request},
};
use raft_lite::{CommandOutcome, GroupId, Index, MembershipChange, RequestError};

use super::*;

/// A storm in which groups are split and merged all the time, changes of shards come
/// late and again, and some nodes take long to apply changes.
pub(super) fn shuffle_shards(seed: u64, lease_reads: bool) -> Summary {
    let climate = Climate {
        propose: 0.3,
        read: 0.6,
        split: 0.1,
        merge: 0.3,
        control: 0.8,
        control_deposed: 0.005,
        control_reads: 0.05,
        control_cancels: 0.003,
        control_wavers: 0.3,
        control_late: 0.02,
        orders_again: 0.3,
        reboot: 0.002,
        cut: 0.004,
        mend: 0.02,
        pause: 0.004,
        disturb: 0.01,
        slowest_aside: 0.01,
        loss: 0.05,
        lease_reads,
        quiesce_after_ticks: 0,
        ..CALM
    };
    let mut sim = Sim::new(seed, climate, 3, 2);
    sim.storm(1500);
    sim.settle();
    sim.check_history();
    sim.check_slots();
    sim.summary()
}

/// The source's plugin changes between prepare and freeze. An absorb would be refused and the merge
/// rolled back, and a replica that applied the absorb after that would halt.
#[test]
fn no_absorb_is_proposed_for_a_source_whose_plugin_changed_meanwhile() {
    let (mut sim, _, _) = three(1);
    let (target, source) = (sim.groups[0], split(&mut sim));
    sim.settle();
    let name = |group: GroupId| sim.meta.shards[&group].name.clone();
    let request = Request::Merge(MergeRequest { shard: name(target), sources: vec![name(source)] });
    let begin = Change::Begin(Begin::new(request, 0, &Origin::Operator));
    let id = sim.tell_meta(begin).unwrap().begun();
    sim.await_steps("aligned", |sim| sim.meta.operations[&id].kind.step_name() == "prepare");
    // The controller pauses, and then finds the target prepared.
    sim.climate.control = 0.0;
    let (merge, nodes) =
        (sim.meta.operations[&id].merge(), sim.meta.nodes.keys().cloned().collect());
    change(&mut sim, target, &ShardChange::Prepare { merge, nodes });
    let (plugin, allowance) = ([1; 32], Allowance::default());
    change(
        &mut sim,
        source,
        &ShardChange::Activate {
            plugin,
            allowance,
            config: Default::default(),
            force: false,
            restores: None,
        },
    );
    sim.await_steps("changed", |sim| {
        let shards = &sim.meta.shards;
        shards[&target].phase == (Phase::Prepared { merge }) && shards[&source].plugin == plugin
    });
    sim.climate.control = 1.0;
    sim.await_steps("ended the merge", |sim| {
        let mut records = sim.nodes.values().filter_map(|node| node.machine.record(source));
        assert!(records.all(|record| !record.is_frozen()), "the source is frozen for an absorb");
        sim.meta.operations[&id].outcome == Outcome::RolledBack
    });
}

/// A deposed leader that still sees the target as prepared must not cancel the finished merge.
#[test]
fn a_target_is_released_only_at_the_epoch_at_which_it_was_seen_prepared() {
    let (mut sim, _, _) = three(1);
    let target = sim.groups[0];
    let (source, absorb) = ready_to_absorb(&mut sim);
    let (deposed, _) = sim.leader(target).unwrap();
    // It runs no round, so it never hears of its successor.
    sim.nodes.get_mut(&deposed).unwrap().speed = 0.0;
    sim.await_steps("elected another leader", |sim| {
        sim.nodes.iter().any(|(id, node)| *id != deposed && node.leads_settled(target))
    });
    change(&mut sim, target, &absorb);
    sim.await_steps("absorbed", |sim| {
        sim.nodes.values().any(|node| node.machine.replica(source).is_none())
    });
    assert!(sim.nodes[&deposed].leads_settled(target), "it has noticed");
    // The invariants fail if its cancellation takes effect.
    sim.climate.duties = 1.0;
    (0..100).for_each(|_| sim.step());
    sim.settle();
    assert_eq!(sim.groups, [target]);
}

#[test]
fn groups_that_are_split_and_merged_break_nothing() {
    let mut sum = Summary::default();
    (0..share(80)).for_each(|seed| sum += shuffle_shards(seed, seed.is_multiple_of(2)));
    assert!(
        sum.splits > share(200) && sum.merges > share(100) && sum.cancelled > share(100),
        "{sum:?}"
    );
}

/// A storm in which they also move from node to node meanwhile, and some replicas fall so
/// far behind that they are given snapshots.
fn move_shards(seed: u64) -> Summary {
    let climate = Climate {
        propose: 0.8,
        read: 0.3,
        change_members: 0.05,
        split: 0.1,
        merge: 0.3,
        control: 0.8,
        control_reads: 0.2,
        crash: 0.002,
        cut: 0.005,
        mend: 0.01,
        pause: 0.004,
        disturb: 0.01,
        slowest_aside: 0.03,
        loss: 0.05,
        quiesce_after_ticks: 0,
        ..CALM
    };
    let mut sim = Sim::new(seed, climate, 4, 2);
    sim.storm(2000);
    sim.settle();
    sim.check_history();
    sim.check_slots();
    sim.summary()
}

#[test]
fn groups_that_are_split_and_merged_and_moved_break_nothing() {
    let mut sum = Summary::default();
    (0..share(50)).for_each(|seed| sum += move_shards(seed));
    assert!(sum.merges > share(50) && sum.left > share(100), "{sum:?}");
}

/// Three nodes with one group, its leader, and another node.
fn three(seed: u64) -> (Sim, NodeId, NodeId) {
    let mut sim = Sim::new(seed, Climate { quiesce_after_ticks: 0, ..CALM }, 3, 1);
    sim.settle();
    let (leader, _) = sim.leader(sim.groups[0]).unwrap();
    let other = sim.nodes.keys().copied().find(|node| *node != leader).unwrap();
    (sim, leader, other)
}

/// Proposes a shard change at the leader.
fn change(sim: &mut Sim, group: GroupId, change: &ShardChange) {
    let (leader, _) = sim.leader(group).unwrap();
    let record = sim.nodes[&leader].machine.record(group).unwrap();
    sim.order(None, leader, &record, change);
}

/// Splits half of the first group's slots off.
fn split(sim: &mut Sim) -> GroupId {
    sim.begin_split();
    let operation = sim.meta.operations.values().next_back().unwrap();
    let (child, (name, slots)) =
        (operation.kind.child().unwrap(), operation.kind.new_shard().unwrap());
    let (name, slots) = (name.to_owned(), slots.to_vec());
    change(sim, sim.groups[0], &ShardChange::Split { child, name, slots });
    child
}

#[test]
fn a_child_has_a_leader_a_few_round_trips_after_its_parent_was_split() {
    for seed in 0..20 {
        let (mut sim, leader, _) = three(seed);
        sim.nodes.values_mut().for_each(|node| (node.speed, node.aside_speed) = (1.0, 1.0));
        sim.network.lock().unwrap().most_delay = Duration::from_millis(4);
        let child = split(&mut sim);
        let began = sim.now;
        sim.await_steps("split", |sim| sim.nodes[&leader].leads_settled(child));
        let took = sim.now - began;
        // The child elects a leader without waiting for an election timeout.
        assert!(took < sim.config().election_timeout(), "seed {seed}: it took {took:?}");
        sim.settle();
        sim.check_slots();
    }
}

#[test]
fn a_replica_that_is_born_after_the_others_needs_no_snapshot() {
    for seed in 0..20 {
        let (mut sim, leader, slow) = three(seed);
        // Its node expects the replica for one election timeout: the others have to be quicker.
        sim.nodes.values_mut().for_each(|node| (node.speed, node.aside_speed) = (1.0, 1.0));
        let child = split(&mut sim);
        sim.nodes.get_mut(&slow).unwrap().aside_speed = 0.0;
        sim.await_steps("split", |sim| sim.nodes[&leader].leads_settled(child));
        // Lets the leader send its entries to the slow node and process the responses.
        (0..15).for_each(|_| sim.step());
        assert_eq!(sim.nodes[&slow].machine.replica(child), None);
        sim.settle();
        sim.check_slots();
        let installed: u64 = sim.nodes.values().map(|node| node.machine.installed()).sum();
        assert_eq!(installed, 0, "seed {seed}");
    }
}

#[test]
fn a_voter_that_no_split_will_make_here_votes_and_gets_a_snapshot() {
    for seed in 0..10 {
        let (mut sim, leader, away) = three(seed);
        let group = sim.groups[0];
        sim.crash(away);
        let child = split(&mut sim);
        sim.await_steps("split", |sim| sim.nodes[&leader].leads_settled(child));
        // Enough writes that the absent node needs a snapshot, and never applies the split.
        for written in 0..300 {
            sim.write_to(group, leader);
            if written % 3 == 0 {
                sim.step();
            }
        }
        let third = sim.nodes.keys().copied().find(|node| ![leader, away].contains(node)).unwrap();
        sim.await_steps("applied it all", |sim| {
            let applied = |node: NodeId| sim.nodes[&node].machine.applied(group).applied.index;
            applied(third) == applied(leader)
        });
        // The child has one replica left, which can not lead alone.
        sim.crash(leader);
        sim.start(away);
        sim.await_steps("elected", |sim| sim.nodes[&third].leads_settled(child));
        assert!(sim.nodes[&away].machine.installed() > 0, "it saw the split");
        sim.await_steps("came", |sim| sim.nodes[&away].machine.replica(child).is_some());
        sim.settle();
        sim.check_slots();
    }
}

/// Splits the first group, prepares it and freezes its child on all nodes, without an operation. Gives
/// the child, and the change that absorbs it.
fn ready_to_absorb(sim: &mut Sim) -> (GroupId, ShardChange) {
    let (target, merge) = (sim.groups[0], MergeId(1));
    let (leader, _) = sim.leader(target).unwrap();
    let source = split(sim);
    sim.await_steps("split", |sim| sim.nodes[&leader].leads_settled(source));
    sim.settle();
    let nodes: BTreeSet<String> = sim.meta.nodes.keys().cloned().collect();
    // Background duties would roll back a merge that has no operation.
    sim.climate.duties = 0.0;
    change(sim, target, &ShardChange::Prepare { merge, nodes: nodes.clone() });
    change(sim, source, &ShardChange::Freeze { merge, target, nodes });
    let frozen = |node: &SimNode, group| match node.machine.record(group)?.phase {
        Phase::Frozen(frozen) => Some(frozen),
        _ => None,
    };
    sim.await_steps("froze", |sim| {
        let is_prepared = |record: Arc<ShardRecord>| record.phase == Phase::Prepared { merge };
        sim.nodes.values().all(|node| {
            frozen(node, source).is_some() && node.machine.record(target).is_some_and(is_prepared)
        })
    });
    let frozen_at = frozen(&sim.nodes[&leader], source).unwrap().index;
    (source, ShardChange::Absorb { merge, source, frozen_at })
}

/// One of three nodes is away while a merge is carried out, and gets a snapshot of the target.
pub(super) fn go_with_snapshot(seed: u64) {
    let (mut sim, leader, away) = three(seed);
    let target = sim.groups[0];
    let (source, absorb) = ready_to_absorb(&mut sim);
    sim.crash(away);
    change(&mut sim, target, &absorb);
    sim.await_steps("absorbed", |sim| sim.nodes[&leader].machine.replica(source).is_none());
    let (leader, _) = sim.leader(target).unwrap();
    write_slowly(&mut sim, leader, 300);
    sim.await_steps("truncated the log", |sim| {
        let log = |node: NodeId| sim.nodes[&node].log_state(target).unwrap();
        log(leader).start.index > log(away).last.index
    });
    sim.start(away);
    assert!(sim.nodes[&away].machine.replica(source).is_some(), "it waits for its target");
    sim.settle();
    assert_eq!(sim.summary().went_with_snapshot, 1, "seed {seed}");
    assert_eq!(sim.groups, [target]);
    sim.check_history();
    sim.check_slots();
}

#[test]
fn a_source_goes_with_a_snapshot_of_the_target_that_absorbed_it() {
    (0..10).for_each(go_with_snapshot);
}

type Answer = Arc<Mutex<Option<Result<Vec<CommandOutcome>, RequestError>>>>;

/// Proposes to remove a node's replica. Gives the answer, once there is one.
fn remove(sim: &mut Sim, leader: NodeId, node: NodeId) -> Answer {
    let group = sim.groups[0];
    let record = sim.nodes[&leader].machine.record(group).unwrap();
    let removed = record.membership.replica_on(node).unwrap().0;
    let change = MembershipChange { remove: vec![removed], ..Default::default() };
    let answer = Answer::default();
    let given = Arc::clone(&answer);
    let reply = Box::new(move |result| *given.lock().unwrap() = Some(result));
    sim.with_raft(leader, |raft| raft.change_members(group, record.epoch, change, reply));
    answer
}

#[test]
fn a_change_that_found_no_room_bars_no_later_one() {
    let mut found_no_room = 0;
    for seed in 0..60 {
        let (mut sim, leader, other) = three(seed);
        let group = sim.groups[0];
        let others = sim.nodes.keys().copied().filter(|node| *node != leader);
        let others: Vec<NodeId> = others.collect();
        sim.network.lock().unwrap().isolate(leader, others.into_iter());
        for burst in [20, 1] {
            let before = sim.clients.history.lock().refused;
            while sim.clients.history.lock().refused == before {
                (0..burst).for_each(|_| sim.write_to(group, leader));
                sim.step();
            }
        }
        let first = remove(&mut sim, leader, other);
        sim.step();
        if *first.lock().unwrap() != Some(Err(RequestError::Overloaded)) {
            continue;
        }
        found_no_room += 1;
        sim.network.lock().unwrap().mend();
        sim.await_steps("caught up", |sim| {
            let applied = |node: NodeId| sim.nodes[&node].machine.applied(group).applied.index;
            let last = sim.nodes[&leader].log_state(group).unwrap().last.index;
            applied(other) == last && applied(leader) == last
        });
        let (leader, _) = sim.leader(group).unwrap();
        let second = remove(&mut sim, leader, other);
        (0..100).for_each(|_| sim.step());
        let answer = second.lock().unwrap().take();
        assert!(matches!(answer, Some(Ok(_))), "seed {seed}: {answer:?}");
    }
    assert!(found_no_room > 0);
}

/// Hands a change to the leader at once. Gives the answer, once there is one.
fn propose(sim: &mut Sim, leader: NodeId, group: GroupId, change: &ShardChange) -> Answer {
    let epoch = sim.nodes[&leader].machine.record(group).unwrap().epoch;
    let answer = Answer::default();
    let given = Arc::clone(&answer);
    let reply = Box::new(move |result| *given.lock().unwrap() = Some(result));
    sim.with_raft(leader, |raft| raft.change_group(group, epoch, change.encode(), reply));
    answer
}

#[test]
fn changes_that_are_repeated_in_vain_do_not_starve_an_unfreeze() {
    for seed in 0..12 {
        let (mut sim, _, _) = three(seed);
        let target = sim.groups[0];
        let (frozen, _) = ready_to_absorb(&mut sim);
        let (leader, _) = sim.leader(frozen).unwrap();
        let thawed = (0..200).any(|_| {
            // A frozen shard answers these with `Busy`, and stays at its epoch.
            for merge in (2..=2 + seed % 3).map(MergeId) {
                propose(&mut sim, leader, frozen, &ShardChange::Cancel { merge, source: target });
            }
            propose(&mut sim, leader, frozen, &ShardChange::Unfreeze { merge: MergeId(1) });
            sim.step();
            !sim.nodes[&leader].machine.record(frozen).unwrap().is_frozen()
        });
        assert!(thawed, "seed {seed}:\n{}", sim.picture());
    }
}

#[test]
fn few_changes_wait_for_their_turn_and_only_while_their_leader_leads() {
    let (mut sim, leader, _) = three(1);
    let group = sim.groups[0];
    let others = sim.node_ids().into_iter().filter(|node| *node != leader);
    sim.network.lock().unwrap().isolate(leader, others);
    let changes = (1..=12).map(|merge| ShardChange::Unfreeze { merge: MergeId(merge) });
    let answers = Vec::from_iter(changes.map(|change| propose(&mut sim, leader, group, &change)));
    sim.await_steps("answered all", |_| answers.iter().all(|it| it.lock().unwrap().is_some()));
    for (place, answer) in answers.iter().enumerate() {
        match (place, answer.lock().unwrap().take().unwrap()) {
            (0, Err(RequestError::OutcomeUnknown(_)))
            | (1..=8, Err(RequestError::NotLeader { .. }))
            | (9.., Err(RequestError::Refused(_))) => {}
            unexpected => panic!("{unexpected:?}"),
        }
    }
}

/// Writes wait for that election, and it waits for the whole log to be applied.
#[test]
fn no_change_delays_the_election_after_a_failed_transfer() {
    for seed in 0..12 {
        let (mut sim, leader, other) = three(seed);
        let group = sim.groups[0];
        let (_, before) = sim.leader(group).unwrap();
        let unprepared = |merge| {
            let (merge, source, frozen_at) = (MergeId(merge), GroupId(9), Index(1));
            ShardChange::Absorb { merge, source, frozen_at }
        };
        // The first change outlasts the transfer.
        let until = sim.now + 2 * sim.config().election_timeout();
        sim.nodes.get_mut(&leader).unwrap().rest_applier_until(until);
        propose(&mut sim, leader, group, &unprepared(1));
        (0..5).for_each(|_| sim.step());
        sim.network.lock().unwrap().cut(leader, other);
        let to = before.membership.replica_on(other).unwrap();
        sim.with_raft(leader, |raft| raft.transfer_leader(group, to));
        let last = sim.nodes[&leader].log_state(group).unwrap().last;
        let is_elected = (0..400).any(|_| {
            propose(&mut sim, leader, group, &unprepared(2));
            sim.step();
            let now = sim.nodes[&leader].log_state(group).unwrap().last;
            assert!(now == last || now.term > last.term, "seed {seed}: {now:?} after {last:?}");
            now.term > last.term
        });
        assert!(is_elected, "seed {seed}:\n{}", sim.picture());
    }
}
