//! The cluster's nodes, shards and operations as text.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    fmt::Write,
    slice,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use raft_kv_client::{
    ClusterFault, ClusterNode, ClusterOperation, ClusterShard, ClusterState, FailedReplica,
    LevelStatus, OperationState, RebuildPreview, RemovalPreview, TimeChange, scripting::is_switch,
};
use raft_kv_proto::keyspace::DEFAULT_KEYSPACE;
use raft_kv_text::escape;

use super::{
    keyspace, on_or_off, or_dash, size, slots,
    table::{fields, table},
    time, zones,
};

/// The most finished operations that the overview shows.
const ENDED_SHOWN: usize = 5;
/// The most unavailable shards that the overview explains.
const REASONS_SHOWN: usize = 10;

/// A summary line, the nodes, the shards, and running and recent operations.
pub fn overview(cluster: &ClusterState, faults: &[ClusterFault], now: Duration) -> String {
    let ClusterState { cluster_id, version, slots: count, .. } = cluster;
    let balancer = on_or_off(cluster.balancer);
    let (extent, of_default) = if keyspace::are_shown(&cluster.shards) {
        let names = cluster.shards.iter().map(|shard| &*shard.keyspace).chain([DEFAULT_KEYSPACE]);
        (format!("{} keyspaces", names.collect::<BTreeSet<_>>().len()), " of default")
    } else {
        (format!("{count} slots"), "")
    };
    let mut text =
        format!("cluster {cluster_id}, {extent}, routing version {version}, balancer {balancer}\n");
    // Writing to a string cannot fail.
    if !cluster.unowned_slots.is_empty() {
        let _ = writeln!(text, "unowned slots{of_default}: {}", slots(&cluster.unowned_slots));
    }
    if let Some(status) = cluster.level.as_ref().filter(|s| s.level < s.newest_level || s.held) {
        text += &level(status);
    }
    text += &super::builds(cluster.nodes.iter().map(|node| (&*node.node_id, &*node.version)));
    let _ = write!(text, "\n{}\n{}", nodes(&cluster.nodes), shards(&cluster.shards));
    let causes = faults.iter().map(|fault| format!("{}. {}", fault.message, fault.advice));
    for (place, line) in causes.chain(troubles(cluster)).enumerate() {
        let gap = if place == 0 { "\n" } else { "" };
        let _ = writeln!(text, "{gap}{}", escape(&line));
    }
    let mut shown: Vec<ClusterOperation> = cluster.operations.clone();
    shown.sort_by_key(|operation| Reverse(operation.id));
    let mut ended = 0;
    shown.retain(|operation| {
        ended += usize::from(!is_running(operation));
        is_running(operation) || ended <= ENDED_SHOWN
    });
    if !shown.is_empty() {
        let _ = write!(text, "\n{}", operations(&shown, now));
    }
    text
}

/// Whether the cluster's majority is lost, why shards do not serve, and remarks on zones; a line each.
fn troubles(cluster: &ClusterState) -> Vec<String> {
    let mut lines = Vec::new();
    let meta = || cluster.nodes.iter().filter(|node| node.meta);
    let down = meta().filter(|node| node.state != "up").map(|node| node.node_id.as_str());
    let down: Vec<&str> = down.collect();
    if !down.is_empty() && 2 * down.len() >= meta().count() {
        lines.push(format!(
            "the cluster's majority is lost: {} of the {} nodes of the meta group are down ({}); \
             start them, or see docs/operate/disaster.md if their data is gone",
            down.len(),
            meta().count(),
            down.join(", ")
        ));
    }
    let mut reasons = cluster.shards.iter().filter_map(|shard| shard.reason.as_ref());
    lines.extend(reasons.by_ref().take(REASONS_SHOWN).cloned());
    let more = reasons.count();
    if more > 0 {
        lines.push(format!("shards that do not serve besides these: {more}; see `shard show`"));
    }
    lines.extend(shortfall(cluster));
    lines.extend(zones::remarks(cluster));
    lines
}

/// A line on the shards that have too few voters, also while an operation adds one.
fn shortfall(cluster: &ClusterState) -> Option<String> {
    let wanted = cluster.replicas_wanted as usize;
    let is_short = |shard: &&ClusterShard| shard.replicas.len() < wanted;
    let short = Vec::from_iter(cluster.shards.iter().filter(is_short));
    let advice = match cluster.nodes.iter().filter(|node| !node.draining).count() {
        nodes if nodes < wanted => "have another node join",
        _ if cluster.balancer => {
            "wait for the balancer, which needs a node that is up and has room"
        }
        _ => "turn the balancer on, or run `shard add-replica`",
    };
    let (count, first) = (short.len(), &short.first()?.shard_id);
    Some(format!(
        "shards with fewer than {wanted} replicas: {count}, such as {first}; stop no node, and {advice}"
    ))
}

/// The result of `node remove --dry-run`.
pub fn removal_preview(node: &str, preview: &RemovalPreview) -> String {
    let RemovalPreview { shards, nodes_left, unreachable_nodes, replicas, replicas_wanted, .. } =
        preview;
    let mut lines = vec![
        format!("dry run: {node} can be removed"),
        format!("shards with a replica on it: {}", shards.len()),
        format!("nodes left: {}", nodes_left.join(", ")),
        format!("replicas of each shard afterwards: {replicas} of {replicas_wanted}"),
    ];
    if !unreachable_nodes.is_empty() {
        let nodes = unreachable_nodes.join(", ");
        lines.push(format!("the removal may have to wait for nodes that are down: {nodes}"));
    }
    lines.iter().map(|line| format!("{}\n", escape(line))).collect()
}

/// The feature level in a line, and a line for each reason why it does not rise.
pub fn level(status: &LevelStatus) -> String {
    let mut text = format!("feature level {}", status.level);
    // Writing to a string cannot fail.
    if status.level < status.newest_level {
        let _ = write!(text, " of {}", status.newest_level);
    }
    text += if status.held { ", held\n" } else { "\n" };
    for reason in &status.waiting_for {
        let _ = writeln!(text, "  {}", escape(reason));
    }
    text
}

/// A table of nodes. It has the last column only if a node has a zone.
pub fn nodes(nodes: &[ClusterNode]) -> String {
    let columns =
        ["NODE", "ADDRESS", "STATE", "REPLICAS", "LEADERS", "DISK", "FREE", "VERSION", "ZONE"];
    let mut rows = vec![columns.map(str::to_owned)];
    rows.extend(nodes.iter().map(|node| {
        let reported = |bytes| if node.state == "down" { "-".to_owned() } else { size(bytes) };
        [
            node.node_id.clone(),
            or_dash(node.address.clone()),
            node_state(node),
            node.replicas.to_string(),
            node.leaders.to_string(),
            reported(node.disk_usage_bytes),
            reported(node.disk_free_bytes),
            or_dash(node.version.clone()),
            or_dash(node.zone.clone().unwrap_or_default()),
        ]
    }));
    let shown = columns.len() - usize::from(nodes.iter().all(|node| node.zone.is_none()));
    table(&rows.iter().map(|row| &row[..shown]).collect::<Vec<_>>())
}

pub(super) fn node_state(node: &ClusterNode) -> String {
    let remarks =
        [(node.draining, ", draining"), (node.catching_up, ", catching up"), (node.meta, ", meta")];
    let remarks = remarks.into_iter().filter(|(applies, _)| *applies);
    remarks.fold(node.state.clone(), |state, (_, remark)| state + remark)
}

/// A table of shards.
pub fn shards(shards: &[ClusterShard]) -> String {
    let columns = ["SHARD", "KEYSPACE", "SLOTS", "LEADER", "REPLICAS", "SIZE", "STATE"];
    let mut rows = vec![columns.map(str::to_owned)];
    rows.extend(shards.iter().map(|shard| {
        [
            shard.shard_id.clone(),
            shard.keyspace.clone(),
            or_dash(slots(&shard.slots)),
            or_dash(shard.leader.clone().unwrap_or_default()),
            or_dash(replicas(shard)),
            shard_size(shard),
            shard_state(shard),
        ]
    }));
    table(&keyspace::optional_column(rows, shards))
}

/// The nodes with a replica; learners are prefixed with `+`.
fn replicas(shard: &ClusterShard) -> String {
    let learners = shard.learners.iter().map(|node| format!("+{node}"));
    shard.replicas.iter().cloned().chain(learners).collect::<Vec<_>>().join(",")
}

/// The size of its files stands in until a shard's keys and values are counted.
pub(super) fn shard_size(shard: &ClusterShard) -> String {
    size(shard.data_bytes.unwrap_or(shard.bytes))
}

pub(super) fn shard_state(shard: &ClusterShard) -> String {
    let state = shard.state.replace('_', " ");
    match shard.operation {
        Some(operation) => format!("{state}, operation {operation}"),
        None => state,
    }
}

/// A shard's replicas, and what may be lost if it is rebuilt from one of them.
pub fn rebuild_preview(preview: &RebuildPreview) -> String {
    let columns = ["NODE", "STATE", "APPLIED", "COMMITTED", "LAST", "STATE HASH", "REASON"];
    let mut rows = vec![columns.map(str::to_owned)];
    rows.extend(preview.replicas.iter().map(|replica| {
        [
            replica.node_id.clone(),
            // The API calls a quarantined replica `halted`.
            replica.state.replace("halted", "quarantined"),
            replica.applied_index.to_string(),
            replica.commit_index.to_string(),
            replica.last_index.to_string(),
            replica.state_hash.clone(),
            or_dash(replica.reason.clone()),
        ]
    }));
    let lost: String =
        preview.may_be_lost.iter().map(|lost| format!("  {}\n", escape(lost))).collect();
    let lost = match lost.is_empty() {
        true => "the nodes know of no writes that would be lost\n".to_owned(),
        false => format!("may be lost:\n{lost}"),
    };
    format!("{}\n{lost}", table(&rows))
}

/// A shard's new time, and its effect on keys with a TTL.
pub fn time_change(shard: &str, change: &TimeChange, dry_run: bool) -> String {
    let TimeChange { from, to, .. } = *change;
    // RFC 3339 ends with the year 9999.
    let last = UNIX_EPOCH + Duration::from_secs(253_402_300_799);
    let utc = |time: SystemTime| humantime::format_rfc3339_seconds(time.min(last));
    let verb = if dry_run { "would be" } else { "was" };
    let effect = match from.duration_since(to) {
        Ok(back) => format!("expire {} later", time(back.as_secs())),
        Err(_) => "are removed if they expire before then".to_owned(),
    };
    format!(
        "the time of {shard} {verb} set from {} to {}: keys with a TTL {effect}\n",
        utc(from),
        utc(to)
    )
}

/// The row for a quarantined replica.
fn failed(replica: &FailedReplica) -> [String; 2] {
    let FailedReplica { node_id, reason, rebuilds, .. } = replica;
    let again = match rebuilds {
        0 => String::new(),
        times => format!(" (rebuilt {times} times in the last hours; the delay grows each time)"),
    };
    [format!("quarantined on {node_id}"), format!("{reason}{again}")]
}

/// The details of a shard.
pub fn shard(shard: &ClusterShard) -> String {
    let plugin = shard.plugin.as_ref();
    let plugin = plugin.map(|plugin| format!("{} {}", plugin.name, plugin.version));
    let mut rows = vec![
        ["shard".to_owned(), shard.shard_id.clone()],
        ["group".to_owned(), shard.group.to_string()],
        ["slots".to_owned(), or_dash(slots(&shard.slots))],
        ["epoch".to_owned(), shard.epoch.to_string()],
        ["leader".to_owned(), or_dash(shard.leader.clone().unwrap_or_default())],
        ["replicas".to_owned(), or_dash(shard.replicas.join(","))],
        ["learners".to_owned(), or_dash(shard.learners.join(","))],
        ["state".to_owned(), shard_state(shard)],
        ["size".to_owned(), shard_size(shard)],
        ["in files".to_owned(), size(shard.bytes)],
        ["applied".to_owned(), shard.applied_index.to_string()],
        ["plugin".to_owned(), or_dash(plugin.unwrap_or_default())],
    ];
    if keyspace::are_shown(slice::from_ref(shard)) {
        rows.insert(1, ["keyspace".to_owned(), shard.keyspace.clone()]);
    }
    rows.extend(shard.reason.iter().map(|reason| ["reason".to_owned(), reason.clone()]));
    rows.extend(shard.failed.iter().map(failed));
    fields(&rows)
}

/// A table of operations.
pub fn operations(operations: &[ClusterOperation], now: Duration) -> String {
    let columns = ["ID", "OPERATION", "STATE", "TOOK", "ENDED", "REASON", "MESSAGE"];
    let mut rows = vec![columns.map(str::to_owned)];
    rows.extend(operations.iter().map(|operation| {
        [
            operation.id.to_string(),
            operation.description.clone(),
            operation_state(operation),
            took(operation, now),
            or_dash(ended(operation, now).unwrap_or_default()),
            reason(operation),
            operation.message.clone(),
        ]
    }));
    table(&rows)
}

/// The details of an operation.
pub fn operation(operation: &ClusterOperation, now: Duration) -> String {
    fields(&[
        ["operation".to_owned(), operation.id.to_string()],
        ["description".to_owned(), operation.description.clone()],
        ["state".to_owned(), operation_state(operation)],
        ["message".to_owned(), or_dash(operation.message.clone())],
        ["reason".to_owned(), reason(operation)],
        ["took".to_owned(), took(operation, now)],
        ["ended".to_owned(), or_dash(ended(operation, now).unwrap_or_default())],
    ])
}

/// How an operation ended, in a line.
pub fn end(operation: &ClusterOperation) -> String {
    let ClusterOperation { id, description, state, message, .. } = operation;
    let message = without_breaks(message, &operation.breaks);
    let mut text = format!("{description}: {state}");
    // An operation that completed immediately has no id. Writing to a string cannot fail.
    if *id != 0 {
        let _ = write!(text, " (operation {id})");
    }
    if !message.is_empty() {
        let _ = write!(text, ": {}", escape(message));
    }
    text
}

/// A switch's message ends with its breaks, which are printed on lines of their own.
fn without_breaks<'a>(message: &'a str, breaks: &[String]) -> &'a str {
    let listed = Vec::from_iter(breaks.iter().map(|line| line.replace(" | ", " \\| "))).join(" | ");
    let rest = message.strip_suffix(&format!(" it breaks: {listed}"));
    rest.map_or(message, |rest| rest.trim_end_matches(" warning:").trim_end_matches(';'))
}

/// The progress of an operation, in a line.
pub fn progress(operation: &ClusterOperation) -> String {
    format!("operation {}: {}", operation.id, current_step(operation))
}

/// The step that an operation is in, and its message.
pub fn current_step(operation: &ClusterOperation) -> String {
    let ClusterOperation { step, message, .. } = operation;
    match message.as_str() {
        "" => step.clone(),
        _ => format!("{step}: {message}"),
    }
}

pub(super) fn is_running(operation: &ClusterOperation) -> bool {
    operation.state == OperationState::Running
}

fn operation_state(operation: &ClusterOperation) -> String {
    match is_running(operation) && !operation.step.is_empty() {
        true => format!("{}: {}", operation.state, operation.step),
        false if operation.partly_undone.is_empty() => operation.state.to_string(),
        false if is_switch(operation) => "partly undone".to_owned(),
        false => "outcome unknown".to_owned(),
    }
}

fn reason(operation: &ClusterOperation) -> String {
    match &operation.user {
        Some(user) => format!("user {user}"),
        None => or_dash(operation.reason.clone()),
    }
}

/// How long it took, or has taken.
fn took(operation: &ClusterOperation, now: Duration) -> String {
    let end = operation.ended_unix_ms.map_or(now, Duration::from_millis);
    time(end.saturating_sub(Duration::from_millis(operation.started_unix_ms)).as_secs())
}

/// How long ago it ended.
fn ended(operation: &ClusterOperation, now: Duration) -> Option<String> {
    let end = Duration::from_millis(operation.ended_unix_ms?);
    Some(format!("{} ago", time(now.saturating_sub(end).as_secs())))
}
