//! Measures the processor time that this process could have had, and left unused.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

/// The unit of the kernel's counters.
const TICK: Duration = Duration::from_millis(10);

/// Returns a function that reports the cores idle since its last call, or 0 if that is unknown.
pub(super) fn idle_cores() -> impl FnMut() -> f64 + Send {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut last = None;
    move || {
        let now = Sample::read();
        let pair = std::mem::replace(&mut last, now).zip(now);
        pair.map_or(0.0, |(before, now)| now.idle_cores_since(before, cores))
    }
}

#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    /// Summed over all cores of the machine.
    idle_ticks: u64,
    own_ticks: u64,
}

impl Sample {
    fn read() -> Option<Self> {
        let [machine, process] = ["/proc/stat", "/proc/self/stat"].map(fs::read_to_string);
        Sample::parse(&machine.ok()?, &process.ok()?, Instant::now())
    }

    fn parse(machine: &str, process: &str, at: Instant) -> Option<Self> {
        let two_from = |text: &str, place: usize| -> Option<u64> {
            let mut words = text.split_whitespace().skip(place).map(str::parse::<u64>);
            Some(words.next()?.ok()? + words.next()?.ok()?)
        };
        // The machine's idle + iowait, and the process's utime + stime.
        let (idle_ticks, own_ticks) =
            (two_from(machine, 4)?, two_from(process.rsplit_once(')')?.1, 11)?);
        Some(Sample { at, idle_ticks, own_ticks })
    }

    /// A cgroup's quota can be used up on an idle machine.
    fn idle_cores_since(self, before: Sample, cores: usize) -> f64 {
        let ticks = (self.at - before.at).max(TICK).div_duration_f64(TICK);
        let idle = self.idle_ticks.saturating_sub(before.idle_ticks) as f64 / ticks;
        let own = self.own_ticks.saturating_sub(before.own_ticks) as f64 / ticks;
        idle.min(cores as f64 - own).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_cores_are_those_that_both_the_machine_and_the_quota_leave() {
        let start = Instant::now();
        let sample = |seconds, idle: u64, own: u64| {
            let machine = format!("cpu  9 9 9 {idle} 0 9\ncpu0 1 1 1 1 1 1\n");
            let process = format!("7 (a) b) S 1 1 1 0 -1 0 0 0 0 0 {own} 0 5 5");
            Sample::parse(&machine, &process, start + Duration::from_secs(seconds)).unwrap()
        };
        let (before, now) = (sample(0, 1000, 50), sample(2, 1600, 250));
        assert_eq!([8, 2, 1].map(|cores| now.idle_cores_since(before, cores)), [3.0, 1.0, 0.0]);
        assert!(Sample::read().is_some());
    }
}
