//! Checks that `docs/bounds.md` matches the code.

use std::{collections::BTreeMap, fs, path::Path};

use raft_kv_common::bounds::{self, Bound};
use raft_kv_engine::{CompileLimits, DEFAULT_EVENT_BYTES, MAX_KEPT_BYTES, MAX_OUTCOMES};
use raft_kv_sandbox::{
    Limits, MAX_EMITTED_BYTES, MAX_ENTRY_COST, MAX_MODULE_BYTES, MAX_OUTPUT_BYTES,
    MAX_RESPONSE_BYTES, MAX_WRITES, MAX_WRITTEN_BYTES,
};
use raft_kv_service::{
    Admission, RequestLimits, heavy_cpu_percent,
    metrics::{Metrics, NodeFigures},
};
use raft_kv_topology::meta::{
    MAX_JOIN_TOKENS, MAX_RECEIPT_BYTES, MAX_REMOVED_NODES, MAX_USER_TOKENS, MAX_USERS,
    MAX_USERS_BYTES,
};

use super::{Quota, ServerLimits, TRACKED_CALLERS};
use crate::{
    api::Outbox,
    ingress::{MAX_HANDSHAKES, MAX_HEALTH_CALLS},
};

fn count(number: u64) -> String {
    let digits = number.to_string();
    let separated = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
    separated.collect::<Vec<_>>().join(",")
}

fn bytes(number: u64) -> String {
    let units = [("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let unit = units.into_iter().find(|(_, shift)| number.is_multiple_of(1_u64 << shift));
    unit.map_or(number.to_string(), |(unit, shift)| format!("{} {unit}", number >> shift))
}

/// The bounds and their defaults, as people write them.
fn defaults() -> BTreeMap<&'static str, String> {
    let (limits, plugin) = (RequestLimits::default(), Limits::default());
    let (raft, compiler) = (raft_lite::Config::default(), CompileLimits::default());
    let server = ServerLimits::default();
    let caller = Quota::default();
    let or_none = |limit: u64| if limit == 0 { "none".to_owned() } else { count(limit) };
    BTreeMap::from([
        ("caller-requests", or_none(caller.requests_per_second)),
        ("caller-bytes", or_none(caller.bytes_per_second)),
        ("caller-connections", or_none(caller.connections)),
        ("caller-streams", or_none(caller.streams)),
        ("tracked-callers", count(TRACKED_CALLERS as u64)),
        ("max-connections", count(server.connections as u64)),
        ("max-requests", count(server.requests as u64)),
        ("max-watches", count(server.watches as u64)),
        ("watch-bytes", bytes(Outbox::new(limits.answer_bytes, server.silence).limit() as u64)),
        ("event-bytes", bytes(DEFAULT_EVENT_BYTES as u64)),
        ("health-calls", count(MAX_HEALTH_CALLS as u64)),
        ("tls-handshakes", count(MAX_HANDSHAKES as u64)),
        ("admin-receipts", bytes(MAX_RECEIPT_BYTES as u64)),
        ("cluster-users", count(MAX_USERS as u64)),
        ("cluster-users-bytes", bytes(MAX_USERS_BYTES as u64)),
        ("user-tokens", count(MAX_USER_TOKENS as u64)),
        ("removed-users", count(MAX_USERS as u64)),
        ("join-tokens", count(MAX_JOIN_TOKENS as u64)),
        ("removed-nodes", count(MAX_REMOVED_NODES as u64)),
        ("max-incoming-bytes", bytes(server.incoming_bytes as u64)),
        ("max-paused-pipelines", count(server.paused_pipelines as u64)),
        ("idle-timeout", format!("{} s", server.idle_timeout.as_secs())),
        ("silence-ms", count(server.silence.as_millis() as u64)),
        ("key-bytes", bytes(limits.key_bytes as u64)),
        ("value-bytes", bytes(limits.value_bytes as u64)),
        ("batch-operations", count(limits.batch_operations as u64)),
        ("message-items", count(raft_kv_proto::MAX_MESSAGE_ITEMS as u64)),
        ("request-bytes", bytes(limits.request_bytes as u64)),
        ("queue-delay", format!("{} s", Admission::QUEUE_DELAY.as_secs())),
        ("request-timeout-ms", count(limits.timeout.as_millis() as u64)),
        ("answer-bytes", bytes(limits.answer_bytes as u64)),
        ("node-request-bytes", bytes(limits.node_request_bytes as u64)),
        ("node-memory-bytes", "by machine".to_owned()),
        ("scan-pairs", count(limits.scan_pairs)),
        ("scan-time-ms", count(limits.scan_time.as_millis() as u64)),
        ("long-reads", count(limits.long_reads as u64)),
        ("proposal-bytes", bytes(raft.proposal_budget_bytes as u64)),
        ("entry-output", bytes(MAX_OUTPUT_BYTES as u64)),
        ("entry-cost", count(MAX_ENTRY_COST)),
        ("heavy-cpu-percent", count(heavy_cpu_percent(2).into())),
        ("response-bytes", bytes(MAX_RESPONSE_BYTES as u64)),
        ("written-bytes", bytes(MAX_WRITTEN_BYTES as u64)),
        ("command-writes", count(MAX_WRITES as u64)),
        ("command-events", bytes(MAX_EMITTED_BYTES as u64)),
        ("fuel", count(plugin.fuel_per_command)),
        ("memory-bytes", bytes(plugin.memory_bytes as u64)),
        ("session-results", count(MAX_OUTCOMES as u64)),
        ("kept-answer", bytes(MAX_KEPT_BYTES as u64)),
        ("module-bytes", bytes(MAX_MODULE_BYTES as u64)),
        ("workflow-cache-bytes", bytes(raft_kv_sandbox::WORKFLOW_CACHE_BYTES as u64)),
        ("compile-memory-bytes", bytes(compiler.memory_bytes)),
        ("compile-cpu-seconds", count(compiler.cpu_seconds)),
        ("uploads", count(limits.uploads as u64)),
        ("plugin-log", count(u64::from(limits.plugin_log_lines))),
        ("node-log-bytes", bytes(raft.node_log_bytes)),
        ("node-cache-bytes", bytes(raft.node_cache_bytes)),
        ("node-apply-backlog-bytes", bytes(raft.node_apply_backlog_bytes)),
    ])
}

#[test]
fn the_table_of_bounds_is_that_of_the_code() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(root.join("docs/bounds.md")).unwrap();
    let settings = fs::read_to_string(root.join("docs/settings.md")).unwrap();
    crate::ingress::Throttle::new(&super::CallerLimits::default());
    Bound::ALL.into_iter().for_each(Bound::reached);
    bounds::OVERLOAD_REFUSALS.inc();
    let shown = Metrics::default().text(&NodeFigures::default());
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    let rows = rows.map(|row| row.split('|').map(str::trim).collect::<Vec<_>>());
    let mut documented = BTreeMap::new();
    for row in rows {
        let [name, _what, default, setting, _beyond, metric, ..] = row[..] else {
            panic!("a row without all columns: {row:?}")
        };
        let name = name.trim_end_matches('`');
        assert!(!setting.is_empty(), "{name} has no setting and is not fixed");
        assert!(!metric.is_empty(), "{name} has no metric");
        documented.insert(name, default.to_owned());
        if ["`server`", "`limits`", "`plugins`", "`raft`"]
            .iter()
            .any(|table| setting.starts_with(table))
        {
            // A duration's key has no unit there, its value has.
            let key = name.trim_end_matches("-ms").trim_end_matches("-seconds");
            assert!(settings.contains(&format!(".{key}` |")), "settings.md has no {key}");
        }
        for metric in metric.split('`').filter(|word| word.starts_with("raftkv_")) {
            // These are shown once there is something to count, or a machine to count on.
            let is_late = [
                "raftkv_plugin_commands_total",
                "raftkv_server_connections",
                "raftkv_workflow_replays_total",
            ];
            assert!(
                is_late.contains(&metric) || shown.contains(&format!("# HELP {metric} ")),
                "{metric}"
            );
        }
        if metric.starts_with("counted") {
            let counted = format!("{}{{bound=\"{name}\"}}", bounds::METRIC);
            assert!(shown.contains(&counted), "{counted}");
        }
    }
    assert_eq!(documented, defaults());
    for bound in Bound::ALL {
        assert!(documented.contains_key(bound.name()), "{bound:?} has no row");
    }
}
