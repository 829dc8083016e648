//! The order of turns, with made-up times. A tenant's groups are numbered from 100 times its number.

use std::sync::Arc;

use super::*;
use crate::{Epoch, Index, LogEntry, Membership, ReplicaId, Term, shared::GroupShared};

const MS: Duration = Duration::from_millis(1);

fn push(queue: &mut FairQueue, group: u64, entries: u64) {
    let entry = |index| LogEntry::new(Index(index), Term(1), bytes::Bytes::new());
    let entries: Vec<_> = (0..entries).map(entry).collect();
    let shared =
        GroupShared::new(GroupId(group), ReplicaId(1), Index(0), Membership::default(), Epoch(1));
    let task = ApplyTask::Entries {
        group: Arc::new(shared),
        bytes: entries.iter().map(LogEntry::size).sum(),
        entries,
        replies: Vec::new(),
        structural: false,
    };
    queue.push(Tenant(group / 100), task);
}

/// A queue that has found these groups expensive.
fn knowing(expensive: &[GroupId]) -> FairQueue {
    let mut queue = FairQueue::default();
    for group in expensive {
        push(&mut queue, group.0, 1);
        let (turn, _) = queue.begin().unwrap();
        queue.end(turn, Duration::ZERO, expensive);
    }
    queue
}

#[test]
fn tenants_get_equal_time_however_many_groups_and_however_long_entries_they_have() {
    let expensive = [100, 200].map(GroupId);
    let mut queue = knowing(&expensive);
    (100..150).for_each(|group| push(&mut queue, group, 4));
    push(&mut queue, 200, 1_000);
    let mut times = [Duration::ZERO; 2];
    for _ in 0..110 {
        let (turn, _) = queue.begin().unwrap();
        let place = turn.tenant.0 as usize - 1;
        let took = [100 * MS, 10 * MS][place];
        times[place] += took;
        queue.end(turn, took, &expensive);
    }
    assert_eq!(times, [1_000 * MS; 2]);
}

#[test]
fn a_tenant_earns_no_credit_while_it_is_idle() {
    let mut queue = FairQueue::default();
    let mut next = |busy: &[u64]| {
        busy.iter().for_each(|group| push(&mut queue, *group, 1));
        let (turn, _) = queue.begin().unwrap();
        let tenant = turn.tenant.0;
        queue.end(turn, MS, &[]);
        tenant
    };
    assert_eq!([(); 50].map(|()| next(&[100])), [1; 50]);
    assert_eq!([(); 4].map(|()| next(&[100, 200])), [2, 1, 2, 1]);
}

#[test]
fn expensive_tenants_leave_a_thread_to_the_others_and_get_one_from_them() {
    let expensive = [100, 200, 300].map(GroupId);
    let mut queue = knowing(&expensive);
    [101, 102, 201, 301].into_iter().for_each(|group| push(&mut queue, group, 2));
    let turns: Vec<_> = std::iter::from_fn(|| queue.begin()).map(|(turn, _)| turn).collect();
    assert_eq!(turns.iter().map(|turn| turn.tenant.0).collect::<Vec<_>>(), [1, 2]);
    assert!(!queue.has_turn());

    [400, 500, 600].into_iter().for_each(|group| push(&mut queue, group, 1));
    assert_eq!(queue.begin().unwrap().0.tenant, Tenant(4));
    turns.into_iter().for_each(|turn| queue.end(turn, MS, &expensive));
    assert_eq!([(); 2].map(|()| queue.begin().unwrap().0.tenant.0), [3, 5]);
}

#[test]
fn a_tenant_gets_whole_batches_again_once_it_is_cheap_and_is_forgotten_with_its_replica() {
    let mut queue = knowing(&[GroupId(100)]);
    push(&mut queue, 100, 3);
    push(&mut queue, 101, 5);
    queue.push(Tenant(1), ApplyTask::Destroy { group: GroupId(101), replica: ReplicaId(1) });
    for expected in [&[32][..], &[64, 0]] {
        let (turn, tasks) = queue.begin().unwrap();
        assert_eq!(tasks.iter().map(ApplyTask::bytes).collect::<Vec<_>>(), expected);
        queue.end(turn, MS, &[]);
    }
    assert!(queue.accounts.is_empty());
}
