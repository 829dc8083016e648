use super::*;

const WAIT: Duration = Duration::from_secs(1);
/// The item of every `Finish`. That of a `Prepare` is its attempt.
const FINISH: u64 = 0;
const YIELDING: [u64; 3] = [9001, 9002, 9003];
/// The read and the write of one update.
const READ: u64 = 9010;
const WRITE: u64 = 9011;

/// A shard that has applied nothing yet.
struct Shard {
    queue: Queue<u64>,
    turn: Turn<'static, u64>,
}

impl Shard {
    fn new() -> Self {
        let (passed, refused) = Default::default();
        let turn = Turn { now: Instant::now(), applied: &|_| None, passed, refused };
        Shard { queue: Queue::new(), turn }
    }

    fn arrive(&mut self, item: u64, slots: &[u32], locks: bool) {
        let waiter = Waiter {
            item,
            slots: slots.iter().copied().map(Slot).collect(),
            locks: locks.then_some(item),
            until: self.turn.now + WAIT,
            is_patient: !locks && slots.len() == 1,
            yields: YIELDING.contains(&item),
            claim: match item {
                READ => Claim::Begins(1),
                WRITE => Claim::Ends(1),
                _ => Claim::None,
            },
        };
        self.queue.arrive(waiter, &mut self.turn);
    }

    fn finish(&mut self, attempt: u64, slots: &[u32]) {
        let locks = Vec::from_iter(slots.iter().map(|slot| (Slot(*slot), attempt)));
        self.queue.finish(FINISH, &locks, &mut self.turn);
    }

    fn sweep_after(&mut self, time: Duration) {
        self.turn.now += time;
        self.queue.sweep(|_| false, &mut self.turn);
    }

    fn passed(&mut self) -> Vec<u64> {
        self.turn.passed.drain(..).map(|(item, _)| item).collect()
    }
}

#[test]
fn commands_follow_a_finish_in_order_and_before_the_next_lock() {
    let mut shard = Shard::new();
    for (item, locks) in [(1, true), (2, true), (3, false), (4, true), (5, false)] {
        shard.arrive(item, &[7], locks);
    }
    shard.arrive(6, &[8], false);
    assert_eq!(shard.passed(), [1, 6]);
    shard.finish(1, &[7]);
    shard.finish(1, &[7]);
    assert_eq!(shard.passed(), [FINISH, 3, 5, 2, FINISH]);
    shard.finish(2, &[7]);
    assert_eq!(shard.passed(), [FINISH, 4]);
}

#[test]
fn a_part_reserves_only_the_slots_below_the_one_that_it_waits_for() {
    let mut shard = Shard::new();
    shard.arrive(1, &[1], true);
    shard.arrive(2, &[1, 5], true);
    // The holder of slot 1 may wait for this one, in another shard.
    shard.arrive(3, &[5], true);
    shard.finish(1, &[1]);
    shard.arrive(4, &[1], true);
    shard.arrive(5, &[1], false);
    assert_eq!(shard.passed(), [1, 3, FINISH, 5]);
    shard.finish(3, &[5]);
    shard.finish(2, &[1, 5]);
    assert_eq!(shard.passed(), [FINISH, 2, FINISH, 4]);
}

#[test]
fn a_prepare_that_failed_or_was_given_up_holds_nothing() {
    let mut shard = Shard::new();
    (1..=3).for_each(|attempt| shard.arrive(attempt, &[7], true));
    shard.finish(2, &[7]);
    shard.queue.answered(shard.turn.passed[0].1.unwrap());
    shard.queue.move_lines(&mut shard.turn);
    assert_eq!((shard.passed(), shard.turn.refused), (vec![1, FINISH, 3], vec![2]));
}

#[test]
fn claimed_slots_admit_the_updates_write_first() {
    // The write may arrive before the read's locks are released.
    for (locks, is_early) in [(true, false), (true, true), (false, false)] {
        let mut shard = Shard::new();
        shard.arrive(READ, &[3, 7], locks);
        shard.arrive(1, &[3], true);
        shard.arrive(2, &[7], false);
        shard.arrive(3, &[8], false);
        if is_early {
            shard.arrive(WRITE, &[3, 7], locks);
        }
        shard.finish(READ, &[3, 7]);
        if !is_early {
            shard.sweep_after(CLAIMED_FOR / 2);
            shard.arrive(WRITE, &[3, 7], locks);
        }
        let number = shard.turn.passed.last().unwrap().1.unwrap();
        assert_eq!(shard.passed(), [READ, 3, FINISH, WRITE]);
        if locks {
            shard.finish(WRITE, &[3, 7]);
            assert_eq!(shard.passed(), [FINISH, 1, 2]);
        } else {
            shard.queue.answered(number);
            shard.queue.move_lines(&mut shard.turn);
            assert_eq!(shard.passed(), [1, 2]);
        }
    }
}

#[test]
fn a_stale_write_of_the_same_keys_leaves_the_claim_to_a_fresh_one() {
    let mut shard = Shard::new();
    shard.arrive(READ, &[7], true);
    shard.finish(READ, &[7]);
    shard.arrive(1, &[7], true);
    shard.arrive(WRITE, &[7], true);
    shard.queue.answered(shard.turn.passed.last().unwrap().1.unwrap());
    shard.queue.move_lines(&mut shard.turn);
    shard.arrive(WRITE, &[7], true);
    assert_eq!(shard.passed(), [READ, FINISH, WRITE, WRITE]);
}

#[test]
fn a_claim_without_a_write_ends_soon_after_its_lock() {
    let mut shard = Shard::new();
    shard.arrive(READ, &[7], true);
    shard.arrive(1, &[7], false);
    shard.sweep_after(CLAIMED_FOR);
    shard.finish(READ, &[7]);
    shard.sweep_after(CLAIMED_FOR / 2);
    assert_eq!(shard.passed(), [READ, FINISH]);
    shard.sweep_after(CLAIMED_FOR / 2);
    assert_eq!(shard.passed(), [1]);
    assert!(shard.queue.claims.is_empty());
}

#[test]
fn rivals_yield_together_and_a_single_one_keeps_its_place() {
    let (mut shard, [one, other, single]) = (Shard::new(), YIELDING);
    shard.arrive(1, &[7], true);
    shard.arrive(one, &[3, 7], true);
    shard.arrive(2, &[7], true);
    shard.arrive(other, &[7], true);
    shard.arrive(3, &[3], true);
    shard.sweep_after(Duration::ZERO);
    assert!(shard.turn.refused.is_empty());
    shard.finish(1, &[7]);
    shard.arrive(single, &[7], true);
    shard.finish(2, &[7]);
    assert_eq!(shard.passed(), [1, FINISH, 2, 3, FINISH, single]);
    assert_eq!(shard.turn.refused, [one, other]);
}

#[test]
fn waits_are_bounded_in_time_and_number() {
    let mut shard = Shard::new();
    shard.arrive(1, &[5], true);
    shard.arrive(2, &[1, 5], true);
    shard.arrive(3, &[1], true);
    (0..MOST_WAITERS).for_each(|_| shard.arrive(4, &[5], false));
    shard.sweep_after(STUCK_AFTER);
    shard.arrive(5, &[5, 6], false);
    assert_eq!((shard.passed(), &shard.turn.refused), (vec![1, 3], &vec![4, 2, 5]));
    shard.sweep_after(WAIT);
    assert_eq!(shard.turn.refused.len(), MOST_WAITERS + 2);
    assert!(shard.queue.lines.is_empty() && shard.queue.reserved.is_empty());
}

/// Each takes its slots in two parts, as if another shard lay between them.
#[test]
fn transactions_over_any_slots_all_end_and_none_meets_a_lock() {
    let parts = |item: u64| {
        let slots = Vec::from_iter((0..8).filter(|slot| (item * 37) >> slot & 1 == 1));
        let (first, last) = slots.split_at(slots.len() / 2);
        (first.to_vec(), last.to_vec())
    };
    let (mut shard, mut locked, mut ended) = (Shard::new(), BTreeSet::new(), 0);
    let (mut prepared, mut to_finish) = (BTreeSet::new(), VecDeque::new());
    (1..=500).for_each(|item| shard.arrive(item, &parts(item).0, true));
    while !shard.turn.passed.is_empty() {
        for item in shard.passed() {
            let (first, last) = parts(item);
            if item == FINISH {
                let slots: Vec<u32> = to_finish.pop_front().unwrap();
                assert!(slots.iter().all(|slot| locked.remove(slot)));
                ended += 1;
            } else if prepared.insert(item) {
                assert!(first.iter().all(|slot| locked.insert(*slot)));
                shard.arrive(item, &last, false);
            } else {
                assert!(last.iter().all(|slot| !locked.contains(slot)));
                shard.finish(item, &first);
                to_finish.push_back(first);
            }
        }
    }
    assert_eq!(ended, 500);
}
