//! Finds the keep-alives that the network has held up, as a lost packet does.
//!
//! A keep-alive also comes late if either node is short of CPU, and that is no fault of the link. So a *stall*
//! requires two facts:
//! - the callee had sent the keep-alive. It carries its time of sending, by the callee's own clock;
//! - the caller was running meanwhile, and found the connection silent.

use std::{pin::pin, time::Duration};

use tokio::time::{Instant, timeout_at};

use super::TICK;

/// The shortest silence that counts. TCP resends a packet after 200 ms or more.
const STALL: Duration = Duration::from_millis(120);
/// The interval between two looks at a connection that has been silent for that long.
const LOOK_EVERY: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
struct KeepAlive {
    /// By the callee's clock.
    sent: Duration,
    arrived: Instant,
    /// When it would have arrived without a delay.
    due: Instant,
}

/// Watches the keep-alives of one connection.
pub(super) struct Stalls {
    report: Box<dyn Fn() + Send + Sync>,
    last: Option<KeepAlive>,
    /// The end of the latest silence of at least [`STALL`] since the last keep-alive.
    silent_until: Option<Instant>,
}

impl Stalls {
    pub(super) fn new(report: impl Fn() + Send + Sync + 'static) -> Self {
        Stalls { report: Box::new(report), last: None, silent_until: None }
    }

    /// Awaits a read, and notes for how long it finds nothing once the next keep-alive is due.
    pub(super) async fn watch<T>(&mut self, reading: impl Future<Output = T>) -> T {
        let Some(last) = self.last else { return reading.await };
        let mut reading = pin!(reading);
        let mut look = (last.due + TICK).max(Instant::now()) + STALL;
        let mut look_before = None;
        loop {
            if let Ok(read) = timeout_at(look, &mut reading).await {
                return read;
            }
            // A timer can fire on an old poll of the sockets. The next timer follows a new poll.
            self.silent_until = look_before.replace(look).or(self.silent_until);
            look = Instant::now() + LOOK_EVERY;
        }
    }

    /// Takes a keep-alive, and reports it if it has stalled.
    pub(super) fn note(&mut self, sent: Duration, arrived: Instant) {
        let silent_until = self.silent_until.take();
        let mut due = arrived;
        if let Some(last) = self.last {
            let gap = sent.saturating_sub(last.sent);
            if silent_until.is_some_and(|until| until - last.due >= gap + STALL) {
                (self.report)();
            }
            // Only the last arrival counts, so a route that has become longer is soon the normal one.
            due -= (arrived - last.arrived).saturating_sub(gap);
        }
        self.last = Some(KeepAlive { sent, arrived, due });
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::poll_fn,
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering::Relaxed},
        },
        task::Poll,
    };

    use super::*;

    fn counting() -> (Stalls, Arc<AtomicUsize>) {
        let count = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&count);
        (Stalls::new(move || _ = counter.fetch_add(1, Relaxed)), count)
    }

    /// The stalls among keep-alives that are sent and arrive at these milliseconds, if the caller keeps running.
    fn stalls_among(times: &[(u64, u64)]) -> usize {
        let ((mut stalls, count), start) = (counting(), Instant::now());
        for (sent, arrived) in times {
            let arrived = start + Duration::from_millis(*arrived);
            stalls.silent_until = Some(arrived);
            stalls.note(Duration::from_millis(*sent), arrived);
        }
        count.load(Relaxed)
    }

    #[test]
    fn a_delay_on_the_way_is_a_stall_and_a_delay_at_the_callee_is_not() {
        assert_eq!(stalls_among(&[(0, 0), (500, 700), (1000, 1000)]), 1);
        assert_eq!(stalls_among(&[(0, 0), (500, 700), (1000, 1200)]), 2);
        assert_eq!(stalls_among(&[(0, 0), (900, 900), (1000, 1000), (6000, 6050)]), 0);
        assert_eq!(stalls_among(&[(0, 0), (900, 1100)]), 1);
    }

    #[test]
    fn a_route_that_becomes_longer_stalls_only_twice() {
        let times = (0..20).map(|beat| (500 * beat, 500 * beat + if beat < 5 { 0 } else { 300 }));
        assert_eq!(stalls_among(&Vec::from_iter(times)), 2);
    }

    #[tokio::test]
    async fn a_caller_that_was_paused_finds_no_stall() {
        // A look polls the read twice. A paused caller has the bytes after its first look.
        for (empty_polls, expected) in [(2, 0), (8, 1)] {
            let ((mut stalls, count), mut polls) = (counting(), 0);
            stalls.note(Duration::ZERO, Instant::now());
            let reading = poll_fn(|_| {
                polls += 1;
                if polls > empty_polls { Poll::Ready(()) } else { Poll::Pending }
            });
            stalls.watch(reading).await;
            stalls.note(TICK, Instant::now());
            assert_eq!(count.load(Relaxed), expected, "{empty_polls}");
        }
    }
}
