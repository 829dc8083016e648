//! Numbers at and beyond the ends of their ranges.

use raft_kv_tests::NodeOptions;

use super::{assert_refused, assert_taken, print};

#[test]
fn a_number_out_of_range_is_refused_with_the_range() {
    for (words, said) in [
        ("RAFT_KV_SERVER_THREADS=4097", "server.threads must be between 1 and 4096, and is 4097"),
        ("RAFT_KV_RAFT_WORKERS=0", "and is 0 (environment RAFT_KV_RAFT_WORKERS)"),
        ("RAFT_KV_RAFT_APPLIERS=18446744073709551615", "between 1 and 4096"),
        ("RAFT_KV_RAFT_TICK=1h", "between \"1ms\" and \"1m\""),
        ("RAFT_KV_RAFT_ELECTION_TICKS=2", "between 3 and 1000000"),
        ("RAFT_KV_RAFT_ELECTION_TICKS=4294967296", "between 3 and 1000000"),
        ("RAFT_KV_RAFT_SNAPSHOT_BYTES_PER_SECOND=64", "at least 32768, or 0 for no limit"),
        ("RAFT_KV_SERVER_SILENCE=0s", "above 0"),
        ("RAFT_KV_LIMITS_UPLOADS=18446744073709551616", "not a whole number from 0 to"),
        ("RAFT_KV_LIMITS_UPLOADS=1KiB", "not a whole number"),
        ("RAFT_KV_RAFT_NODE_LOG_BYTES=16777216TiB", "not a size"),
        ("RAFT_KV_STORAGE_BLOCK_CACHE_BYTES=512M", "such as 256MiB"),
        ("--slots=16385", "1 to 16384"),
        ("--shards=0", "1 to the number of slots"),
    ] {
        assert_refused(&print(words, ""), said);
    }
}

#[test]
fn a_number_that_earlier_releases_took_is_cut_to_its_range_with_a_warning() {
    for (words, key, used) in [
        ("RAFT_KV_STORAGE_MEMTABLE_BYTES=64", "memtable-bytes", "131072"),
        ("RAFT_KV_STORAGE_MEMTABLE_BYTES=1TiB", "memtable-bytes", "137438953472"),
        ("RAFT_KV_RAFT_NODE_APPLY_BACKLOG_BYTES=0", "node-apply-backlog-bytes", "1048576"),
        ("RAFT_KV_SERVER_SILENCE=365d", "silence", "\"24d\""),
        ("RAFT_KV_LIMITS_REQUEST_TIMEOUT=365d", "request-timeout", "\"24d\""),
    ] {
        let ran = print(words, "");
        assert!(ran.stderr.contains(&format!("the node uses {used}")), "{words}: {}", ran.stderr);
        assert!(ran.text().contains(&format!("\n{key} = {used} #")), "{words}: {}", ran.text());
    }
}

#[test]
fn the_largest_number_is_printed_as_valid_toml() {
    let line = "split-bytes = \"18446744073709551615\"";
    let first = print("RAFT_KV_BALANCER_SPLIT_BYTES=18446744073709551615", "");
    assert_taken(&first, line);
    assert_taken(&print("", first.text()), line);
}

/// These have no upper limit, or none below that of their type.
const LARGEST: &str = r#"
[server]
max-connections = MAX
max-requests = MAX
max-incoming-bytes = MAX
max-paused-pipelines = MAX
max-watches = MAX
silence-ms = MAX
[limits]
batch-operations = MAX
scan-pairs = MAX
scan-time-ms = MAX
answer-bytes = MAX
event-bytes = MAX
node-request-bytes = MAX
uploads = MAX
request-timeout-ms = MAX
plugin-log = 4294967295
heavy-cpu-percent = 4294967295
[caller-limits]
requests-per-second = MAX
bytes-per-second = MAX
connections = MAX
streams = MAX
[storage]
block-cache-bytes = MAX
[raft]
quiesce-after-ticks = MAX
snapshot-bytes-per-second = MAX
proposal-bytes = MAX
node-log-bytes = MAX
node-cache-bytes = MAX
node-apply-backlog-bytes = MAX
clock-tolerance = "18446744073709551615ms"
[balancer]
replace-after = "18446744073709551615ms"
settle-ms = MAX
split-bytes = MAX
split-operations = MAX
merge-bytes = MAX
[upgrade]
settle = "18446744073709551615ms"
[plugins]
compile-cpu = "18446744073709551615ms"
compile-memory-bytes = MAX
"#;

const SMALLEST: &str = r#"
[server]
threads = 1
max-paused-pipelines = 1
max-watches = 1
[limits]
key-bytes = 1
value-bytes = 1
batch-operations = 1
scan-pairs = 1
long-reads = 1
answer-bytes = 1
event-bytes = 1
uploads = 1
plugin-log = 1
heavy-cpu-percent = 1
[storage]
memtable-bytes = 0
block-cache-bytes = 0
disk-reserve-bytes = 0
[raft]
quiesce-after-ticks = 1
snapshot-bytes-per-second = 0
node-cache-bytes = 0
node-apply-backlog-bytes = 0
clock-tolerance = "1ms"
[balancer]
replace-after = 0
settle = "0s"
merge-bytes = 0
"#;

#[test]
fn a_node_serves_and_stops_with_the_smallest_and_the_largest_numbers() {
    for file in [SMALLEST.to_owned(), LARGEST.replace("MAX", "\"18446744073709551615\"")] {
        let mut node = NodeOptions::new().shards(1).config(&file).start();
        let mut http = node.http();
        assert_eq!(http.request("PUT", "/kv/k", b"v").unwrap().status, 200, "{file}");
        assert_eq!(http.get("/kv/k").unwrap().text(), "v", "{file}");
        for path in ["/kv?prefix=k", "/metrics", "/admin/cluster"] {
            assert_eq!(http.get(path).unwrap().status, 200, "{path}: {file}");
        }
        node.stop();
        assert!(!node.stderr().contains("panicked"), "{}", node.stderr());
    }
}
