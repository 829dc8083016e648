//! The metrics of endpoints. They are in the process's default registry.

use std::sync::LazyLock;

use prometheus::{IntCounterVec, IntGauge, register_int_counter_vec, register_int_gauge};
use raft_kv_topology::mail::{Outcome, OutcomeKind};

const RESULTS: [&str; 4] = ["done", "refused", "unknown", "retry"];
/// A plugin chooses the name of a missing endpoint, so that is no label.
const MISSING: [&str; 2] = ["", "missing"];

static ATTEMPTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Attempts of this node to call an endpoint";
    register_int_counter_vec!("raftkv_endpoint_attempts_total", help, &["endpoint", "result"])
        .expect("the name is valid and used once")
});
pub(super) static STALE: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "1 while the file of endpoints cannot be used and an older version is in force";
    register_int_gauge!("raftkv_endpoints_file_stale", help)
        .expect("the name is valid and used once")
});

/// Makes the metrics appear before their first event.
pub(super) fn register() {
    ATTEMPTS.with_label_values(&MISSING);
    LazyLock::force(&STALE);
}

pub(super) fn add(endpoint: &str) {
    for result in RESULTS {
        ATTEMPTS.with_label_values(&[endpoint, result]);
    }
}

pub(super) fn count(endpoint: &str, outcome: Option<&Outcome>) {
    let [done, refused, unknown, retry] = RESULTS;
    let result = match outcome {
        Some(outcome) if outcome.is_done() => done,
        Some(outcome) if outcome.kind() == OutcomeKind::Refused => refused,
        Some(_) => unknown,
        None => retry,
    };
    ATTEMPTS.with_label_values(&[endpoint, result]).inc();
}

pub(super) fn count_missing() {
    ATTEMPTS.with_label_values(&MISSING).inc();
}
