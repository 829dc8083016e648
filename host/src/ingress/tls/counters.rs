//! The metrics of TLS.

use std::{sync::LazyLock, time::SystemTime};

use prometheus::{
    IntCounter, IntCounterVec, IntGaugeVec, register_int_counter, register_int_counter_vec,
    register_int_gauge_vec,
};

const ONCE: &str = "the name is valid and used once";

static CONNECTIONS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Connections to a node that has certificates, by how they began";
    register_int_counter_vec!("raftkv_tls_connections_total", help, &["outcome"]).expect(ONCE)
});

static EXPIRY: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "When the certificates in use expire, in seconds since 1970";
    register_int_gauge_vec!("raftkv_tls_expiry_timestamp_seconds", help, &["for", "file"])
        .expect(ONCE)
});

pub(super) static RELOAD_FAILURES: LazyLock<IntCounter> = LazyLock::new(|| {
    let help = "Attempts to reload certificates that failed; the previous ones stay in use";
    register_int_counter!("raftkv_tls_reload_failures_total", help).expect(ONCE)
});

/// How a connection began.
#[derive(Clone, Copy)]
pub(super) enum Outcome {
    Encrypted,
    Plain,
    /// The handshake failed, or the caller's certificate is invalid.
    Failed,
}

impl Outcome {
    fn counter(self) -> IntCounter {
        CONNECTIONS.with_label_values(&[match self {
            Outcome::Encrypted => "encrypted",
            Outcome::Plain => "plain",
            Outcome::Failed => "failed",
        }])
    }
}

/// Shows the counters from the start, so that their first increase is seen.
pub(super) fn register() {
    LazyLock::force(&RELOAD_FAILURES);
    for outcome in [Outcome::Encrypted, Outcome::Plain, Outcome::Failed] {
        outcome.counter();
    }
}

pub(super) fn count(outcome: Outcome) {
    outcome.counter().inc();
}

pub(super) fn set_expiry(side: &str, file: &str, at: SystemTime) {
    let seconds = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    EXPIRY.with_label_values(&[side, file]).set(i64::try_from(seconds).unwrap_or(i64::MAX));
}
