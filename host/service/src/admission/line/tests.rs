use std::{collections::VecDeque, ops::Range, time::Duration};

use futures::FutureExt;

use super::*;

const WINDOW: Window = Window { floor: 1, least: 1, size: 8, most: 8 };
/// The worker of these tests takes this long for a call, so it serves 100 a second.
const WORK_MS: u64 = 10;
const TIMEOUT_MS: u64 = 10_000;

fn claim(now: Instant) -> Claim {
    let deadline = now + Duration::from_millis(TIMEOUT_MS);
    Claim { cost: 1, deadline, is_urgent: false, leader: None }
}

/// The milliseconds at which callers got their answers.
#[derive(Default)]
struct Answers {
    served: Vec<u64>,
    refused_at_once: Vec<u64>,
    refused_late: Vec<u64>,
}

impl Answers {
    fn refusals(&self, within: Range<u64>) -> usize {
        count(&self.refused_at_once, within.clone()) + count(&self.refused_late, within)
    }
}

fn count(times: &[u64], within: Range<u64>) -> usize {
    times.iter().filter(|at| within.contains(at)).count()
}

/// Plays 30 seconds. `arrivals` gives the new callers of each millisecond, who leave after `patience`.
fn play(
    window: Window,
    patience: u64,
    stall: Range<u64>,
    arrivals: impl Fn(u64) -> u64,
) -> Answers {
    let start = Instant::now();
    let at = |ms| start + Duration::from_millis(ms);
    let (mut queue, mut answers) = (Queue::new(window), Answers::default());
    let (mut waiting, mut log) = (VecDeque::new(), VecDeque::new());
    for ms in 0..30_000 {
        let now = at(ms);
        for _ in 0..arrivals(ms) {
            match queue.arrive(claim(now), now) {
                Arrival::Begins(work) => log.push_back((ms, work)),
                Arrival::Waits => waiting.push_back((ms, queue.push(claim(now), ms, now))),
                Arrival::IsRefused => answers.refused_at_once.push(ms),
            }
        }
        while let Some((_, number)) = waiting.pop_front_if(|(since, _)| *since + patience == ms) {
            queue.leave(number, now);
        }
        for (since, _) in log.iter().filter(|(since, _)| since + patience == ms) {
            queue.abandon(at(*since), now);
        }
        let is_due = ms.is_multiple_of(WORK_MS) && !stall.contains(&ms);
        if let Some((since, work)) = log.pop_front_if(|_| is_due) {
            queue.end(work, true, now);
            answers.served.extend((ms < since + patience).then_some(ms));
        }
        while let Some((since, work)) = queue.pop(now) {
            match work {
                Some(work) => log.push_back((since, work)),
                None => answers.refused_late.push(ms),
            }
        }
    }
    answers
}

fn every(gap: u64, ms: u64) -> u64 {
    ms.is_multiple_of(gap).into()
}

#[test]
fn under_overload_the_capacity_is_served_and_the_rest_is_refused_at_once() {
    for (times, patience) in [(2, 2000), (3, 500), (3, 2000), (10, 1000), (3, TIMEOUT_MS)] {
        let load = |ms| if ms < 20_000 { times * every(WORK_MS, ms) } else { every(20, ms) };
        let answers = play(WINDOW, patience, 0..0, load);
        let case = format!("{times} times, {patience} ms");
        assert!(count(&answers.served, 0..20_000) > 1900, "{case}");
        let refused = count(&answers.refused_at_once, 10_000..20_000) as u64;
        assert!(refused > (times - 1) * 950, "{case}: {refused}");
        assert_eq!(answers.refusals(20_100..30_000), 0, "{case}");
    }
}

#[test]
fn a_window_that_holds_seconds_of_work_shrinks() {
    let wide = Window { size: 400, most: 400, ..WINDOW };
    let answers = play(wide, 2000, 0..0, |ms| 3 * every(WORK_MS, ms));
    assert!(count(&answers.served, 10_000..30_000) > 1900);
}

#[test]
fn a_window_whose_least_size_outlasts_its_callers_shrinks_below_that() {
    let wide = Window { floor: 1, least: 800, size: 800, most: 800 };
    let answers = play(wide, 5000, 0..0, |ms| 3 * every(WORK_MS, ms));
    assert!(count(&answers.served, 20_000..30_000) > 950);
}

#[test]
fn a_burst_that_ends_within_the_timeout_is_served_also_after_an_overload() {
    let load = |ms| match ms {
        ..5000 => 1,
        10_000 => 900,
        _ => 0,
    };
    let answers = play(WINDOW, TIMEOUT_MS, 0..0, load);
    assert!(answers.refusals(0..10_000) > 0);
    assert_eq!(count(&answers.served, 10_000..30_000), 900);
}

#[test]
fn a_long_line_that_does_not_grow_is_no_overload() {
    let load = |ms| if ms == 0 { 500 } else { every(WORK_MS, ms) };
    assert_eq!(play(WINDOW, TIMEOUT_MS, 9000..11_000, load).refusals(0..30_000), 0);
}

#[test]
fn a_stall_is_no_overload_even_if_callers_leave() {
    for patience in [500, 2000, TIMEOUT_MS] {
        let answers = play(WINDOW, patience, 5000..10_000, |ms| every(14, ms));
        assert_eq!(answers.refusals(0..30_000), 0, "{patience} ms");
    }
}

#[tokio::test]
async fn work_keeps_its_permit_without_its_caller_but_not_against_urgent_work_or_a_new_leader() {
    let line = Line::new(Window::fixed(1));
    let plain = claim(Instant::now() + Duration::from_secs(600));
    let enter = |claim| line.enter(claim).now_or_never().map(|entered| entered.unwrap().1);
    let abandoned = enter(Claim { cost: u64::MAX, ..plain }).unwrap();
    assert!(enter(plain).is_none());
    assert!(enter(Claim { is_urgent: true, ..plain }).is_some());
    let elsewhere = Claim { leader: Some(NodeId(2)), ..plain };
    let current = enter(elsewhere).unwrap();
    drop(abandoned);
    let mut next = Box::pin(line.enter(elsewhere));
    assert!(next.as_mut().now_or_never().is_none());
    drop(current);
    assert!(next.await.is_ok());
    assert!(line.enter(Claim { deadline: Instant::now(), ..elsewhere }).await.is_err());
}

#[tokio::test]
async fn a_waiter_goes_on_at_a_new_leader_without_another_arrival() {
    let line = Line::new(Window::fixed(1));
    let plain = Claim { leader: Some(NodeId(1)), ..claim(Instant::now()) };
    let _hung = line.enter(plain).await.unwrap();
    tokio::select! {
        entered = line.enter(plain) => assert!(entered.is_ok()),
        never = line.keep_following(|| Some(NodeId(2))) => never,
    }
}
