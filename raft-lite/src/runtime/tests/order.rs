//! The ordering guarantees of replies.

use super::*;
use crate::{LogEntry, Proposer, Term, applier::EntryReplies};

#[test]
fn whoever_is_answered_finds_the_index_applied_and_the_new_group_announced() {
    let born = Arc::new(Mutex::new(Vec::new()));
    let announced = Arc::clone(&born);
    let notify = Box::new(move |notice| {
        if let Notice::Born(birth) = notice {
            announced.lock().push(birth.descriptor.group);
        }
    });
    let applier = Applier::new(Arc::new(Echo::default()), Arc::default(), notify);
    let group = Arc::new(descriptor(1, true).shared());
    let split = Entry {
        kind: EntryKind::Structural as i32,
        epoch: 1,
        structural: Bytes::from_static(&[9]),
        ..Entry::default()
    };
    let index = INITIAL_POSITION.index.next();
    let entry = LogEntry::new_structural(index, Term(6), split.encode().into());
    let (sender, answered) = mpsc::channel();
    let shared = Arc::clone(&group);
    let reply =
        Box::new(move |_: Answer| sender.send((born.lock().clone(), shared.applied())).unwrap());
    let reply = PendingReply::new(reply);
    applier.run_long(ApplyTask::Entries {
        group,
        entries: vec![entry],
        replies: vec![EntryReplies { index, replies: vec![(reply, 1)] }],
        bytes: 0,
        structural: true,
    });
    assert_eq!(answered.try_recv(), Ok((vec![GroupId(9)], index)));
}

#[test]
fn a_replica_that_was_removed_while_its_snapshot_was_fetched_stays_removed() {
    let machine = Arc::new(Echo::default());
    let (group, replica) = (GroupId(3), ReplicaId(3));
    machine.buried.lock().insert(group);
    let (sender, told) = mpsc::channel();
    let notify = Box::new(move |notice: Notice| sender.send(notice).unwrap());
    let applier = Applier::new(machine, Arc::default(), notify);
    let snapshot = SnapshotMeta {
        position: INITIAL_POSITION,
        membership: Membership::default(),
        data: Bytes::new(),
    };
    // The state machine would panic if it were asked to install it.
    let fetched = Bytes::new();
    assert!(!applier.run_long(ApplyTask::Install { group, replica, snapshot, fetched }));
    assert!(matches!(told.try_recv(), Ok(Notice::Installed(GroupId(3), None))));
}

/// A proposer that gave up while its proposal was queued.
struct Gone(mpsc::Sender<Answer>);

impl Proposer for Gone {
    fn answer(self: Box<Self>, outcomes: Answer) {
        self.0.send(outcomes).unwrap();
    }

    fn waits(&self) -> bool {
        false
    }
}

#[test]
fn what_nobody_waits_for_does_not_enter_the_log() {
    let fixture = start();
    assert_eq!(fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE), Ok(echo(&[b"x"])));
    let last = || fixture.raft.status(GroupId(1)).unwrap().applied;
    let before = last();
    let (sender, answered) = mpsc::channel();
    fixture.raft.propose(Proposal {
        group: GroupId(1),
        commands: vec![Command::default()],
        makes_room: false,
        output_bytes: 0,
        reply: PendingReply::new(Box::new(Gone(sender))),
    });
    assert_eq!(answered.recv_timeout(PATIENCE), Ok(Err(RequestError::Abandoned)));
    // The next proposal is not delayed, and gets the next index.
    assert_eq!(fixture.propose(1, &[b"y"]).recv_timeout(PATIENCE), Ok(echo(&[b"y"])));
    assert_eq!(last(), before.next());
}
