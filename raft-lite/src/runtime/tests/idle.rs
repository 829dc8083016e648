//! An idle node avoids needless wake-ups.

use super::*;
use crate::message::SignOfLife;

#[test]
fn a_sign_of_life_is_heard_without_a_worker() {
    let fixture = start();
    fixture.raft.shutdown();
    let sign = RaftMessage::sign_of_life(SignOfLife::default());
    assert!(fixture.raft.liveness.is_silent(NodeId(2)));
    fixture.raft.deliver(NodeId(2), vec![sign]);
    assert!(!fixture.raft.liveness.is_silent(NodeId(2)));
}

/// Each call of a group's observer.
fn observe(fixture: &Fixture, group: u64) -> mpsc::Receiver<()> {
    let (sender, calls) = mpsc::channel();
    fixture.raft.observe(GroupId(group), move || sender.send(()).unwrap_or(()));
    calls
}

/// Waits for a condition, and looks at it only after a call.
fn await_told(calls: &mpsc::Receiver<()>, holds: impl Fn() -> bool) {
    loop {
        calls.recv_timeout(PATIENCE).expect("the observer is told");
        if holds() {
            return;
        }
    }
}

#[test]
fn an_observer_is_told_of_a_later_replica_that_leads_and_goes() {
    let fixture = start();
    let calls = observe(&fixture, 3);
    fixture.change(1, 1, 3).unwrap();
    await_told(&calls, || fixture.raft.leads(GroupId(3)));
    fixture.change(1, 2, 3).unwrap();
    await_told(&calls, || fixture.raft.status(GroupId(3)).is_none());
}

#[test]
fn an_observer_is_told_of_a_halt_and_not_of_writes() {
    let fixture = start();
    fixture.await_led(1, true);
    let calls = observe(&fixture, 1);
    fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE).unwrap().unwrap();
    assert!(calls.try_recv().is_err());
    // No worker is left that would tell of the lost leadership.
    fixture.raft.shutdown();
    fixture.raft.halt(GroupId(1), ReplicaId(1), "a test halts it");
    assert!(calls.try_recv().is_ok());
    assert!(!fixture.raft.leads(GroupId(1)));
}
