//! Structural changes, and groups that come and go.

use super::*;

#[test]
fn a_change_takes_effect_at_its_epoch_only() {
    let fixture = start();
    fixture.await_led(1, true);
    assert!(matches!(fixture.change(1, 2, 3), Err(RequestError::Refused(_))));
    assert_eq!(fixture.change(1, 1, 3), echo(&[b""]));
    assert!(matches!(fixture.change(1, 1, 4), Err(RequestError::Refused(_))));
    assert_eq!(fixture.change(1, 2, 4), echo(&[b""]));
    // The next answer comes after the worker took the change up.
    assert!(matches!(fixture.change(1, 2, 5), Err(RequestError::Refused(_))));
    assert_eq!(fixture.raft.status(GroupId(1)).unwrap().epoch, Epoch(3));
}

#[test]
fn a_change_that_lacks_something_holds_up_no_other_group() {
    let fixture = start();
    fixture.await_led(1, true);
    fixture.await_led(2, true);
    fixture.machine.lacking.lock().insert(GroupId(1));
    let waiting = fixture.begin_change(1, 1, &[]);
    let after_it = fixture.propose(1, &[b"x"]);
    assert_eq!(fixture.change(2, 1, 3), echo(&[b""]));
    assert_eq!(waiting.try_recv(), Err(mpsc::TryRecvError::Empty));
    fixture.machine.lacking.lock().clear();
    assert_eq!(waiting.recv_timeout(PATIENCE).unwrap(), echo(&[b""]));
    assert_eq!(after_it.recv_timeout(PATIENCE).unwrap(), echo(&[b"x"]));
}

#[test]
fn what_is_born_elects_at_once_and_what_is_absorbed_is_gone_with_its_log() {
    let fixture = start();
    fixture.await_led(1, true);
    fixture.change(1, 1, 3).unwrap();
    fixture.await_led(3, true);
    let answer = fixture.propose(3, &[b"x"]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(answer, echo(&[b"x"]));
    fixture.change(1, 2, 3).unwrap();
    fixture.await_led(3, false);
    // The log is cleaned by the worker's next write, after the replica has left the registry.
    wait_until("the log is cleaned", || fixture.log.groups() == [GroupId(1), GroupId(2)]);
    // The tombstone keeps it from being recreated.
    fixture.raft.add_replica(descriptor(3, false));
    assert!(fixture.read(1).is_ok());
    assert!(fixture.raft.status(GroupId(3)).is_none());
}

#[test]
fn a_replica_of_a_group_that_is_created_can_be_added_more_than_once() {
    let fixture = start();
    fixture.raft.add_replica(descriptor(4, false));
    fixture.raft.add_replica(descriptor(4, false));
    fixture.await_led(4, true);
    let answer = fixture.propose(4, &[b"x"]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(answer, echo(&[b"x"]));
    fixture.raft.add_replica(descriptor(4, false));
    let again = fixture.propose(4, &[b"y"]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(again, echo(&[b"y"]));
}
