//! One schedule for the periodic tasks of a process, so that they share their wake-ups.
//!
//! Waking a thread costs an idle node more than the checks that it wakes for.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use tokio::time::sleep_until;

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Sleeps until the next multiple of `period` on the process's schedule: at most for `period`, and
/// possibly for much less. Beats that were missed are not made up for.
///
/// # Panics
/// If `period` is zero.
pub async fn next_beat(period: Duration) {
    let origin = *ORIGIN;
    sleep_until((origin + beat_after(origin.elapsed(), period)).into()).await;
}

/// The time until the first beat that is at least half a `period` away, for a thread that sleeps by itself.
///
/// # Panics
/// If `period` is zero.
pub fn pause_until_beat(period: Duration) -> Duration {
    pause_after(ORIGIN.elapsed(), period)
}

fn pause_after(elapsed: Duration, period: Duration) -> Duration {
    beat_after(elapsed + period / 2, period) - elapsed
}

/// The first multiple of `period` that is greater than `elapsed`.
fn beat_after(elapsed: Duration, period: Duration) -> Duration {
    let past_beat = elapsed.as_nanos() % period.as_nanos();
    elapsed - Duration::from_nanos(past_beat as u64) + period
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_that_begin_apart_wake_together_and_once_a_beat() {
        let after = |elapsed, period| {
            beat_after(Duration::from_millis(elapsed), Duration::from_millis(period)).as_millis()
        };
        assert_eq!([after(501, 500), after(999, 500), after(850, 200)], [1000; 3]);
        assert_eq!([after(0, 500), after(1000, 500), after(7300, 500)], [500, 1500, 7500]);
    }

    #[test]
    fn a_pause_ends_on_a_beat_and_lasts_at_least_half_a_period() {
        let period = Duration::from_millis(200);
        let pause = |elapsed| pause_after(Duration::from_millis(elapsed), period).as_millis();
        assert_eq!([pause(1000), pause(1003), pause(1099), pause(1199)], [200, 197, 101, 201]);
    }
}
