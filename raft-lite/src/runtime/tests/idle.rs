//! What spares an idle node its wake-ups.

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
