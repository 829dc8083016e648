//! The metrics of the gate: its refusals, its rules, and the reloads of the file of users.

use std::sync::LazyLock;

use prometheus::{IntCounterVec, IntGauge, register_int_counter_vec, register_int_gauge};
use raft_kv_service::ServiceError;

use super::rules::Rules;

const UNAUTHENTICATED: &str = "unauthenticated";
const PERMISSION_DENIED: &str = "permission_denied";
const UNAVAILABLE: &str = "unavailable";

static REFUSALS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Requests refused for their credentials, for the role that their path needs, or because \
                the node's copy of the cluster's users is missing or too old";
    counters(
        "raftkv_auth_refusals_total",
        help,
        "reason",
        &[UNAUTHENTICATED, PERMISSION_DENIED, UNAVAILABLE],
    )
});
static RELOADS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "raftkv_auth_reloads_total",
        "Changes of the file of users",
        "result",
        &["ok", "error"],
    )
});
static STALE: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "1 while the file of users cannot be used and an older version is in force";
    register_int_gauge!("raftkv_auth_file_stale", help).expect("the name is valid and used once")
});

static REQUIRED: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "1 while the cluster requires authentication, as far as this node knows";
    register_int_gauge!("raftkv_auth_required", help).expect("the name is valid and used once")
});
static IGNORED: LazyLock<IntGauge> = LazyLock::new(|| {
    let help =
        "Users in the node's file that are ignored, because the cluster has or has removed them";
    register_int_gauge!("raftkv_auth_ignored_users", help).expect("the name is valid and used once")
});

fn counters(name: &str, help: &str, label: &str, values: &[&str]) -> IntCounterVec {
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
    let reason = match error {
        ServiceError::PermissionDenied { .. } | ServiceError::NoKeyspace { .. } => {
            PERMISSION_DENIED
        }
        ServiceError::ShardUnavailable { .. } => UNAVAILABLE,
        _ => UNAUTHENTICATED,
    };
    REFUSALS.with_label_values(&[reason]).inc();
}

pub(super) fn describe(rules: &Rules) {
    REQUIRED.set(rules.is_required.into());
    IGNORED.set(rules.ignored.len() as i64);
}

pub(super) fn count_reload(result: &str) {
    RELOADS.with_label_values(&[result]).inc();
}

pub(super) fn set_stale(is_stale: bool) {
    STALE.set(is_stale.into());
}
