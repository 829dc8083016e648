//! Changes of several groups share a batch, and so a flush.

use super::*;
use crate::{LogEntry, Role, Term, applier::EntryReplies, shared::GroupShared};

/// A change that gets a batch of its own.
const LONG: &[u8] = &[99, 0];

struct Queue {
    aside: Aside,
    machine: Arc<Echo>,
    notices: mpsc::Receiver<Notice>,
}

impl Queue {
    fn new() -> Self {
        let machine = Arc::new(Echo::default());
        let (sender, notices) = mpsc::channel();
        let notify = Box::new(move |notice: Notice| sender.send(notice).unwrap());
        let applier = Applier::new(Arc::clone(&machine) as _, Arc::default(), notify);
        Queue { aside: Aside::new(applier), machine, notices }
    }

    fn put(
        &mut self,
        group: u64,
        what: &'static [u8],
    ) -> (Arc<GroupShared>, mpsc::Receiver<Answer>) {
        let group = Arc::new(descriptor(group, true).shared());
        let (kind, structural) = (EntryKind::Structural as i32, Bytes::from_static(what));
        let change = Entry { kind, epoch: 1, structural, ..Entry::default() };
        let index = INITIAL_POSITION.index.next();
        let (sender, answered) = mpsc::channel();
        let reply = Box::new(move |answer: Answer| drop(sender.send(answer)));
        let reply = PendingReply::new(reply);
        self.aside.put(ApplyTask::Entries {
            group: Arc::clone(&group),
            entries: vec![LogEntry::new_structural(index, Term(6), change.encode().into())],
            replies: vec![EntryReplies { index, replies: vec![(reply, 1)] }],
            bytes: 0,
            structural: true,
        });
        (group, answered)
    }

    /// Does one piece of work; gives the groups of each flush in it.
    fn work(&mut self) -> Vec<Vec<u64>> {
        self.aside.work();
        mem::take(&mut self.machine.flushed.lock())
    }
}

#[test]
fn changes_that_wait_share_a_flush_and_wait_for_no_long_or_parked_one() {
    let mut queue = Queue::new();
    queue.machine.lacking.lock().insert(GroupId(4));
    let changes = [(1, &[][..]), (2, LONG), (3, &[]), (4, &[]), (5, &[])];
    let answers = changes.map(|(group, what)| queue.put(group, what).1);
    assert_eq!(queue.work(), [[1, 3, 5]]);
    let applied = answers.each_ref().map(|answer| answer.try_recv() == Ok(echo(&[b""])));
    assert_eq!(applied, [true, false, true, false, true]);
    queue.put(6, &[]);
    assert_eq!(queue.work(), [[2]]);
    assert_eq!(queue.work(), [[6]]);
    assert!(queue.aside.has_parked() && !queue.aside.has_work());
}

#[test]
fn a_change_neither_joins_nor_overtakes_a_task_that_involves_one_of_its_groups() {
    let mut queue = Queue::new();
    queue.put(1, &[]);
    queue.put(2, &[1]);
    queue.aside.put(ApplyTask::Destroy { group: GroupId(3), replica: ReplicaId(3) });
    queue.put(4, &[3]);
    queue.put(5, &[6]);
    queue.put(6, &[]);
    assert_eq!(queue.work(), [[1, 5]]);
    assert_eq!(queue.work(), [[2, 6]]);
    assert!(queue.work().is_empty());
    assert_eq!(queue.work(), [[4]]);
}

#[test]
fn each_child_of_a_batch_learns_whether_its_own_parent_leads() {
    let mut queue = Queue::new();
    queue.put(1, &[11]);
    queue.put(2, &[12]).0.publish(Role::Leader, 2, 6, 6);
    assert_eq!(queue.work(), [[1, 2]]);
    let born = queue.notices.try_iter().filter_map(|notice| match notice {
        Notice::Born(birth) => Some((birth.descriptor.group.0, birth.campaigns)),
        _ => None,
    });
    assert_eq!(born.collect::<Vec<_>>(), [(11, false), (12, true)]);
}

#[test]
fn a_failed_flush_fails_all_changes_of_its_batch() {
    let mut queue = Queue::new();
    queue.machine.fails_flush.store(true, Ordering::Relaxed);
    let changes = [queue.put(1, &[]), queue.put(2, &[12]), queue.put(3, &[])];
    assert_eq!(queue.work(), [[1, 2, 3]]);
    for (group, answer) in changes {
        assert!(matches!(answer.try_recv(), Ok(Err(RequestError::OutcomeUnknown(_)))));
        assert!(group.halted().unwrap().contains("no space"));
        assert_eq!((group.applied(), group.has_changes()), (INITIAL_POSITION.index, false));
    }
    assert!(queue.notices.try_iter().all(|notice| matches!(notice, Notice::Wake(_))));
}
