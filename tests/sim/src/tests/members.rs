//! Voters that are replaced while something fails.

use raft_lite::{GroupId, Membership, MembershipChange, ReplicaId};

use super::*;

/// The first group's initial replica on the node with this number.
fn replica(sim: &Sim, number: u64) -> ReplicaId {
    sim.meta.shards[&GroupId(1)].membership.replica_on(node(number)).unwrap()
}

/// Nodes with one group, of which the first `founders` have a replica.
fn cluster(seed: u64, nodes: u64, founders: u64) -> (Sim, GroupId) {
    let mut sim = Sim::new(seed, Climate { founders, quiesce_after_ticks: 0, ..CALM }, nodes, 1);
    sim.settle();
    let group = sim.groups[0];
    (sim, group)
}

/// Retries a membership change until the leader has applied it.
fn change(sim: &mut Sim, group: GroupId, change: &MembershipChange) {
    let before = members(sim, group).unwrap();
    let after = before.after(change).unwrap();
    for step in 0..8000 {
        if step % 50 == 0
            && let Some((leader, _)) = sim.leader(group)
        {
            sim.change(group, leader, change.clone());
        }
        sim.step();
        if members(sim, group).is_some_and(|now| now == after) {
            return;
        }
    }
    panic!("the members were not changed:\n{}", sim.picture());
}

/// The members as the leader's state has them.
fn members(sim: &Sim, group: GroupId) -> Option<Membership> {
    let (leader, _) = sim.leader(group)?;
    Some(sim.nodes[&leader].machine.record(group)?.membership.clone())
}

/// Adds a learner on a node, and waits until it can become a voter.
fn add_learner(sim: &mut Sim, group: GroupId, node: NodeId) -> u64 {
    let members = members(sim, group).unwrap();
    let replica = members.next_replica.0;
    let joining = sim.joining(node, &members);
    change(sim, group, &joining);
    for _ in 0..8000 {
        sim.step();
        let progress = sim.progress(group);
        if progress.iter().any(|member| member.replica.0 == replica && member.is_caught_up) {
            return replica;
        }
    }
    panic!("the learner did not catch up:\n{}", sim.picture());
}

fn replace(new: u64, old: ReplicaId) -> MembershipChange {
    MembershipChange { promote: vec![new], remove: vec![old.0], ..Default::default() }
}

#[test]
fn a_change_of_members_from_an_earlier_epoch_is_refused() {
    let (mut sim, group) = cluster(0, 5, 3);
    let earlier = sim.leader(group).unwrap().1.epoch;
    add_learner(&mut sim, group, node(4));
    let (leader, before) = (sim.leader(group).unwrap().0, members(&sim, group).unwrap());
    let joining = sim.joining(node(5), &before);
    sim.with_raft(leader, |raft| raft.change_members(group, earlier, joining, Box::new(drop)));
    for _ in 0..2000 {
        sim.step();
    }
    assert_eq!(members(&sim, group), Some(before));
}

/// Transfers leadership to a replica.
fn hand_over(sim: &mut Sim, group: GroupId, to: ReplicaId) {
    for step in 0..8000 {
        match sim.leader(group) {
            Some((_, status)) if status.replica == to => return,
            Some((leader, _)) if step % 50 == 0 => {
                sim.with_raft(leader, |raft| raft.transfer_leader(group, to));
            }
            _ => {}
        }
        sim.step();
    }
    panic!("the leadership was not handed over:\n{}", sim.picture());
}

/// One of three voters is replaced, and another old voter is lost as soon as the change begins. The
/// leader is the replaced voter if `removes_leader`, and otherwise the lost one.
fn lose_an_old_voter(seed: u64, removes_leader: bool) {
    let (mut sim, group) = cluster(seed, 4, 3);
    let new = add_learner(&mut sim, group, node(4));
    let (old, lost) = (replica(&sim, 1), node(2));
    let other = replica(&sim, 2);
    hand_over(&mut sim, group, if removes_leader { old } else { other });
    change(&mut sim, group, &replace(new, old));
    (0..seed % 8).for_each(|_| sim.step());
    sim.crash(lost);
    sim.lost = Some(lost);
    sim.settle();
    sim.check_history();
    assert_eq!(sim.nodes[&node(1)].machine.replica(group), None);
}

#[test]
fn two_new_voters_of_three_have_a_leader_although_an_old_one_is_gone_for_good() {
    (0..40).for_each(|seed| lose_an_old_voter(seed, seed % 2 == 0));
}

/// One of three voters is replaced. The leader informs the replaced voter, and is lost before any
/// of the new voters knows.
pub(super) fn lose_the_one_who_knows(seed: u64) {
    let (mut sim, group) = cluster(seed, 4, 3);
    let new = add_learner(&mut sim, group, node(4));
    let (old, leading) = (replica(&sim, 1), replica(&sim, 3));
    hand_over(&mut sim, group, leading);
    change(&mut sim, group, &replace(new, old));
    let leader = node(3);
    sim.await_steps("left the old members", |sim| {
        let record = sim.nodes[&leader].machine.record(group).unwrap();
        record.membership.was_removed(old)
    });
    for other in [2, 4].map(node) {
        sim.network.lock().unwrap().cut(leader, other);
    }
    (0..30).for_each(|_| sim.step());
    sim.crash(leader);
    sim.lost = Some(leader);
    sim.settle();
    sim.check_history();
}

#[test]
fn a_removed_voter_stays_until_a_majority_of_the_new_ones_know_that_it_was() {
    (0..40).for_each(lose_the_one_who_knows);
}

/// The second of two voters leads, the first is removed, and the second restarts as soon as
/// that has begun.
#[test]
fn the_only_replica_of_a_group_moves_although_its_new_node_restarts() {
    for seed in 0..40 {
        let (mut sim, group) = cluster(seed, 2, 2);
        let (old, leading) = (replica(&sim, 1), replica(&sim, 2));
        let remove = MembershipChange { remove: vec![old.0], ..Default::default() };
        hand_over(&mut sim, group, leading);
        change(&mut sim, group, &remove);
        sim.crash(node(2));
        (0..seed % 60).for_each(|_| sim.step());
        sim.start(node(2));
        sim.settle();
        sim.check_history();
        assert_eq!(sim.nodes[&node(1)].machine.replica(group), None);
    }
}

/// A voter knows of a change of members that it has not applied when it is cut off, together
/// with a replica that the change removed: by the old members the two are a majority.
pub(super) fn strand_voters(seed: u64) {
    let (mut sim, group) = cluster(seed, 4, 3);
    let new = add_learner(&mut sim, group, node(4));
    let (old, leading) = (replica(&sim, 1), replica(&sim, 3));
    hand_over(&mut sim, group, leading);
    let (removed, slow, leader) = (node(1), node(2), node(3));
    let until = sim.now + Duration::from_secs(3);
    sim.crash(slow);
    sim.start(slow);
    sim.nodes.get_mut(&slow).unwrap().rest_applier_until(until);
    sim.change(group, leader, replace(new, old));
    let is_over = |sim: &Sim| {
        let record = sim.nodes[&leader].machine.record(group).unwrap();
        record.membership.was_removed(old)
    };
    for _ in 0..400 {
        sim.step();
        if is_over(&sim) {
            break;
        }
    }
    let mut network = sim.network.lock().unwrap();
    network.drop_sent_by(leader);
    for cut_off in [removed, slow] {
        network.isolate(cut_off, [leader, node(4)].into_iter());
    }
    drop(network);
    while sim.now < until {
        sim.propose();
        sim.read();
        sim.step();
    }
    sim.settle();
    sim.check_history();
}

#[test]
fn a_voter_leads_nobody_before_it_has_applied_a_change_of_members() {
    (0..40).for_each(strand_voters);
}

#[test]
fn a_leader_whose_heir_does_not_take_over_has_a_lease_again() {
    for seed in 0..20 {
        let mut sim = Sim::new(seed, Climate { quiesce_after_ticks: 0, ..CALM }, 3, 1);
        sim.settle();
        let group = sim.groups[0];
        let (leader, before) = sim.leader(group).unwrap();
        let voters = &before.membership.voters;
        let (heir, _) = voters.iter().find(|(_, node)| **node != leader).unwrap();
        let holds_lease = |sim: &Sim| {
            let node = &sim.nodes[&leader];
            node.status(group).is_some_and(|(_, holds)| holds)
        };
        sim.with_raft(leader, |raft| raft.transfer_leader(group, *heir));
        sim.await_steps("gave the lease up", |sim| !holds_lease(sim));
        // The transfer's target never gets the message.
        sim.network.lock().unwrap().drop_sent_by(leader);
        let until = sim.now + 3 * sim.config().election_timeout();
        while !holds_lease(&sim) {
            assert!(sim.now < until, "seed {seed}: there is no lease:\n{}", sim.picture());
            if seed % 2 == 1 {
                sim.write_to(group, leader);
            }
            sim.step();
        }
        let (_, after) = sim.leader(group).unwrap();
        assert_eq!((after.replica, after.term.0), (before.replica, before.term.0 + 1));
    }
}

/// A lagging voter loses its disk, with its votes and acknowledgements, around the time the leader
/// offers it a snapshot. The snapshot must not recreate the voter.
pub(super) fn lose_a_disk(seed: u64) {
    let (mut sim, leader, lost) = far_behind(seed);
    let group = sim.groups[0];
    sim.network.lock().unwrap().most_delay = Duration::from_millis(150);
    sim.start(lost);
    await_snapshot(&mut sim, leader);
    // Depending on the seed, the offer is unsent, in flight or delivered.
    (0..seed % 40).for_each(|_| sim.step());
    sim.wipe(lost);
    sim.start(lost);
    for _ in 0..600 {
        sim.step();
        assert_eq!(sim.nodes[&lost].machine.replica(group), None, "it votes again");
    }
}

#[test]
fn a_voter_that_lost_its_disk_is_not_made_anew() {
    (0..40).for_each(lose_a_disk);
}
