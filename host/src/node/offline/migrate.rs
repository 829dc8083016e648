//! Converts the data folders of a stopped cluster of format 2 into a backup, and leaves them unchanged.
//!
//! Format 2 has today's keys, plugin rows, shard records and Raft log files. Its sessions, its meta and
//! the rules that applied its entries differ, so no entry is replayed here.

mod folder;
mod modules;
mod shards;

use std::{
    fmt,
    path::{Path, PathBuf},
};

use raft_kv_backup::Writer;
use raft_kv_proto::{
    message,
    v1::{self, PluginInfo, ShardPosition},
};
use raft_kv_storage::{Allowance, SlotRange};
use raft_kv_topology::meta::{FeatureLevel, MAX_FUEL_PER_COMMAND, MAX_INSTANCE_BYTES};
use serde::Serialize;

use self::{folder::Folder, shards::Replica};
use super::{OfflineError, slots_text};

/// The report of a migration.
#[derive(Clone, Debug, Serialize)]
pub struct Migration {
    /// The backup's folder.
    pub backup: PathBuf,
    /// The number of slots that the new cluster needs.
    pub slots: u32,
    /// The plugins' rows in the backup.
    pub rows: u64,
    /// The shards in the backup.
    pub shards: Vec<MigratedShard>,
    /// Anything that was not carried over as it was, in sentences.
    pub warnings: Vec<String>,
}

/// A shard in the backup.
#[derive(Clone, Debug, Serialize)]
pub struct MigratedShard {
    /// Its name.
    pub shard: String,
    /// The node whose replica was read.
    pub node_id: String,
    /// The name and version of its plugin.
    pub plugin: String,
}

/// Writes a backup into the new or empty folder `to`, with every write that the cluster acknowledged.
///
/// # Errors
/// If a folder is in use, damaged, or of another cluster or format, or if the folders may lack an
/// acknowledged write. `to` has no manifest then.
pub fn migrate(data_dirs: &[PathBuf], to: &Path) -> Result<Migration, OfflineError> {
    let folders = Folder::open_all(data_dirs)?;
    check_target(&folders, to)?;
    let (replicas, unowned) = shards::choose(&folders)?;
    let mut warnings = Vec::new();
    let modules = modules::find(&folders, &replicas, &mut warnings)?;
    let cluster = &folders[0].identity;
    let mut writer = Writer::create(to, cluster.cluster_id.clone(), cluster.slots)?;
    for (plugin, file) in modules.values() {
        writer.add_module(plugin.clone(), &std::fs::read(file).map_err(OfflineError::at(file))?)?;
    }
    let mut shards = Vec::new();
    for (place, replica) in replicas.iter().enumerate() {
        let Replica { folder, record, .. } = replica;
        let (plugin, _) = &modules[&record.plugin];
        let position = position_of(replica, plugin, &mut warnings);
        if place == 0 && !unowned.is_empty() {
            let slots = slots_text(&unowned);
            warnings.push(format!(
                "slots {slots} had no shard: they are empty, and get {}",
                plugin.name
            ));
            let empty = message!(ShardPosition {
                shard: "unowned".into(),
                slots: ranges_of(&unowned),
                ..position.clone()
            });
            writer.add_shard(empty, |_| Ok::<(), OfflineError>(()))?;
        }
        writer.add_shard(position, |part| folder.copy_rows(&record.slots, part))?;
        shards.push(MigratedShard {
            shard: record.name.clone(),
            node_id: folder.identity.node_id.clone(),
            plugin: format!("{} {}", plugin.name, plugin.version),
        });
    }
    let rows = writer.finish()?.totals.rows;
    Ok(Migration { backup: to.to_owned(), slots: cluster.slots, rows, shards, warnings })
}

fn check_target(folders: &[Folder], to: &Path) -> Result<(), OfflineError> {
    let absolute = std::path::absolute(to).map_err(OfflineError::at(to))?;
    let existing =
        absolute.ancestors().find_map(|path| path.canonicalize().ok()).unwrap_or_default();
    let holds_it =
        |folder: &&Folder| folder.path.canonicalize().is_ok_and(|path| existing.starts_with(path));
    match folders.iter().find(holds_it) {
        Some(folder) => refuse(format!("--to is inside {folder}: name a folder outside the data")),
        None => Ok(()),
    }
}

fn position_of(
    replica: &Replica<'_>,
    plugin: &PluginInfo,
    warnings: &mut Vec<String>,
) -> ShardPosition {
    let Replica { record, state, .. } = replica;
    let Allowance { fuel, memory_bytes, .. } = record.allowance;
    let mut capped = |what: &str, had: u64, most: u64| {
        if had > most {
            warnings.push(format!("shard {} gets {most} {what} instead of {had}", record.name));
        }
        had.min(most)
    };
    message!(ShardPosition {
        shard: record.name.clone(),
        group: record.group.0,
        slots: ranges_of(&record.slots),
        applied_index: state.applied.index.0,
        state_hash: state.state_hash,
        index_base: record.index_base,
        time_unix_ms: state.time_ms,
        plugin: Some(plugin.clone()),
        fuel: capped("fuel", fuel, MAX_FUEL_PER_COMMAND),
        memory_bytes: capped("bytes of memory", memory_bytes, MAX_INSTANCE_BYTES),
        feature_level: FeatureLevel::BASE.number(),
    })
}

fn ranges_of(ranges: &[SlotRange]) -> Vec<v1::SlotRange> {
    ranges
        .iter()
        .map(|range| message!(v1::SlotRange { start: range.start.0, end: range.end.0 }))
        .collect()
}

fn refuse<T>(reason: String) -> Result<T, OfflineError> {
    Err(OfflineError::Refused(reason))
}

impl From<raft_kv_backup::Error> for OfflineError {
    fn from(error: raft_kv_backup::Error) -> Self {
        match error {
            raft_kv_backup::Error::File { path, source } => OfflineError::Io { path, source },
            other => OfflineError::Refused(other.to_string()),
        }
    }
}

impl fmt::Display for Migration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for MigratedShard { shard, node_id, plugin } in &self.shards {
            writeln!(f, "{shard}: {plugin}, read from {node_id}")?;
        }
        for warning in &self.warnings {
            writeln!(f, "warning: {warning}")?;
        }
        let (backup, slots) = (self.backup.display(), self.slots);
        writeln!(f, "wrote {} rows to {backup}", self.rows)?;
        writeln!(
            f,
            "start a new cluster with --slots {slots}, and run: raft-kv-client restore {backup}"
        )
    }
}
