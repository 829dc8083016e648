//! Cutting a phase into intervals, and counting calls in them.

use super::*;
use crate::cluster::Failure;

const MS: Duration = Duration::from_millis(1);

fn done(operations: u64) -> Answer {
    Answer { done: operations, ..Answer::default() }
}

fn operations(timeline: &Timeline) -> Vec<u64> {
    timeline.intervals.iter().map(|interval| interval.operations).collect()
}

#[test]
fn no_phase_has_more_than_600_intervals() {
    for (duration_ms, width_ms, count) in [
        (1, 100, 1),
        (60_000, 100, 600),
        (60_001, 200, 300),
        (3_600_000, 10_000, 360),
        (30 * 86_400_000, 7_200_000, 360),
    ] {
        let timeline = Recorder::new(Duration::from_millis(duration_ms), None).finish(&[]);
        assert_eq!((timeline.width, timeline.intervals.len()), (MS * width_ms, count));
    }
}

#[test]
fn a_low_rate_widens_the_intervals_so_that_none_is_empty_without_a_stall() {
    let width = |rate| Recorder::new(MS * 60_000, Some(rate)).finish(&[]).width;
    assert_eq!([width(1000.0), width(10.0), width(1.0)], [MS * 100, MS * 500, MS * 5000]);
}

#[test]
fn the_last_interval_takes_the_remainder() {
    let mut recorder = Recorder::new(MS * 250, None);
    recorder.record(MS * 249, MS, &done(1));
    let timeline = recorder.finish(&[]);
    assert_eq!(operations(&timeline), [0, 1]);
    assert_eq!(timeline.spans().last().unwrap().0, MS * 100..MS * 250);
}

#[test]
fn each_interval_has_its_own_latencies_and_a_stall_has_none() {
    let mut recorder = Recorder::new(MS * 400, None);
    for micros in 1..=200 {
        recorder.record(MS * 50, Duration::from_micros(micros), &done(2));
    }
    recorder.record(MS * 300, MS, &done(1));
    let timeline = recorder.finish(&[]);
    let latencies: Vec<_> = timeline.intervals.iter().map(|interval| interval.latency).collect();
    let first = Percentiles { p50: 100, p99: 198, max: 200 };
    let last = Percentiles { p50: 1000, p99: 1000, max: 1000 };
    assert_eq!(latencies, [Some(first), None, None, Some(last)]);
    assert_eq!(operations(&timeline), [400, 0, 0, 1]);
}

#[test]
fn failed_calls_are_counted_without_a_latency() {
    let mut recorder = Recorder::new(MS * 100, None);
    let failure = Failure { kind: "Timeout".to_owned(), message: String::new(), operations: 3 };
    recorder.record(MS, MS, &Answer { failures: vec![failure], ..Answer::default() });
    assert_eq!(
        recorder.finish(&[]).intervals,
        [Interval { operations: 0, failed: 3, latency: None }]
    );
}

#[test]
fn a_call_that_is_recorded_out_of_order_counts_in_the_open_interval() {
    let mut recorder = Recorder::new(MS * 200, None);
    recorder.record(MS * 100, MS, &done(1));
    recorder.record(MS * 99, MS, &done(1));
    assert_eq!(operations(&recorder.finish(&[])), [0, 2]);
}

#[test]
fn late_and_unsent_calls_do_not_hide_a_stall_at_the_end() {
    let mut recorder = Recorder::new(MS * 200, None);
    recorder.record(MS * 10, MS, &done(1));
    recorder.record(MS * 200, MS * 2, &done(1));
    let timeline = recorder.finish(&[(MS, 9)]);
    assert_eq!(operations(&timeline), [1, 0]);
    let latency = Some(Percentiles { p50: 1000, p99: 2000, max: 2000 });
    assert_eq!(timeline.after, Interval { operations: 1, failed: 0, latency });
}
