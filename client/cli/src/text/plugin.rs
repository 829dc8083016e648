//! Plugins as text.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    time::Duration,
};

use raft_kv_client::{
    ClusterShard, PluginDetails, PluginManifest, PluginView, RowSample, ShardCheck, ShardTrial,
};

use super::{
    keyspace, or_dash, size,
    table::{fields, table},
    time,
};

/// A table of plugins.
pub fn list(plugins: &[PluginDetails], now: Duration) -> String {
    let columns = [
        "PLUGIN",
        "VERSION",
        "SIZE",
        "MIGRATES",
        "NODES",
        "SHARDS",
        "UPLOADED",
        "SHA256",
        "LAYOUT",
        "INSTANCES",
    ];
    let mut rows = vec![columns.map(str::to_owned)];
    rows.extend(plugins.iter().map(|PluginDetails { view: plugin, manifest, .. }| {
        [
            plugin.name.clone(),
            plugin.version.clone(),
            size(plugin.bytes),
            if plugin.migrates { "yes" } else { "no" }.to_owned(),
            or_dash(plugin.nodes.join(",")),
            plugin.active.len().to_string(),
            uploaded(plugin, now),
            plugin.sha256.chars().take(12).collect(),
            manifest.as_ref().map_or_else(|| "?".to_owned(), layout),
            manifest.as_ref().map_or("?", instances).to_owned(),
        ]
    }));
    table(&rows)
}

fn layout(manifest: &PluginManifest) -> String {
    or_dash(manifest.layout.map(|number| number.to_string()).unwrap_or_default())
}

fn instances(manifest: &PluginManifest) -> &'static str {
    if manifest.reuses_instances { "reuse" } else { "clean" }
}

fn uploaded(plugin: &PluginView, now: Duration) -> String {
    match plugin.uploaded_unix_ms {
        0 => "at bootstrap".to_owned(),
        at => format!("{} ago", time(now.saturating_sub(Duration::from_millis(at)).as_secs())),
    }
}

/// Plugins, where they are, and which shards run them since when.
pub fn status(plugins: &[PluginDetails], shards: &[ClusterShard], now: Duration) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    for PluginDetails { view: plugin, manifest, .. } in plugins {
        let _ = writeln!(text, "{} {}", plugin.name, plugin.version);
        let active = plugin.active.iter();
        let active: Vec<String> = active
            .map(|shard| match shard.index {
                0 => shard.shard.clone(),
                index => format!("{} (from index {index})", shard.shard),
            })
            .collect();
        let mut rows = vec![
            ["  runs on".to_owned(), or_dash(active.join(", "))],
            ["  previously on".to_owned(), or_dash(plugin.previous.join(", "))],
            ["  nodes".to_owned(), or_dash(plugin.nodes.join(", "))],
            ["  uploaded".to_owned(), uploaded(plugin, now)],
            ["  sha256".to_owned(), plugin.sha256.clone()],
        ];
        if keyspace::are_shown(shards) {
            rows.insert(0, ["  keyspaces".to_owned(), or_dash(keyspaces(plugin, shards))]);
        }
        if let Some(manifest) = manifest {
            rows.push(["  layout".to_owned(), layout(manifest)]);
            rows.push(["  takes over".to_owned(), or_dash(manifest.takes_over.join(", "))]);
            rows.push(["  instances".to_owned(), instances(manifest).to_owned()]);
        }
        rows.extend(limits(plugin));
        if !plugin.source_hash.is_empty() {
            rows.push(["  source hash".to_owned(), plugin.source_hash.clone()]);
        }
        for (node, reason) in &plugin.refusals {
            rows.push([format!("  refused on {node}"), reason.clone()]);
        }
        let _ = writeln!(text, "{}", fields(&rows));
    }
    text
}

/// The keyspaces in which a shard runs a plugin.
fn keyspaces(plugin: &PluginView, shards: &[ClusterShard]) -> String {
    let active: BTreeSet<&String> = plugin.active.iter().map(|active| &active.shard).collect();
    let running = shards.iter().filter(|shard| active.contains(&shard.shard_id));
    let names: BTreeSet<&str> = running.map(|shard| &*shard.keyspace).collect();
    Vec::from_iter(names).join(", ")
}

/// A row for each set of limits that shards run a plugin with.
fn limits(plugin: &PluginView) -> Vec<[String; 2]> {
    let mut shards: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for shard in &plugin.active {
        let fresh = if shard.fresh_instances { ", fresh instances" } else { "" };
        let limits = format!("fuel {}, memory {}{fresh}", shard.fuel, size(shard.memory_bytes));
        shards.entry(limits).or_default().push(&shard.shard);
    }
    shards
        .into_iter()
        .map(|(limits, names)| ["  limits".to_owned(), format!("{limits}: {}", names.join(", "))])
        .collect()
}

/// The results of an activation's dry run.
pub fn trials(trials: &[ShardTrial], checks: &[ShardCheck]) -> String {
    let columns = ["SHARD", "SLOTS", "ROWS WRITTEN", "BYTES", "FUEL", "TOOK", "RESULT"];
    let mut rows = vec![columns.map(str::to_owned)];
    rows.extend(trials.iter().zip(checks).map(|(trial, check)| {
        [
            trial.shard.clone(),
            trial.slots.to_string(),
            trial.rows.to_string(),
            size(trial.bytes),
            trial.fuel.to_string(),
            format!("{:.1} ms", trial.micros as f64 / 1_000.0),
            match trial.refusal.as_str() {
                "" if !check.breaks.is_empty() => "breaks".to_owned(),
                "" if !check.complete && check.checked_rows > 0 => {
                    format!("ok in the first {} rows", check.checked_rows)
                }
                "" => "ok".to_owned(),
                refusal => refusal.to_owned(),
            },
        ]
    }));
    table(&rows)
}

/// A list of breaking changes; empty if there are none.
pub fn breaks(lines: &[String]) -> String {
    let heading = lines.first().map(|_| "\nbreaking changes:\n".to_owned());
    let lines = lines.iter().map(|line| format!("  {}\n", raft_kv_text::escape(line)));
    heading.into_iter().chain(lines).collect()
}

/// Rows before and after a migration.
pub fn samples(samples: &[RowSample]) -> String {
    let mut text = String::new();
    for RowSample { shard, slot, key, before, after, .. } in samples {
        let [before, after] = [before, after].map(|value| value.as_deref().unwrap_or("(no row)"));
        let _ = writeln!(text, "\n{shard}, slot {slot}, key {key}");
        let _ = writeln!(text, "  before  {before}\n  after   {after}");
    }
    text
}
