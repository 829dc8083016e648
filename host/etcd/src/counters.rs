//! The front's metrics.

use std::sync::LazyLock;

use prometheus::{
    IntCounter, IntCounterVec, IntGauge, register_int_counter_vec, register_int_gauge,
};

use crate::{Method, method::METHODS};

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

pub(crate) fn count<T, E>(method: Method, result: Result<T, E>) -> Result<T, E> {
    CALLS[method as usize][usize::from(result.is_err())].inc();
    result
}
