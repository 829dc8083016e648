//! Limits on the resources that clients can hold before their requests reach a handler.

pub(super) mod intake;
pub(super) mod pressure;
pub(super) mod throttle;
pub(super) mod turns;
pub(super) mod watches;

use std::{sync::LazyLock, time::Duration};

use prometheus::{IntGauge, register_int_gauge};

/// Settings of the server.
#[derive(Clone, Copy, Debug)]
pub struct ServerLimits {
    /// Concurrent connections, capped at half of the process's file descriptors.
    pub connections: usize,
    /// Concurrent requests, excluding those from other nodes.
    pub requests: usize,
    /// Concurrent watches and waiting queries. They do not count as requests.
    pub watches: usize,
    /// Total bytes of partly received requests.
    pub incoming_bytes: usize,
    /// Pipelines whose reading is paused. Each can buffer one HTTP/2 stream window.
    pub paused_pipelines: usize,
    /// Timeout for a request that stops arriving, and for a client that stops reading responses.
    pub silence: Duration,
    /// An HTTP/1 connection is closed if the head of its next request has not come in this time.
    pub idle_timeout: Duration,
}

/// One connection may use 1/N of the limit of concurrent requests.
const SHARE_OF_REQUESTS: usize = 64;
/// Minimum stream limit: clients assume 100 until they receive the server's settings.
const LEAST_STREAMS: usize = 128;

impl ServerLimits {
    /// The requests that one connection may have at once.
    pub(super) fn share(&self) -> usize {
        (self.requests / SHARE_OF_REQUESTS).max(LEAST_STREAMS)
    }
}

impl Default for ServerLimits {
    fn default() -> Self {
        ServerLimits {
            connections: 16_384,
            requests: 16_384,
            watches: 32_768,
            incoming_bytes: 256 << 20,
            paused_pipelines: 256,
            silence: Duration::from_secs(30),
            // Above the 60 s for which proxies usually keep a connection, so that they close it first.
            idle_timeout: Duration::from_secs(75),
        }
    }
}

static CONNECTIONS: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "Open connections of clients and other nodes, bounded by max-connections";
    register_int_gauge!("raftkv_server_connections", help).expect("the name is valid and used once")
});

/// Counts a connection for as long as it is open.
pub(super) struct OpenConnection(());

impl OpenConnection {
    pub(super) fn count() -> Self {
        CONNECTIONS.inc();
        OpenConnection(())
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        CONNECTIONS.dec();
    }
}
