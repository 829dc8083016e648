//! The course of a phase: its calls, counted in the interval in which they ended.
//!
//! Only the open interval has a histogram, and a closed one keeps five numbers. Memory therefore
//! depends neither on the duration nor on the number of callers.

use std::{mem, ops::Range, time::Duration};

use hdrhistogram::Histogram;

use crate::{
    cluster::Answer,
    tally::{histogram, micros},
};

/// About one interval for each pixel of a chart.
const MAX_INTERVALS: u32 = 600;
/// A shorter interval has too few calls for percentiles.
const MIN_WIDTH: Duration = Duration::from_millis(100);
/// In an open loop at least this many calls are due in an interval, so an empty one is a stall.
const MIN_DUE_CALLS: f64 = 4.0;

/// The intervals of a phase that has ended.
#[derive(Clone, Debug)]
pub struct Timeline {
    pub duration: Duration,
    /// The length of an interval. The last one also takes the remainder of `duration`.
    pub width: Duration,
    intervals: Vec<Interval>,
    /// The calls that were in flight or unsent when the phase ended.
    pub after: Interval,
}

/// The calls that ended in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interval {
    /// Operations that succeeded.
    pub operations: u64,
    /// Operations that failed.
    pub failed: u64,
    /// `None` if no call has a latency.
    pub latency: Option<Percentiles>,
}

/// Latencies in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Percentiles {
    pub p50: u64,
    pub p99: u64,
    pub max: u64,
}

impl Timeline {
    /// The intervals in order, each with its time since the end of the warm-up.
    pub fn spans(&self) -> impl Iterator<Item = (Range<Duration>, Interval)> {
        self.intervals.iter().zip(1..).map(|(interval, number): (_, u32)| {
            let is_last = number as usize == self.intervals.len();
            let end = if is_last { self.duration } else { self.width * number };
            (self.width * (number - 1)..end, *interval)
        })
    }
}

/// Builds the [`Timeline`] of a running phase.
#[derive(Debug)]
pub struct Recorder {
    duration: Duration,
    width: Duration,
    /// The number of intervals within `duration`.
    count: usize,
    closed: Vec<Interval>,
    open: Interval,
    /// Those of the open interval.
    latencies: Histogram<u64>,
}

impl Recorder {
    /// `calls_per_second` is the rate of an open loop.
    pub fn new(duration: Duration, calls_per_second: Option<f64>) -> Self {
        let for_rate = calls_per_second.map(|rate| Duration::from_secs_f64(MIN_DUE_CALLS / rate));
        let least = (duration / MAX_INTERVALS).max(MIN_WIDTH).max(for_rate.unwrap_or_default());
        let width = round_up(least);
        let count = ((micros(duration) / micros(width)) as usize).max(1);
        let (closed, open) = (Vec::new(), Interval::default());
        Self { duration, width, count, closed, open, latencies: histogram() }
    }

    /// Counts a call that ended at this time since the end of the warm-up. If a later call has
    /// closed its interval already, it counts in the open one.
    pub fn record(&mut self, ended: Duration, latency: Duration, answer: &Answer) {
        self.advance_to(if ended < self.duration {
            ((micros(ended) / micros(self.width)) as usize).min(self.count - 1)
        } else {
            self.count
        });
        if answer.done > 0 {
            self.latencies.saturating_record(micros(latency));
        }
        self.open.operations += answer.done;
        self.open.failed += answer.failures.iter().map(|failure| failure.operations).sum::<u64>();
    }

    /// Closes the remaining intervals. `unsent` has the wait and the size of each group of calls
    /// that no caller took.
    pub fn finish(&mut self, unsent: &[(Duration, u64)]) -> Timeline {
        self.advance_to(self.count);
        for (waited, calls) in unsent {
            self.latencies.saturating_record_n(micros(*waited), *calls);
        }
        let (after, intervals) = (self.close(), mem::take(&mut self.closed));
        Timeline { duration: self.duration, width: self.width, intervals, after }
    }

    fn advance_to(&mut self, place: usize) {
        while self.closed.len() < place {
            let interval = self.close();
            self.closed.push(interval);
        }
    }

    fn close(&mut self) -> Interval {
        if !self.latencies.is_empty() {
            self.open.latency = Some(Percentiles {
                p50: self.latencies.value_at_quantile(0.5),
                p99: self.latencies.value_at_quantile(0.99),
                max: self.latencies.max(),
            });
            self.latencies.reset();
        }
        mem::take(&mut self.open)
    }
}

/// The next round time, such as 200 ms, 30 s or 2 h; at most 30 days.
pub fn round_up(time: Duration) -> Duration {
    let steps: [(u64, &[u64]); 5] = [
        (1, &[1, 2, 5, 10, 20, 50, 100, 200, 500]),
        (1000, &[1, 2, 5, 10, 30]),
        (60_000, &[1, 2, 5, 10, 30]),
        (3_600_000, &[1, 2, 6, 12]),
        (86_400_000, &[1, 2, 5, 10]),
    ];
    let mut round = steps.into_iter().flat_map(|(unit_ms, counts)| {
        counts.iter().map(move |count| Duration::from_millis(count * unit_ms))
    });
    round.find(|step| *step >= time).unwrap_or(Duration::from_hours(30 * 24))
}

#[cfg(test)]
mod tests;
