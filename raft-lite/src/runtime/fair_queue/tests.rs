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
    for expected in [&[32][..], &[0, 64]] {
        let (turn, tasks) = queue.begin().unwrap();
        assert_eq!(tasks.iter().map(ApplyTask::bytes).collect::<Vec<_>>(), expected);
        queue.end(turn, MS, &[]);
    }
    assert!(queue.accounts.is_empty());
}

fn turns_of(queue: &mut FairQueue) -> Vec<Turn> {
    std::iter::from_fn(|| queue.begin()).map(|(turn, _)| turn).collect()
}

#[test]
fn a_tenants_groups_are_divided_among_cores_only_while_its_batches_are_long() {
    let mut queue = FairQueue::default();
    queue.cores.set_count(2);
    let mut round = |weight| {
        (100..104).for_each(|group| push(&mut queue, group, 1));
        let turns = turns_of(&mut queue);
        let sizes = Vec::from_iter(turns.iter().map(|turn| turn.groups.len()));
        turns.into_iter().for_each(|turn| queue.end(Turn { weight, ..turn }, MS, &[]));
        sizes
    };
    assert_eq!([Some(1000); 4].map(&mut round), [[4]; 4]);
    assert_eq!([None, Some(0)].map(&mut round), [[2, 1]; 2]);
    assert_eq!(round(Some(0)), [4]);
}

#[test]
fn extra_turns_delay_no_other_tenant_and_cease_when_it_needs_the_core() {
    let expensive = [100, 200].map(GroupId);
    let mut queue = knowing(&expensive);
    queue.cores.set_count(2);
    (100..104).for_each(|group| push(&mut queue, group, 9));
    let mut first = turns_of(&mut queue);
    assert_eq!(first.len(), 2);
    [200, 300].into_iter().for_each(|group| push(&mut queue, group, 1));
    let mut others = turns_of(&mut queue);
    assert_eq!(Vec::from_iter(others.iter().map(|turn| turn.tenant.0)), [3, 2]);
    queue.end(first.remove(1), MS, &expensive);
    queue.end(others.remove(0), MS, &expensive);
    assert!(!queue.has_turn());
    queue.end(others.remove(0), MS, &expensive);
    assert_eq!(turns_of(&mut queue).len(), 1);
}

#[test]
fn extra_turns_leave_a_core_while_a_light_tenant_writes() {
    // A turn that waits for another thread takes long, but has no weight.
    for (weight, took) in [(Some(9), MS), (Some(0), 100 * MS)] {
        let expensive = [GroupId(100)];
        let mut queue = knowing(&expensive);
        queue.cores.set_count(3);
        (100..104).for_each(|group| push(&mut queue, group, 9));
        let round = |has_neighbour| {
            let long = turns_of(&mut queue);
            if has_neighbour {
                push(&mut queue, 200, 1);
                let (turn, _) = queue.begin().unwrap();
                queue.end(Turn { weight: Some(0), ..turn }, MS, &expensive);
            }
            let count = long.len();
            for turn in long {
                queue.end(Turn { weight, ..turn }, took, &expensive);
            }
            count
        };
        assert_eq!([false, true, true, false, false].map(round), [3, 3, 2, 2, 3], "{weight:?}");
    }
}

#[test]
fn a_group_that_turns_expensive_passes_to_the_keeper_with_its_backlog() {
    let mut queue = FairQueue::new(Arc::default(), Some(Tenant(9)));
    push(&mut queue, 100, 1);
    let (turn, _) = queue.begin().unwrap();
    [100, 101].into_iter().for_each(|group| push(&mut queue, group, 1));
    queue.end(turn, MS, &[GroupId(100)]);
    let turns = turns_of(&mut queue).into_iter().map(|turn| (turn.tenant.0, turn.groups));
    assert_eq!(Vec::from_iter(turns), [(9, vec![GroupId(100)]), (1, vec![GroupId(101)])]);
}

#[test]
fn in_any_schedule_a_group_is_in_one_turn_and_all_its_entries_run_in_order() {
    use rand::{prelude::*, rngs::StdRng};
    for seed in 0..40 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut queue = FairQueue::new(Arc::default(), (seed % 2 == 0).then_some(Tenant(9)));
        queue.cores.set_count(random.random_range(1..9));
        let (mut due, mut turns) = (BTreeMap::<_, VecDeque<u64>>::new(), Vec::<Turn>::new());
        let mut pushes = 0..300;
        while !pushes.is_empty() || !turns.is_empty() {
            let group = GroupId(100 * random.random_range(1..5) + random.random_range(0..5));
            if random.random() && pushes.next().is_some() {
                let entries = random.random_range(1..4);
                due.entry(group).or_default().extend(0..entries);
                push(&mut queue, group.0, entries);
            } else if !turns.is_empty() {
                let turn = turns.swap_remove(random.random_range(0..turns.len()));
                let expensive = Vec::from_iter((100..group.0).map(GroupId));
                queue.end(Turn { weight: Some(random.random_range(0..3)), ..turn }, MS, &expensive);
            }
            while queue.has_turn() {
                let (turn, tasks) = queue.begin().unwrap();
                for task in tasks {
                    assert!(turns.iter().all(|other| !other.groups.contains(&task.group())));
                    let due = due.get_mut(&task.group()).unwrap();
                    let ApplyTask::Entries { entries, .. } = task else { unreachable!() };
                    assert!(entries.iter().all(|entry| due.pop_front() == Some(entry.index().0)));
                }
                turns.push(turn);
            }
            assert!(turns.len() <= TENANT_THREADS + EXTRA_TURNS.min(queue.cores.count() - 1));
        }
        assert!(due.values().all(VecDeque::is_empty) && queue.backlogs.is_empty(), "seed {seed}");
    }
}
