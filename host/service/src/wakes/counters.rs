//! The metrics of wakes. They are in the process's default registry.

use std::sync::LazyLock;

use prometheus::{IntCounter, register_int_counter, register_int_counter_vec};

pub(super) struct Counters {
    pub(super) succeeded: IntCounter,
    pub(super) failed: IntCounter,
    pub(super) delayed_by_budget: IntCounter,
    pub(super) delayed_by_disk: IntCounter,
    pub(super) delayed_by_quota: IntCounter,
    pub(super) parked: IntCounter,
}

pub(super) static COUNTERS: LazyLock<Counters> = LazyLock::new(|| {
    let help = "Commands that fire a slot's due timers, which this node proposed as a leader, and which ran";
    let [succeeded, failed] = series("raftkv_wakes_total", help, "result", ["ok", "failed"]);
    let help =
        "Times that due timers waited for the node's budget, for disk space or for a byte quota";
    let [delayed_by_budget, delayed_by_disk, delayed_by_quota] =
        series("raftkv_wake_delays_total", help, "reason", ["budget", "disk", "quota"]);
    let help = "Failures that left a timer parked, in the shards that this node leads";
    let parked = register_int_counter!("raftkv_timers_parked_total", help)
        .expect("the name is valid and used once");
    Counters { succeeded, failed, delayed_by_budget, delayed_by_disk, delayed_by_quota, parked }
});

pub(crate) fn series<const N: usize>(
    name: &str,
    help: &str,
    label: &str,
    values: [&str; N],
) -> [IntCounter; N] {
    let family =
        register_int_counter_vec!(name, help, &[label]).expect("the name is valid and used once");
    values.map(|value| family.with_label_values(&[value]))
}

/// Makes all series appear with the value 0.
pub(super) fn register() {
    LazyLock::force(&COUNTERS);
}
