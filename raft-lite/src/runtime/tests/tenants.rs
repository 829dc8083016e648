//! Groups of several tenants. The thousands of a group's number are its tenant.

use super::*;

fn write(fixture: &Fixture, group: u64) {
    assert_eq!(fixture.propose(group, &[b"a"]).recv_timeout(PATIENCE).unwrap(), echo(&[b"a"]));
}

fn start_groups(config: Config, groups: &[u64]) -> Fixture {
    let descriptors = groups.iter().map(|group| descriptor(*group, false)).collect();
    let fixture = start_with(config, descriptors);
    groups.iter().for_each(|group| write(&fixture, *group));
    fixture
}

/// Proposes a command, and waits until it is committed in an entry of its own.
fn commit(fixture: &Fixture, group: u64, payload: &'static [u8]) -> mpsc::Receiver<Answer> {
    let index = || fixture.raft.status(GroupId(group)).unwrap().commit;
    let before = index();
    let answer = fixture.propose(group, &[payload]);
    wait_until("the entry is committed", || index() > before);
    answer
}

#[test]
fn a_tenant_that_is_stuck_in_all_its_groups_holds_up_no_other_tenant() {
    for (stuck, others) in
        [([1, 2, 3, 4], [1001, 1002, 2001, 3001]), ([1001, 1002, 1003, 1004], [1, 2, 2001, 3001])]
    {
        let fixture = start_groups(Config::default(), &[stuck, others].concat());
        *fixture.machine.expensive.lock() = [2, 1002, 2001].map(GroupId).to_vec();
        let gate = fixture.machine.slow_gate.write();
        let answers = stuck.map(|group| commit(&fixture, group, SLOW));
        for group in [others, others].concat() {
            write(&fixture, group);
            fixture.read(group).unwrap();
        }
        drop(gate);
        for answer in answers {
            assert_eq!(answer.recv_timeout(PATIENCE).unwrap(), echo(&[SLOW]));
        }
    }
}

#[test]
fn a_stuck_tenant_leaves_room_for_the_proposals_of_others() {
    let config = Config { proposal_budget_bytes: 4096, ..Config::default() };
    let fixture = start_groups(config, &[1, 1001, 1002, 2001]);
    let _gate = fixture.machine.slow_gate.write();
    let answers: Vec<_> = (0..100).map(|i| fixture.propose(1001 + i % 2, &[SLOW])).collect();
    assert_eq!(answers[99].try_recv(), Ok(Err(RequestError::Overloaded)));
    write(&fixture, 1);
    write(&fixture, 2001);
}

#[test]
fn entries_that_are_handed_over_together_and_applied_singly_get_their_own_answers() {
    let fixture = start_groups(Config { apply_backlog_bytes: 1, ..Config::default() }, &[1001]);
    fixture.machine.expensive.lock().push(GroupId(1001));
    let gate = fixture.machine.slow_gate.write();
    let answers = [SLOW, b"b", b"c", b"d"].map(|sent| (sent, commit(&fixture, 1001, sent)));
    drop(gate);
    for (sent, answer) in answers {
        assert_eq!(answer.recv_timeout(PATIENCE).unwrap(), echo(&[sent]));
    }
    assert_eq!(fixture.raft.registry.get(GroupId(1001)).unwrap().apply_backlog(), 0);
}

#[test]
fn a_removal_waits_for_its_tenants_turn_and_skips_its_replicas_backlog() {
    let fixture = start_groups(Config::default(), &[1, 1001, 1002]);
    fixture.machine.expensive.lock().push(GroupId(1002));
    write(&fixture, 1002);
    let gate = fixture.machine.slow_gate.write();
    let answer = commit(&fixture, 1002, SLOW);
    let skipped = commit(&fixture, 1001, SLOW);
    fixture.raft.remove_replica(GroupId(1001), ReplicaId(1001));
    fixture.raft.remove_replica(GroupId(1), ReplicaId(1));
    fixture.await_led(1, false);
    assert!(matches!(skipped.try_recv(), Ok(Err(RequestError::OutcomeUnknown(_)))));
    assert!(fixture.raft.status(GroupId(1001)).is_some());
    drop(gate);
    assert_eq!(answer.recv_timeout(PATIENCE).unwrap(), echo(&[SLOW]));
    fixture.await_led(1001, false);
}

#[test]
fn the_groups_of_a_tenant_that_computes_run_side_by_side_and_each_in_its_order() {
    for (groups, are_expensive) in
        [[1, 2], [1001, 1002]].into_iter().flat_map(|groups| [(groups, false), (groups, true)])
    {
        let fixture = start_groups(Config::default(), &groups);
        fixture.raft.set_apply_cores(2);
        if are_expensive {
            *fixture.machine.expensive.lock() = groups.map(GroupId).to_vec();
        }
        for _ in 0..8 {
            fixture.propose(groups[0], &[COMPUTES]).recv_timeout(PATIENCE).unwrap().unwrap();
        }
        let gate = fixture.machine.slow_gate.write();
        let _slow = commit(&fixture, groups[0], SLOW);
        let later = commit(&fixture, groups[0], b"later");
        write(&fixture, groups[1]);
        assert!(later.try_recv().is_err(), "it overtook the slow command");
        drop(gate);
        assert_eq!(later.recv_timeout(PATIENCE).unwrap(), echo(&[b"later"]));
    }
}
