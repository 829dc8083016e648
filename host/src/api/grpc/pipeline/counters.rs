//! Counts how full the reads and writes of all pipelines are.

use std::sync::LazyLock;

use prometheus::{IntCounter, register_int_counter};

struct Counters {
    chunks: IntCounter,
    requests: IntCounter,
    frames: IntCounter,
    bytes: IntCounter,
}

static COUNTERS: LazyLock<Counters> = LazyLock::new(|| Counters {
    chunks: counter("raftkv_pipeline_chunks_total", "Chunks of requests that were read together"),
    requests: counter("raftkv_pipeline_requests_total", "Requests read from pipelines"),
    frames: counter("raftkv_pipeline_sent_frames_total", "Frames of answers sent on pipelines"),
    bytes: counter("raftkv_pipeline_sent_bytes_total", "Bytes of answers sent on pipelines"),
});

fn counter(name: &str, help: &str) -> IntCounter {
    register_int_counter!(name, help).expect("the name is valid and used once")
}

/// Makes the counters appear in `/metrics` before the first pipeline is opened.
pub(in crate::api) fn register_counters() {
    LazyLock::force(&COUNTERS);
}

/// Counts a chunk, unless it holds only the end of its stream.
pub(super) fn count_chunk(requests: usize) {
    if requests > 0 {
        COUNTERS.chunks.inc();
        COUNTERS.requests.inc_by(requests as u64);
    }
}

pub(super) fn count_frame(bytes: usize) {
    COUNTERS.frames.inc();
    COUNTERS.bytes.inc_by(bytes as u64);
}
