//! Entries of followers, which are applied in larger batches.

use super::*;

#[test]
fn a_followers_entries_wait_until_they_are_due_or_many_or_a_read_follows() {
    let shared = |group| Arc::new(descriptor(group, true).shared());
    // The tasks are told apart by their bytes.
    let entries = |group, bytes| {
        let (entries, replies) = Default::default();
        ApplyTask::Entries { group: shared(group), entries, replies, bytes, structural: false }
    };
    let began = Instant::now();
    let mut deferred = Deferred::new(Arc::new(Echo::default()), began);
    let mut sent_at = |ms, tasks| {
        let mut sent = Vec::new();
        deferred.pass(tasks, began + Duration::from_millis(ms), |task| sent.push(task.bytes()));
        sent
    };
    assert_eq!(sent_at(0, vec![entries(1, 1)]), [1]);
    assert!(sent_at(1, vec![entries(1, 2), entries(2, 3), entries(1, 4)]).is_empty());
    let read = ApplyTask::Reads { group: shared(1), reads: Vec::new() };
    assert_eq!(sent_at(2, vec![read]), [2, 4, 0]);
    assert_eq!(sent_at(100, Vec::new()), [3]);
    assert_eq!(sent_at(101, vec![entries(1, 5), entries(1, 1 << 20)]), [5, 1 << 20]);
}
