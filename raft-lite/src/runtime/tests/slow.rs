//! Groups whose commands are expensive.

use super::*;

#[test]
fn an_expensive_group_holds_up_no_other_and_keeps_its_order_when_it_returns() {
    let fixture = start();
    let write = |group| {
        assert_eq!(fixture.propose(group, &[b"a"]).recv_timeout(PATIENCE).unwrap(), echo(&[b"a"]));
    };
    write(1);
    write(2);
    fixture.machine.expensive.lock().push(GroupId(1));
    let gate = fixture.machine.slow_gate.write();
    let slow = fixture.propose(1, &[SLOW]);
    // After two rounds the applier has certainly seen what was proposed before.
    write(2);
    write(2);

    fixture.machine.expensive.lock().clear();
    let later = fixture.propose(1, &[b"later"]);
    write(2);
    write(2);
    assert!(later.try_recv().is_err(), "it overtook the slow command");
    drop(gate);
    assert_eq!(slow.recv_timeout(PATIENCE).unwrap(), echo(&[SLOW]));
    assert_eq!(later.recv_timeout(PATIENCE).unwrap(), echo(&[b"later"]));
    write(1);
}
