//! Replicas that go out of service.

use super::*;

#[test]
fn a_group_that_can_not_be_applied_halts_alone() {
    let fixture = start();
    let poisoned = fixture.propose(1, &[POISON]).recv_timeout(PATIENCE).unwrap();
    // It is in the log: a later version may be able to apply it.
    assert!(matches!(poisoned, Err(RequestError::OutcomeUnknown(_))), "{poisoned:?}");
    let later = fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE).unwrap();
    assert!(matches!(later, Err(RequestError::Unavailable(_))), "{later:?}");
    assert!(!fixture.raft.could_read(GroupId(1)));
    assert!(fixture.raft.status(GroupId(1)).unwrap().halted.unwrap().contains("poisoned"));
    let other = fixture.propose(2, &[b"x"]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(other, echo(&[b"x"]));
}

#[test]
fn entries_before_the_one_that_can_not_be_applied_are_applied() {
    let fixture = start();
    fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE).unwrap().unwrap();
    let held = fixture.machine.gate.write();
    let commit = || fixture.raft.status(GroupId(1)).unwrap().commit;
    // Each has an entry of its own; all but the first wait for the applier together.
    let propose = |payload: &'static [u8]| {
        let before = commit();
        let answer = fixture.propose(1, &[payload]);
        let began = Instant::now();
        while commit() == before {
            assert!(began.elapsed() < PATIENCE, "the entry is not committed");
            thread::yield_now();
        }
        answer
    };
    let answers = [(); 3].map(|()| propose(b"good"));
    let last_good = commit();
    let (poisoned, later) = (propose(POISON), propose(b"later"));
    drop(held);
    for answer in answers {
        assert_eq!(answer.recv_timeout(PATIENCE).unwrap(), echo(&[b"good"]));
    }
    for answer in [poisoned, later] {
        let answer = answer.recv_timeout(PATIENCE).unwrap();
        assert!(matches!(answer, Err(RequestError::OutcomeUnknown(_))), "{answer:?}");
    }
    let status = fixture.raft.status(GroupId(1)).unwrap();
    assert_eq!(status.applied, last_good);
    assert!(status.halted.unwrap().contains("poisoned"));
}

#[test]
fn a_replica_on_record_as_out_of_service_stays_out() {
    let reason = "its state is not that of the others";
    let fenced = GroupDescriptor { halted: Some(reason.to_owned()), ..descriptor(1, true) };
    let fixture = start_with(Config::default(), vec![fenced, descriptor(2, false)]);
    fixture.propose(2, &[b"x"]).recv_timeout(PATIENCE).unwrap().unwrap();
    assert!(fixture.raft.is_halted(GroupId(1)) && !fixture.raft.is_halted(GroupId(2)));
    let refused = fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(refused, Err(RequestError::Unavailable(reason.to_owned())));
}

#[test]
fn a_replica_that_lost_its_log_is_quarantined() {
    let fixture = start_with(Config::default(), vec![descriptor(1, true), descriptor(2, false)]);
    let halted = fixture.raft.status(GroupId(1)).unwrap().halted.unwrap();
    assert!(halted.contains("log is missing"), "{halted}");
    assert!(matches!(fixture.read(1), Err(RequestError::Unavailable(_))));
    assert!(fixture.read(2).is_ok());
}
