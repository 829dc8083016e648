//! Counts calls: for the node under RaftKV's names, and for each keyspace under etcd's.

use std::{
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts, Registry,
    register_int_counter_vec, register_int_gauge,
};
use tonic::{Code, Status};

use crate::{Method, front::Tenant, method::METHODS};

/// The names of gRPC's codes in Go, by number.
#[rustfmt::skip]
const CODES: [&str; 17] = [
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists",
    "PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange",
    "Unimplemented", "Internal", "Unavailable", "DataLoss", "Unauthenticated",
];
const LABELS: [&str; 4] = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];

/// For each method, the values of the first three [`LABELS`].
static NAMES: LazyLock<Vec<[String; 3]>> = LazyLock::new(|| {
    let names = |method: Method| {
        let kind = match method {
            Method::Watch | Method::LeaseKeepAlive => "bidi_stream",
            _ if method.is_stream() => "server_stream",
            _ => "unary",
        };
        let (service, name) = method.row().grpc.split_once('/').expect("a path has both");
        [kind.to_owned(), format!("{}.{service}", method.package()), name.to_owned()]
    };
    METHODS.iter().map(|row| names(row.method)).collect()
});

/// For each method, the calls that succeeded and those that failed.
static CALLS: LazyLock<Vec<[IntCounter; 2]>> = LazyLock::new(|| {
    let help = "Calls of etcd's API that have ended, over gRPC and JSON";
    let calls: IntCounterVec =
        register_int_counter_vec!("raftkv_etcd_calls_total", help, &["method", "result"])
            .expect("the name is valid and used once");
    let counters = |name| ["ok", "error"].map(|result| calls.with_label_values(&[name, result]));
    METHODS.iter().map(|row| counters(row.grpc)).collect()
});

pub(crate) static WATCHES: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "Open watches of etcd's API, bounded by max-watches";
    register_int_gauge!("raftkv_etcd_watches", help).expect("the name is valid and used once")
});

/// Exports the metrics before their first event.
pub(crate) fn register() {
    LazyLock::force(&CALLS);
    LazyLock::force(&WATCHES);
}

/// The counters of one keyspace. A series with labels appears with its first call.
pub(crate) struct Calls {
    started: IntCounterVec,
    handled: IntCounterVec,
    seconds: HistogramVec,
    /// In the order of [`Method`].
    usual: [Series; METHODS.len()],
    failed_writes: IntCounter,
    leader_changes: IntCounter,
    led_term: AtomicU64,
}

/// The series that a method's successful call updates, kept so that no call searches them by their labels.
#[derive(Default)]
struct Series {
    started: OnceLock<IntCounter>,
    succeeded: OnceLock<IntCounter>,
    seconds: OnceLock<Histogram>,
}

impl Default for Calls {
    fn default() -> Self {
        Self::new().expect("the names are valid")
    }
}

impl Calls {
    fn new() -> prometheus::Result<Self> {
        let started = Opts::new("grpc_server_started_total", "Calls that have begun");
        let handled = Opts::new("grpc_server_handled_total", "Calls that have ended");
        let seconds = HistogramOpts::new("grpc_server_handling_seconds", "Time until the response");
        Ok(Calls {
            started: IntCounterVec::new(started, &LABELS[..3])?,
            handled: IntCounterVec::new(handled, &LABELS)?,
            seconds: HistogramVec::new(seconds, &LABELS[..3])?,
            usual: std::array::from_fn(|_| Series::default()),
            failed_writes: IntCounter::new(
                "etcd_server_proposals_failed_total",
                "Writes and transactions that were unavailable, or abandoned by their client",
            )?,
            leader_changes: IntCounter::new(
                "etcd_server_leader_changes_seen_total",
                "Scrapes that found the leader of a new term",
            )?,
            led_term: AtomicU64::new(0),
        })
    }

    pub fn register(&self, registry: &Registry) -> prometheus::Result<()> {
        registry.register(Box::new(self.started.clone()))?;
        registry.register(Box::new(self.handled.clone()))?;
        registry.register(Box::new(self.seconds.clone()))?;
        registry.register(Box::new(self.failed_writes.clone()))?;
        registry.register(Box::new(self.leader_changes.clone()))
    }

    /// Notes that the present term has a leader.
    pub fn note_led_term(&self, term: u64) {
        if self.led_term.swap(term, Relaxed) != term {
            self.leader_changes.inc();
        }
    }
}

/// A call under way. It counts as cancelled if it is dropped before its end.
pub(crate) struct Tally {
    tenant: Arc<Tenant>,
    method: Method,
    began: Instant,
    code: Code,
}

impl Tally {
    pub fn begin(tenant: Arc<Tenant>, method: Method) -> Self {
        let find = || tenant.calls.started.with_label_values(&labels(method));
        tenant.calls.usual[method as usize].started.get_or_init(find).inc();
        Tally { tenant, method, began: Instant::now(), code: Code::Cancelled }
    }

    pub fn end<T>(mut self, result: Result<T, Status>) -> Result<T, Status> {
        self.code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        CALLS[self.method as usize][usize::from(result.is_err())].inc();
        result
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        use Method as M;
        let calls = &self.tenant.calls;
        let usual = &calls.usual[self.method as usize];
        let find_handled = || {
            let [kind, service, name] = labels(self.method);
            calls.handled.with_label_values(&[kind, service, name, CODES[self.code as usize]])
        };
        match self.code {
            Code::Ok => usual.succeeded.get_or_init(find_handled).inc(),
            _ => find_handled().inc(),
        }
        if !self.method.is_lasting() {
            let find = || calls.seconds.with_label_values(&labels(self.method));
            usual.seconds.get_or_init(find).observe(self.began.elapsed().as_secs_f64());
        }
        if matches!(self.code, Code::Unavailable | Code::Cancelled)
            && matches!(
                self.method,
                M::Put | M::DeleteRange | M::Txn | M::Compact | M::LeaseGrant | M::LeaseRevoke
            )
        {
            calls.failed_writes.inc();
        }
    }
}

fn labels(method: Method) -> [&'static str; 3] {
    NAMES[method as usize].each_ref().map(String::as_str)
}
