//! The limits of requests.

use std::time::Duration;

use raft_kv_engine::MAX_SCAN_TIME;
use raft_kv_sandbox::MAX_LOG_LINES_PER_SECOND;

use super::pacing::default_percent;

/// Limits on client requests.
#[derive(Clone, Copy, Debug)]
pub struct RequestLimits {
    /// Longest key, in bytes.
    pub key_bytes: usize,
    /// Longest value, in bytes.
    pub value_bytes: usize,
    /// Most operations in one batch.
    pub batch_operations: usize,
    /// Most bytes of keys, values and commands in one request, and of values in its answer.
    pub request_bytes: usize,
    /// Bytes of answers, to all requests together, that may wait to be sent.
    pub answer_bytes: usize,
    /// This far beyond `answer_bytes`, commands are refused even if their answers are usually short.
    pub answer_margin_bytes: usize,
    /// Most bytes of all requests that the node works on at once.
    pub node_request_bytes: usize,
    /// Modules of plugins that may be uploaded at once.
    pub uploads: usize,
    /// Most pairs in a scan response that is not streamed.
    pub scan_pairs: u64,
    /// Time in scans after which a query may open no further one.
    pub scan_time: Duration,
    /// Reads that may run or wait on threads of their own.
    pub long_reads: usize,
    /// Lines of one module that reach the node's log each second.
    pub plugin_log_lines: u32,
    /// Processor time for heavy requests while light ones are served, in percent of one core.
    pub heavy_cpu_percent: u32,
    /// Longest time to work on one request.
    pub timeout: Duration,
    /// A request that takes this long is logged; a tenth of `timeout` unless given.
    pub slow_request: Option<Duration>,
}

impl Default for RequestLimits {
    fn default() -> Self {
        RequestLimits {
            key_bytes: 64 << 10,
            value_bytes: 8 << 20,
            batch_operations: 100_000,
            request_bytes: 64 << 20,
            answer_bytes: 256 << 20,
            answer_margin_bytes: 128 << 20,
            node_request_bytes: 256 << 20,
            uploads: 16,
            scan_pairs: 10_000,
            scan_time: MAX_SCAN_TIME,
            long_reads: 256,
            plugin_log_lines: MAX_LOG_LINES_PER_SECOND,
            heavy_cpu_percent: default_percent(),
            timeout: Duration::from_secs(10),
            slow_request: None,
        }
    }
}

impl RequestLimits {
    /// The bytes that one batch has in proposals at once: two of the longest commands, and some short ones. It is the
    /// same on all machines, since these must fit a keyspace's share of `proposal-bytes` at a small leader.
    pub const BATCH_WINDOW_BYTES: usize = 20 << 20;

    /// Longest message that is decoded. Below it, an oversized request gets an error that names the
    /// exceeded limit; above it, only a size error.
    pub fn message_bytes(&self) -> usize {
        2 * self.request_bytes
    }

    /// Longest command or query: a key, a value, and what the plugin's format adds.
    pub fn command_bytes(&self) -> usize {
        self.key_bytes + self.value_bytes + 1024
    }
}
