//! The watchers of a phase: they count the events of its puts, and measure how late each arrives.
//!
//! Each value begins with a [`Stamp`], so an event names its put. Times are microseconds since the
//! phase began.

use std::{
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::{Buf, Bytes};
use hdrhistogram::Histogram;
use tokio::time::{Instant, sleep};

use crate::{
    cluster::{Watch, next_response},
    tally::{histogram, micros},
};

pub const STAMP_BYTES: usize = 16;
/// The acknowledgements of this many puts are kept. A watcher that is further behind reads a later one.
const KEPT_ACKNOWLEDGEMENTS: u64 = 1 << 22;
/// The polling interval while waiting for the last events.
const POLL: Duration = Duration::from_millis(10);

/// The number of a put, and when it was sent.
#[derive(Clone, Copy, Debug)]
pub struct Stamp {
    number: u64,
    sent: u64,
}

impl Stamp {
    /// `None` if the value is too short to have one.
    pub fn read(mut value: &[u8]) -> Option<Self> {
        (value.len() >= STAMP_BYTES)
            .then(|| Self { number: value.get_u64(), sent: value.get_u64() })
    }
}

/// Event statistics, summed over all watchers.
#[derive(Clone, Debug)]
pub struct Deliveries {
    /// Events that arrived in the measured time.
    pub in_time: u64,
    /// Events that the measured, acknowledged puts have to cause.
    pub expected: u64,
    /// For each event of a measured put, the time since the put was sent.
    pub after_start: Histogram<u64>,
    /// The same since its acknowledgement; 0 if the event came first.
    pub after_ack: Histogram<u64>,
    /// The reason of each watch that ended early.
    pub ended: Vec<String>,
}

impl Deliveries {
    /// Expected events that have not arrived.
    pub fn missing(&self) -> u64 {
        self.expected.saturating_sub(self.after_start.len())
    }
}

/// The state that callers and watchers share.
pub struct Watchers {
    origin: Instant,
    measured: Range<u64>,
    next_number: AtomicU64,
    measured_puts: AtomicU64,
    /// A ring of times, by the put's number.
    acknowledgements: Vec<AtomicU64>,
    deliveries: Mutex<Deliveries>,
}

impl Watchers {
    /// For a phase that begins when this returns.
    pub fn new(warm_up: Duration, duration: Duration) -> Arc<Self> {
        Arc::new(Self {
            acknowledgements: (0..KEPT_ACKNOWLEDGEMENTS).map(|_| AtomicU64::new(0)).collect(),
            deliveries: Mutex::new(Deliveries {
                in_time: 0,
                expected: 0,
                after_start: histogram(),
                after_ack: histogram(),
                ended: Vec::new(),
            }),
            next_number: AtomicU64::new(0),
            measured_puts: AtomicU64::new(0),
            measured: micros(warm_up)..micros(warm_up + duration),
            origin: Instant::now(),
        })
    }

    /// Overwrites the start of a value that is about to be sent.
    pub fn stamp(&self, value: &mut Bytes) -> Stamp {
        let (number, sent) = (self.next_number.fetch_add(1, Relaxed), self.now());
        *value =
            [&number.to_be_bytes(), &sent.to_be_bytes(), &value[STAMP_BYTES..]].concat().into();
        Stamp { number, sent }
    }

    /// Notes that a put has succeeded.
    pub fn acknowledge(&self, stamp: Stamp) {
        self.acknowledgement(stamp).store(self.now(), Relaxed);
        self.measured_puts.fetch_add(self.measured.contains(&stamp.sent).into(), Relaxed);
    }

    /// Counts the events of a watch until it ends.
    pub async fn follow(self: Arc<Self>, mut watch: Watch) {
        let reason = loop {
            match next_response(&mut watch).await {
                Ok(stamps) => self.record(&stamps, self.now()),
                Err(reason) => break reason,
            }
        };
        self.deliveries().ended.push(reason);
    }

    /// Waits up to `limit` until each put has reached `fan_out` watchers.
    pub async fn finish(&self, fan_out: u64, limit: Duration) -> Deliveries {
        self.deliveries().expected = self.measured_puts.load(Relaxed) * fan_out;
        let deadline = Instant::now() + limit;
        while self.deliveries().missing() > 0 && Instant::now() < deadline {
            sleep(POLL).await;
        }
        self.deliveries().clone()
    }

    fn record(&self, stamps: &[Stamp], now: u64) {
        let mut deliveries = self.deliveries();
        if self.measured.contains(&now) {
            deliveries.in_time += stamps.len() as u64;
        }
        for stamp in stamps.iter().filter(|stamp| self.measured.contains(&stamp.sent)) {
            let acknowledged = self.acknowledgement(*stamp).load(Relaxed);
            let delay =
                if acknowledged > stamp.sent { now.saturating_sub(acknowledged) } else { 0 };
            deliveries.after_ack.saturating_record(delay);
            deliveries.after_start.saturating_record(now.saturating_sub(stamp.sent));
        }
    }

    fn now(&self) -> u64 {
        micros(self.origin.elapsed())
    }

    fn acknowledgement(&self, stamp: Stamp) -> &AtomicU64 {
        &self.acknowledgements[(stamp.number % KEPT_ACKNOWLEDGEMENTS) as usize]
    }

    fn deliveries(&self) -> MutexGuard<'_, Deliveries> {
        self.deliveries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn events_are_timed_from_their_put_and_the_absent_ones_are_counted() {
        let watchers = Watchers::new(Duration::from_micros(100), Duration::from_micros(400));
        let (warm_up, measured) = (Stamp { number: 0, sent: 50 }, Stamp { number: 1, sent: 200 });
        watchers.record(&[warm_up, measured], 250);
        watchers.acknowledge(warm_up);
        watchers.acknowledge(measured);
        watchers.acknowledgement(measured).store(300, Relaxed);
        watchers.record(&[measured], 700);

        let seen = watchers.finish(3, Duration::ZERO).await;
        assert_eq!((seen.in_time, seen.expected, seen.missing()), (2, 3, 1));
        assert_eq!((seen.after_start.min(), seen.after_start.max()), (50, 500));
        assert_eq!((seen.after_ack.min(), seen.after_ack.max()), (0, 400));
    }
}
