//! The machine's metrics. They are in the process's default registry.

use std::{cell::Cell, sync::LazyLock};

use prometheus::{
    Histogram, HistogramTimer, IntCounterVec, register_histogram, register_int_counter_vec,
};

/// Upper bounds of the histogram, in seconds.
const APPLY_BUCKETS: [f64; 12] =
    [0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.01, 0.025, 0.1, 0.25, 1.0, 10.0];

/// Reading the clock is a measurable part of a small batch.
const TIMED_EVERY: u32 = 8;

static APPLY: LazyLock<Histogram> = LazyLock::new(|| {
    let help = "Time to apply one batch of committed log entries; every eighth is timed";
    register_histogram!("raftkv_apply_duration_seconds", help, APPLY_BUCKETS.to_vec())
        .expect("the name is valid and used once")
});

static SNAPSHOTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Snapshots that this node created for others or installed";
    register_int_counter_vec!("raftkv_snapshots_total", help, &["kind", "result"])
        .expect("the name is valid and used once")
});

/// Makes all series appear with the value 0.
pub(super) fn register() {
    LazyLock::force(&APPLY);
    for kind in ["create", "install"] {
        for result in ["ok", "error"] {
            SNAPSHOTS.with_label_values(&[kind, result]).inc_by(0);
        }
    }
}

/// Times one batch in [`TIMED_EVERY`] until the result is dropped.
pub(super) fn time_batch() -> Option<HistogramTimer> {
    thread_local!(static BATCHES: Cell<u32> = const { Cell::new(0) });
    let batches = BATCHES.replace(BATCHES.get().wrapping_add(1));
    batches.is_multiple_of(TIMED_EVERY).then(|| APPLY.start_timer())
}

pub(super) fn snapshot_created(succeeded: bool) {
    count_snapshot("create", succeeded);
}

pub(super) fn snapshot_installed(succeeded: bool) {
    count_snapshot("install", succeeded);
}

fn count_snapshot(kind: &str, succeeded: bool) {
    SNAPSHOTS.with_label_values(&[kind, if succeeded { "ok" } else { "error" }]).inc();
}
