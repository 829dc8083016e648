//! Paces heavy requests while the node serves light ones.
//!
//! A short request can cost tens of milliseconds: it reads a large value, or scans many tombstones. Threads
//! of their own do not help once all cores are busy. So such work is charged to one token bucket, and
//! requests that are known to be heavy wait while the bucket is in debt. Light requests never wait here,
//! and without them heavy ones do not either. Nor do they while cores are idle.

use std::{
    fmt, thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_common::{bounds::Bound, clock::thread_cpu_time};
use raft_kv_engine::HEAVY_BYTES;
use raft_kv_pacing::TokenBucket;
use tokio::time::sleep;

use super::idle::idle_cores;
use crate::ServiceError;

/// An empty scan page is charged for the CPU time beyond this.
const LIGHT_TIME: Duration = Duration::from_millis(10);
/// The estimated cost of reading, copying and sending a byte.
const NANOS_PER_BYTE: u64 = 2;
/// The bucket's capacity and its maximum debt, in refill time.
const DEPTH: Duration = Duration::from_secs(5);
/// Maximum wait per step of a request, so that heavy requests cannot starve each other.
const LONGEST_WAIT: Duration = Duration::from_secs(3);
/// With less time left a request goes on only if the debt is paid: its waits would shrink to nothing.
const LAST_CHANCE: Duration = Duration::from_secs(2);
/// Minimum bytes per second at which a heavy body is read.
const LEAST_BODY_RATE: f64 = (3 << 20) as f64;
/// Light requests are counted over at least this time.
const WINDOW: Duration = Duration::from_millis(250);
/// Fewer batches of light requests a second are not worth pacing for.
const LEAST_LIGHT_RATE: f64 = 20.0;
/// Pacing continues this long after light requests stop, since heavy work may be blocking them.
const LINGER: Duration = Duration::from_secs(3);

/// Idle cores that are left to light requests.
const KEPT_IDLE_CORES: f64 = 0.5;
/// The fraction of the remaining idle time that heavy work gets per window. It costs several times
/// its estimate, so more would overshoot.
const IDLE_PART: f64 = 0.25;

/// The default of `heavy-cpu-percent` on a machine with this many cores.
pub fn heavy_cpu_percent(cores: usize) -> u32 {
    5 + 50 * cores.saturating_sub(2) as u32
}

pub(crate) fn default_percent() -> u32 {
    heavy_cpu_percent(thread::available_parallelism().map_or(1, usize::from))
}

/// A node's allowance for heavy work.
pub struct Pacer {
    allowance: Mutex<Allowance>,
    /// Counts the batches of light requests that the node has served.
    light: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl fmt::Debug for Pacer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Pacer").finish_non_exhaustive()
    }
}

/// A bucket that is charged only while light requests are served.
struct Allowance {
    /// A token is a nanosecond of processor time.
    cpu: TokenBucket,
    /// When light requests were last counted, and their count then.
    window: (Instant, u64),
    paced_until: Instant,
    /// Tells the idle cores since its last call.
    idle_cores: Box<dyn FnMut() -> f64 + Send>,
    /// Idle CPU time that is free of charge in this window.
    spare: Duration,
}

impl Allowance {
    fn new(percent: u32, idle_cores: impl FnMut() -> f64 + Send + 'static, now: Instant) -> Self {
        let nanos_per_second = u64::from(percent) * 10_000_000;
        let cpu = TokenBucket::empty(nanos_per_second, DEPTH, now).with_longest_debt(DEPTH);
        let (idle_cores, spare) = (Box::new(idle_cores), Duration::ZERO);
        Allowance { cpu, window: (now, 0), paced_until: now, idle_cores, spare }
    }

    /// Takes `cost` out, and returns the time until the debt is paid.
    fn take(&mut self, cost: Duration, now: Instant, light: u64) -> Duration {
        let (since, before) = self.window;
        if now - since >= WINDOW {
            let rate = (light - before) as f64 / (now - since).as_secs_f64();
            self.window = (now, light);
            self.spare =
                WINDOW.mul_f64(((self.idle_cores)() - KEPT_IDLE_CORES).max(0.0) * IDLE_PART);
            // An old sample says nothing about the current rate.
            if rate >= LEAST_LIGHT_RATE && now - since <= 2 * DEPTH {
                self.paced_until = now + LINGER;
            }
        }
        if now >= self.paced_until {
            return Duration::ZERO;
        }
        let Some(cost) = cost.checked_sub(self.spare) else {
            self.spare -= cost;
            return Duration::ZERO;
        };
        self.spare = Duration::ZERO;
        self.cpu.take(usize::try_from(cost.as_nanos()).unwrap_or(usize::MAX), now);
        self.cpu.wait_for(0, now).unwrap_or_default()
    }
}

impl Pacer {
    /// Allows heavy work `percent` of one core, which is above 0.
    pub(crate) fn new(percent: u32, light: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Pacer {
            allowance: Mutex::new(Allowance::new(percent, idle_cores(), Instant::now())),
            light: Box::new(light),
        }
    }

    fn take(&self, cost: Duration) -> Duration {
        let mut allowance = self.allowance.lock();
        allowance.take(cost, Instant::now(), (self.light)())
    }

    /// Charges answers of this length that were computed `times`, if they are heavy. Tells whether they are.
    pub(crate) fn charge_bytes(&self, bytes: usize, times: usize) -> bool {
        let is_heavy = bytes >= HEAVY_BYTES;
        if is_heavy {
            self.take(cost_of(bytes * times));
        }
        is_heavy
    }

    /// Charges a body chunk, and delays the next one. `come` bytes of at least `total` have arrived
    /// since the request `began`.
    pub async fn receive(&self, piece: usize, come: usize, total: usize, began: Instant) {
        if total > HEAVY_BYTES {
            self.take(cost_of(piece));
            let due = Duration::from_secs_f64(come as f64 / LEAST_BODY_RATE).min(LONGEST_WAIT);
            if let Some(ahead) = due.checked_sub(began.elapsed()) {
                self.wait(ahead).await;
            }
        }
    }

    /// Charges work that is done.
    pub(crate) fn charge(&self, cpu_time: Duration) {
        self.take(cpu_time);
    }

    /// Charges work that is done, and delays its result in proportion.
    pub(crate) async fn pay_for(&self, cpu_time: Duration, deadline: Instant) {
        if let Some(excess) = cpu_time.checked_sub(LIGHT_TIME) {
            self.take(excess);
            self.wait(half_way_to(deadline).min(100 * excess)).await;
        }
    }

    /// Delays a heavy request's first step by at most half of its remaining time.
    pub(crate) async fn begin(&self, deadline: Instant) {
        self.wait(half_way_to(deadline)).await;
    }

    /// Delays the step of a request that follows a heavy one.
    ///
    /// # Errors
    /// If the request has too little time left to wait.
    pub(crate) async fn resume(&self, deadline: Instant) -> Result<(), ServiceError> {
        let left = deadline.saturating_duration_since(Instant::now());
        match self.wait(left * 3 / 4).await || left >= LAST_CHANCE {
            true => Ok(()),
            false => Err(ServiceError::of_bound(Bound::HeavyCpu)),
        }
    }

    /// Waits while the bucket is in debt. Tells whether the debt is paid.
    async fn wait(&self, longest: Duration) -> bool {
        // Jitter keeps requests that arrived together from resuming together.
        let jitter = rand::random_range(0.5..1.0);
        let until = Instant::now() + longest.min(LONGEST_WAIT).mul_f64(jitter);
        let mut debt = self.take(Duration::ZERO);
        if !debt.is_zero() {
            Bound::HeavyCpu.reached();
        }
        while !debt.is_zero() {
            let Some(left) = until.checked_duration_since(Instant::now()) else { return false };
            sleep(debt.min(left).min(WINDOW)).await;
            debt = self.take(Duration::ZERO);
        }
        true
    }
}

fn cost_of(bytes: usize) -> Duration {
    Duration::from_nanos(bytes as u64 * NANOS_PER_BYTE)
}

fn half_way_to(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()) / 2
}

/// Runs `work`, and measures the processor time that this thread spends on it.
pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let before = thread_cpu_time();
    (work(), thread_cpu_time().saturating_sub(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn heavy_work_waits_only_beyond_its_share_and_beside_light_requests() {
        let start = Instant::now();
        let mut allowance = Allowance::new(50, || 0.0, start);
        let mut wait = |at: u32, cost: u32, light| {
            allowance.take(cost * SECOND, start + at * SECOND, light).as_secs()
        };
        assert_eq!(wait(10, 100, 0), 0, "there are no light requests");
        assert_eq!(wait(11, 2, 100), 0, "a burst");
        assert_eq!(wait(11, 2, 100), 3);
        assert_eq!(wait(13, 0, 300), 1);
        assert_eq!(wait(13, 100, 300), DEPTH.as_secs());
        assert_eq!(wait(14, 0, 300), 4, "the light requests may be held up");
        assert_eq!(wait(16, 0, 301), 0, "the light requests have ended");
    }

    #[test]
    fn heavy_work_does_not_wait_while_cores_are_idle() {
        let start = Instant::now();
        let waits_with = |idle_cores: f64| {
            let mut allowance = Allowance::new(5, move || idle_cores, start);
            // A fifth of a core, beside a thousand light requests a second.
            let steps = (1..2000).map(|step| (start + step * SECOND / 100, 10 * u64::from(step)));
            steps
                .filter(|(now, light)| !allowance.take(SECOND / 500, *now, *light).is_zero())
                .count()
        };
        assert_eq!(waits_with(1.5), 0);
        assert!(waits_with(KEPT_IDLE_CORES) > 1900);
    }

    #[tokio::test]
    async fn a_request_without_time_to_wait_takes_its_first_step_only() {
        let start = Instant::now();
        let pacer = Pacer::new(1, move || start.elapsed().as_millis() as u64);
        sleep(WINDOW).await;
        assert!(!pacer.charge_bytes(HEAVY_BYTES - 1, 1_000));
        pacer.resume(start).await.unwrap();
        assert!(pacer.charge_bytes(HEAVY_BYTES, 1_000));
        pacer.begin(start).await;
        let refused = pacer.resume(start).await.unwrap_err();
        assert!(refused.to_string().contains("(heavy-cpu-percent)"), "{refused}");
    }
}
