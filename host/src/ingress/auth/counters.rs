//! Counts the gate's refusals and the reloads of the file of users.

use std::sync::LazyLock;

use prometheus::{IntCounterVec, IntGauge, register_int_counter_vec, register_int_gauge};

use crate::service::ServiceError;

const UNAUTHENTICATED: &str = "unauthenticated";
const PERMISSION_DENIED: &str = "permission_denied";

static REFUSALS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Requests refused for their credentials, or for the role that their path needs";
    counters("raftkv_auth_refusals_total", help, "reason", [UNAUTHENTICATED, PERMISSION_DENIED])
});
static RELOADS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters("raftkv_auth_reloads_total", "Changes of the file of users", "result", ["ok", "error"])
});
static STALE: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "1 while the file of users cannot be used and an older version is in force";
    register_int_gauge!("raftkv_auth_file_stale", help).expect("the name is valid and used once")
});

fn counters(name: &str, help: &str, label: &str, values: [&str; 2]) -> IntCounterVec {
    let counters = register_int_counter_vec!(name, help, &[label]);
    let counters = counters.expect("the name is valid and used once");
    for value in values {
        counters.with_label_values(&[value]).reset();
    }
    counters
}

/// Makes the metrics appear before their first event.
pub(super) fn register() {
    LazyLock::force(&REFUSALS);
    LazyLock::force(&RELOADS);
    LazyLock::force(&STALE);
}

pub(in crate::ingress) fn count_refusal(error: &ServiceError) {
    let is_known = matches!(error, ServiceError::PermissionDenied { .. });
    REFUSALS.with_label_values(&[if is_known { PERMISSION_DENIED } else { UNAUTHENTICATED }]).inc();
}

pub(super) fn count_reload(result: &str) {
    RELOADS.with_label_values(&[result]).inc();
}

pub(super) fn set_stale(is_stale: bool) {
    STALE.set(is_stale.into());
}
