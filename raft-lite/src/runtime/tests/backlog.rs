//! The bound on committed entries that all groups of a node hand to the applier.

use super::*;

/// Far below a group's own bound.
const PAYLOAD: &[u8] = &[7; 4096];

#[test]
fn entries_beyond_the_nodes_apply_backlog_wait_in_the_log_and_are_applied_later() {
    let groups = [1, 2, 3, 4];
    let config = Config { node_apply_backlog_bytes: 8192, ..Config::default() };
    let fixture = start_with(config, groups.map(|group| descriptor(group, false)).to_vec());
    for group in groups {
        fixture.propose(group, &[b"first"]).recv_timeout(PATIENCE).unwrap().unwrap();
    }
    let raft = &fixture.raft;
    let commit_one = |group: u64| {
        let commit = || raft.status(GroupId(group)).unwrap().commit;
        let before = commit();
        let answer = fixture.propose(group, &[PAYLOAD]);
        wait_until("the entry is committed", || commit() > before);
        answer
    };
    let handed_bytes = |group: u64| raft.registry.get(GroupId(group)).unwrap().apply_backlog();

    let gate = fixture.machine.gate.write();
    let mut answers = Vec::from(groups.map(commit_one));
    wait_until("each group has a quarter", || raft.usages[0].apply_share() == 2048);
    for _ in 0..4 {
        answers.extend(groups.map(commit_one));
    }
    for bytes in groups.map(handed_bytes) {
        assert_eq!(bytes / PAYLOAD.len(), 1, "only a group's first entry found room");
    }

    drop(gate);
    for answer in answers {
        assert_eq!(answer.recv_timeout(PATIENCE).unwrap(), echo(&[PAYLOAD]));
    }
    wait_until("the bound is lifted", || raft.usages[0].apply_share() == usize::MAX);
}
