//! Keyspaces as text.

use raft_kv_client::{ClusterKeyspace, ClusterShard};
use raft_kv_proto::keyspace::DEFAULT_KEYSPACE;

use super::{
    or_dash, size, slots,
    table::{fields, table},
};

/// A table of keyspaces.
pub fn list(keyspaces: &[ClusterKeyspace]) -> String {
    let columns =
        ["KEYSPACE", "PLUGIN", "SLOTS", "SHARDS", "SIZE", "MAX BYTES", "MAX RATE", "STATE"];
    let mut rows = vec![columns.map(str::to_owned)];
    rows.extend(keyspaces.iter().map(|keyspace| {
        [
            keyspace.keyspace.clone(),
            plugin(keyspace),
            keyspace.slots.to_string(),
            keyspace.shards.len().to_string(),
            size(keyspace.data_bytes.unwrap_or(keyspace.bytes)),
            or_dash(max_bytes(keyspace).unwrap_or_default()),
            or_dash(max_rate(keyspace).unwrap_or_default()),
            state(keyspace),
        ]
    }));
    table(&rows)
}

pub fn details(keyspace: &ClusterKeyspace) -> String {
    let config = match str::from_utf8(&keyspace.config) {
        Ok(text) => text.to_owned(),
        Err(_) => format!("hex {}", hex::encode(&keyspace.config)),
    };
    let rows = [
        ("keyspace", keyspace.keyspace.clone()),
        ("id", keyspace.id.to_string()),
        ("state", state(keyspace)),
        ("slots", keyspace.slots.to_string()),
        ("unowned slots", slots(&keyspace.unowned_slots)),
        ("shards", keyspace.shards.join(", ")),
        ("plugin", plugin(keyspace)),
        ("limits", format!("fuel {}, memory {}", keyspace.fuel, size(keyspace.memory_bytes))),
        ("config", config),
        ("size", size(keyspace.data_bytes.unwrap_or(keyspace.bytes))),
        ("max bytes", max_bytes(keyspace).unwrap_or_default()),
        ("max rate", max_rate(keyspace).unwrap_or_default()),
        ("events", keyspace.events.clone()),
    ];
    let warnings = keyspace.warnings.iter().map(|warning| ("warning", warning.clone()));
    let unavailable = keyspace.unavailable_shards.join(", ");
    let unavailable = (!unavailable.is_empty()).then_some(("unavailable", unavailable));
    let rows = rows.into_iter().chain(unavailable).chain(warnings);
    fields(&Vec::from_iter(rows.map(|(name, value)| [name.to_owned(), or_dash(value)])))
}

/// A keyspace's quotas, in a line.
pub fn quotas(keyspace: &ClusterKeyspace, with_events: bool) -> String {
    let [bytes, rate] = [max_bytes(keyspace), max_rate(keyspace)]
        .map(|limit| limit.unwrap_or_else(|| "unlimited".to_owned()));
    let events = if with_events { format!(", events {}", keyspace.events) } else { String::new() };
    format!("keyspace {}: max bytes {bytes}, max rate {rate}{events}\n", keyspace.keyspace)
}

fn max_bytes(keyspace: &ClusterKeyspace) -> Option<String> {
    (keyspace.max_bytes > 0).then(|| size(keyspace.max_bytes))
}

fn max_rate(keyspace: &ClusterKeyspace) -> Option<String> {
    (keyspace.max_rate > 0).then(|| format!("{} ops/s", keyspace.max_rate))
}

fn plugin(keyspace: &ClusterKeyspace) -> String {
    let others = keyspace.running.iter().filter(|other| keyspace.plugin.as_ref() != Some(*other));
    let all = keyspace.plugin.iter().chain(others);
    or_dash(Vec::from_iter(all.map(|one| format!("{} {}", one.name, one.version))).join(", "))
}

fn state(keyspace: &ClusterKeyspace) -> String {
    let unavailable = keyspace.unavailable_shards.len();
    let state = match keyspace.state.as_str() {
        "serving" if unavailable == keyspace.shards.len() => "unavailable",
        "serving" if unavailable > 0 || !keyspace.unowned_slots.is_empty() => "partly unavailable",
        state => state,
    };
    let paused = if keyspace.paused { ", paused" } else { "" };
    format!("{state}{paused}{}", if keyspace.full { ", full" } else { "" })
}

/// Whether output about these shards names keyspaces: it does unless all are in `default`.
pub(super) fn are_shown(shards: &[ClusterShard]) -> bool {
    shards.iter().any(|shard| shard.keyspace != DEFAULT_KEYSPACE)
}

/// The rows of a table about shards, without the second column unless keyspaces [`are_shown`].
pub(super) fn optional_column<const N: usize>(
    rows: Vec<[String; N]>,
    shards: &[ClusterShard],
) -> Vec<Vec<String>> {
    let mut rows: Vec<Vec<String>> = rows.into_iter().map(Vec::from).collect();
    if !are_shown(shards) {
        for row in &mut rows {
            row.remove(1);
        }
    }
    rows
}
