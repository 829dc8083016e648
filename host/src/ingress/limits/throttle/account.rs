//! One caller's use of its limits, and the refusals.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use prometheus::{IntCounterVec, register_int_counter_vec};
use raft_kv_common::bounds::Bound;
use raft_kv_pacing::TokenBucket;
use raft_kv_service::ServiceError;

use super::Quota;

/// The metric's label for all addresses, and for all users with the default limits.
pub(super) const ANY_ADDRESS: &str = "(address)";
pub(super) const ANY_USER: &str = "(user)";
/// A bucket's capacity, in refill time.
const BURST: Duration = Duration::from_secs(1);
/// The maximum debt, in refill time.
const LONGEST_DEBT: Duration = Duration::from_secs(3600);
/// Routing tables a second that a caller gets beyond its rates: the client library needs them to find leaders.
const SPARE_LOOKUPS: u64 = 10;
/// The retry delay suggested at the connection or stream limit, where the wait is unpredictable.
const RETRY_WITHOUT_PLACE: Duration = Duration::from_millis(100);

static REFUSALS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Refusals by the limits per caller; only users with limits of their own are named";
    register_int_counter_vec!("raftkv_caller_refusals_total", help, &["bound", "caller"])
        .expect("the name is valid and used once")
});

/// Shows the metric before its first event.
pub(super) fn register_counters() {
    REFUSALS.with_label_values(&[Bound::CallerRequests.name(), ANY_ADDRESS]).inc_by(0);
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Account {
    /// The caller in messages: `user alice`, `address 10.0.0.7`.
    name: String,
    /// The caller in the metric.
    label: String,
    quota: Quota,
    rates: Mutex<Rates>,
    connections: Arc<AtomicU64>,
    streams: Arc<AtomicU64>,
}

#[derive(Debug)]
struct Rates {
    requests: TokenBucket,
    bytes: TokenBucket,
    spare_lookups: TokenBucket,
}

/// Counts a connection or a stream until it is dropped.
#[derive(Debug)]
pub(crate) struct Place(Arc<AtomicU64>);

impl Place {
    fn take(count: &Arc<AtomicU64>, limit: u64) -> Option<Place> {
        let one_more = |taken: u64| (limit == 0 || taken < limit).then_some(taken + 1);
        count.try_update(Relaxed, Relaxed, one_more).ok().map(|_| Place(Arc::clone(count)))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Rates {
    /// Which limit is reached and for how long, if a request would be refused.
    fn reached(&self, now: Instant) -> Option<(Bound, Duration)> {
        // `None` is less than any wait.
        match (self.requests.wait_for(1, now), self.bytes.wait_for(0, now)) {
            (Some(wait), for_bytes) if Some(wait) >= for_bytes => {
                Some((Bound::CallerRequests, wait))
            }
            (_, for_bytes) => for_bytes.map(|wait| (Bound::CallerBytes, wait)),
        }
    }

    /// Takes one request and its bytes, unless a limit is reached.
    fn admit(&mut self, bytes: usize, now: Instant) -> Result<(), (Bound, Duration)> {
        if let Some(reached) = self.reached(now) {
            return Err(reached);
        }
        self.requests.take(1, now);
        self.bytes.take(bytes, now);
        Ok(())
    }
}

impl Account {
    pub(crate) fn new(name: String, label: &str, quota: Quota, now: Instant) -> Arc<Self> {
        let bucket = |rate| TokenBucket::full(rate, BURST, now).with_longest_debt(LONGEST_DEBT);
        let rates = Mutex::new(Rates {
            requests: bucket(quota.requests_per_second),
            bytes: bucket(quota.bytes_per_second),
            spare_lookups: bucket(SPARE_LOOKUPS),
        });
        let (label, connections, streams) = (label.to_owned(), Arc::default(), Arc::default());
        Arc::new(Account { name, label, quota, rates, connections, streams })
    }

    /// Admits one request, of which `bytes` are known.
    pub(crate) fn admit(&self, bytes: usize, now: Instant) -> Result<(), ServiceError> {
        let admitted = self.rates.lock().admit(bytes, now);
        admitted.map_err(|(bound, wait)| self.refusal(bound, wait))
    }

    /// The time until a request would be admitted, if not now. Refuses one that would wait beyond `patience`.
    pub(crate) fn wait_within(
        &self,
        patience: Duration,
        now: Instant,
    ) -> Result<Option<Duration>, ServiceError> {
        let reached = self.rates.lock().reached(now);
        match reached {
            Some((bound, wait)) if wait > patience => Err(self.refusal(bound, wait)),
            _ => Ok(reached.map(|(_, wait)| wait)),
        }
    }

    /// Admits a request for the routing table.
    pub(super) fn admit_lookup(&self, now: Instant) -> Result<(), ServiceError> {
        let mut rates = self.rates.lock();
        if rates.spare_lookups.wait_for(1, now).is_none() {
            rates.spare_lookups.take(1, now);
            return Ok(());
        }
        drop(rates);
        self.admit(0, now)
    }

    /// Admits the operations of a batch that was admitted as one request. It is refused only if another
    /// batch has made a debt meanwhile.
    pub(crate) fn admit_batch(&self, operations: usize, now: Instant) -> Result<(), ServiceError> {
        let mut rates = self.rates.lock();
        let Some(wait) = rates.requests.wait_for(0, now) else {
            rates.requests.take(operations.saturating_sub(1), now);
            return Ok(());
        };
        drop(rates);
        Err(self.refusal(Bound::CallerRequests, wait))
    }

    /// Admits a further call of a batch over HTTP. The batch's own bytes were charged as they came, and
    /// their debt refuses only later requests.
    pub(crate) fn admit_call(&self, batch_bytes: usize, now: Instant) -> Result<(), ServiceError> {
        let own_debt = batch_bytes as f64 / self.quota.bytes_per_second.max(1) as f64;
        let mut rates = self.rates.lock();
        let (bound, wait) = match (rates.requests.wait_for(1, now), rates.bytes.wait_for(0, now)) {
            (_, Some(wait)) if wait.as_secs_f64() > own_debt => (Bound::CallerBytes, wait),
            (Some(wait), _) => (Bound::CallerRequests, wait),
            _ => {
                rates.requests.take(1, now);
                return Ok(());
            }
        };
        drop(rates);
        Err(self.refusal(bound, wait))
    }

    /// Whether bytes have to be counted at all.
    pub(crate) fn limits_bytes(&self) -> bool {
        self.quota.bytes_per_second != 0
    }

    /// Charges bytes of an admitted request or of its answer. Returns the time until the debt from
    /// before them is paid, if there is one.
    pub(crate) fn charge(&self, bytes: usize, now: Instant) -> Option<Duration> {
        let mut rates = self.rates.lock();
        let debt = rates.bytes.wait_for(0, now);
        rates.bytes.take(bytes, now);
        debt
    }

    pub(super) fn open_connection(&self) -> Result<Place, ServiceError> {
        Place::take(&self.connections, self.quota.connections)
            .ok_or_else(|| self.refusal(Bound::CallerConnections, RETRY_WITHOUT_PLACE))
    }

    pub(crate) fn open_stream(&self) -> Result<Place, ServiceError> {
        Place::take(&self.streams, self.quota.streams)
            .ok_or_else(|| self.refusal(Bound::CallerStreams, RETRY_WITHOUT_PLACE))
    }

    /// Whether a new account would be in the same state.
    pub(super) fn is_unused(&self, now: Instant) -> bool {
        let rates = self.rates.lock();
        let places = self.connections.load(Relaxed) + self.streams.load(Relaxed);
        places == 0 && rates.requests.is_full(now) && rates.bytes.is_full(now)
    }

    /// Counts a refusal, and describes it.
    fn refusal(&self, bound: Bound, wait: Duration) -> ServiceError {
        REFUSALS.with_label_values(&[bound.name(), self.label.as_str()]).inc();
        let (limit, unit) = match bound {
            Bound::CallerRequests => (self.quota.requests_per_second, "requests a second"),
            Bound::CallerBytes => (self.quota.bytes_per_second, "bytes a second"),
            Bound::CallerConnections => (self.quota.connections, "connections"),
            _ => (self.quota.streams, "requests and streams at once"),
        };
        let message = format!("{} is at its limit of {limit} {unit} on this node", self.name);
        let retry_after_ms = wait.as_nanos().div_ceil(1_000_000) as u64;
        ServiceError::CallerLimit {
            limit: bound.refusal(&message),
            name: bound.name(),
            retry_after_ms,
        }
    }
}
