//! Verifies a data folder and changes nothing in it: the identity, each replica's record against its
//! Raft log, every log entry, every row's block checksum, and the modules' hashes.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fmt::{self, Display, Formatter},
    fs, io,
    path::Path,
};

use raft_kv_common::files::entries_of;
use raft_kv_engine::SHIPPED_PLUGINS;
use raft_kv_sandbox::ModuleHash;
use raft_kv_service::COPY_FILE;
use raft_kv_storage::{ShardRecord, Storage, node_number, overlap, without};
use raft_kv_topology::{
    KeyspaceId,
    meta::{META_GROUP, MetaState},
};
use raft_lite::{LogPosition, LogState, LogStore, Startup};
use serde::Serialize;

use super::{Logs, OfflineError, own_slots_text, slots_text};
use crate::node::{
    IdentityError,
    identity::{self, IDENTITY_FILE, Identity},
    origin,
};

const REPLACE: &str = "if the other nodes have a majority, move the folder away and start the node \
                       with an empty one and --join; otherwise see docs/operate/disaster.md";
const REBUILD: &str = "start the node: the replica is rebuilt from the others; if the shard has no \
                       leader, use `shard rebuild`";
const PUT_BACK: &str = "start the node, which fetches the module from the others, or copy the file \
                        from another node's plugins folder";

/// The result of [`check()`].
#[derive(Clone, Debug, Default, Serialize)]
pub struct Inspection {
    /// The folder's node; empty if its identity cannot be read.
    pub node_id: String,
    /// The cluster of that node.
    pub cluster_id: String,
    /// The replicas on record.
    pub replicas: Vec<ReplicaSummary>,
    /// Everything that is wrong or unusual.
    pub findings: Vec<Finding>,
    /// Whether any finding is damage.
    pub damaged: bool,
}

/// A replica in the folder.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ReplicaSummary {
    /// Its shard's name.
    pub shard: String,
    /// Its slots within its keyspace, as `start..end` with commas between.
    pub slots: String,
    /// The index up to which its state is on disk.
    pub applied: u64,
    /// The highest index that it knows to be committed; none without a usable log.
    pub committed: Option<u64>,
    /// The end of its log, likewise.
    pub last: Option<u64>,
    /// The rows stored in its slots as of `applied`, sessions included; none if they cannot be read.
    pub rows: Option<u64>,
}

/// One thing that is wrong or unusual.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// Where it is: `identity`, `log`, `record`, `state` or `plugin`.
    pub part: &'static str,
    pub message: String,
    pub advice: &'static str,
}

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// No stored data is wrong.
    Warning,
    /// Stored data is missing or wrong.
    Damage,
}

/// Verifies the data folder of a node that is stopped.
///
/// # Errors
/// If the folder is in use or no node's, or the temporary folder has no room for two log files. Damage
/// is no error, but a [`Finding`].
pub fn check(folder: &Path) -> Result<Inspection, OfflineError> {
    let _lock = identity::hold(folder)?;
    let mut found = Inspection::default();
    let identity = match identity::peek(folder) {
        Ok(Some(identity)) => Some(identity),
        Ok(None) if entries_of(&folder.join("state")).is_ok_and(|files| !files.is_empty()) => {
            found.damage("identity", format!("{IDENTITY_FILE} is missing"), REPLACE);
            None
        }
        Ok(None) => return Err(OfflineError::no_node(folder)),
        Err(error @ IdentityError::Damaged { .. }) => {
            found.damage("identity", error.to_string(), REPLACE);
            None
        }
        Err(error) => return Err(error.into()),
    };
    if let Some(identity) = &identity {
        found.check_identity(folder, identity);
        if identity.moving_to.is_some() || identity.arriving.is_some() {
            let message = "the folder's content was being replaced, and is not checked".to_owned();
            found.warn("identity", message, "start the node, which finishes that");
            return Ok(found);
        }
    }
    let scratch = tempfile::tempdir().map_err(OfflineError::at(&std::env::temp_dir()))?;
    let logs = Logs::open(folder, scratch.path())?;
    if let Err(reason) = logs.store() {
        found.damage("log", reason, REPLACE);
    }
    let records = found.check_state(folder, identity.as_ref(), &logs);
    found.check_plugins(&folder.join("plugins"), &records);
    Ok(found)
}

impl Inspection {
    fn damage(&mut self, part: &'static str, message: String, advice: &'static str) {
        self.damaged = true;
        self.findings.push(Finding { severity: Severity::Damage, part, message, advice });
    }

    fn warn(&mut self, part: &'static str, message: String, advice: &'static str) {
        self.findings.push(Finding { severity: Severity::Warning, part, message, advice });
    }

    fn check_identity(&mut self, folder: &Path, identity: &Identity) {
        self.node_id.clone_from(&identity.node_id);
        self.cluster_id.clone_from(&identity.cluster_id);
        let doubted = identity.doubted.as_ref().map(|doubted| doubted.reason.as_str());
        if let Some(reason) = doubted.or(origin::is_copy(folder).then_some("is a copy")) {
            let advice = "the node gets the data from the others, or continues as a new cluster if \
                          it has none; if the folder was moved on purpose, create an empty file folder-moved in it";
            self.warn("identity", format!("the folder {reason}"), advice);
        }
        if let Ok(Err(reason)) = fs::read(folder.join(COPY_FILE)).map(|b| MetaState::decode(&b)) {
            let message = format!("{COPY_FILE} cannot be read: {reason}");
            self.warn("identity", message, "start the node, which writes it again");
        }
    }

    /// Checks the database and each replica in it. Returns their records.
    fn check_state(
        &mut self,
        folder: &Path,
        identity: Option<&Identity>,
        logs: &Logs,
    ) -> Vec<ShardRecord> {
        let path = folder.join("state");
        if matches!(path.join("CURRENT").try_exists(), Ok(false)) {
            if identity.is_none_or(|identity| identity.has_begun) {
                self.damage("state", "the state of the shards is missing".to_owned(), REPLACE);
            }
            return Vec::new();
        }
        let opened = Storage::open_read_only(&path).and_then(|storage| {
            storage.tombstones()?;
            Ok((storage.records()?, storage.meta()?, storage))
        });
        let (records, meta, storage) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                self.damage("state", error.to_string(), REPLACE);
                return Vec::new();
            }
        };
        if records.iter().any(|record| record.group == META_GROUP) {
            let meta = meta.ok_or_else(|| "it is missing".to_owned());
            if let Err(reason) = meta.and_then(|meta| MetaState::decode(&meta)) {
                let message = format!("the state of the meta group is damaged: {reason}");
                self.damage("record", message, REPLACE);
            }
        }
        self.check_records(&records, identity);
        for record in &records {
            self.check_replica(record, &storage, logs);
        }
        for group in logs.store().map(LogStore::groups).unwrap_or_default() {
            let is_log = |log: Option<LogState>| log.is_some_and(|log| !log.is_ballot());
            if records.binary_search_by_key(&group, |record| record.group).is_err()
                && logs.store().is_ok_and(|store| store.state(group).is_ok_and(is_log))
            {
                let message = format!("the Raft log of group {group} belongs to no replica");
                self.warn("log", message, "start the node, which removes it");
            }
        }
        records
    }

    /// No slot has two owners here, and each record is of this node and cluster.
    fn check_records(&mut self, records: &[ShardRecord], identity: Option<&Identity>) {
        for (place, record) in records.iter().enumerate() {
            for other in
                records[..place].iter().filter(|other| overlap(&other.slots, &record.slots))
            {
                let both =
                    slots_text(&without(&other.slots, &without(&other.slots, &record.slots)));
                let message = format!("{} and {} both own slots {both}", other.name, record.name);
                self.damage("record", message, REPLACE);
            }
            let Some(Identity { node_id, slots, .. }) = identity else { continue };
            let keyspace = record.keyspace.or_slots(*slots);
            let beyond = without(&record.slots, &[keyspace.range()]);
            if !beyond.is_empty() {
                let (name, beyond) = (&record.name, slots_text(&beyond));
                let bound = match keyspace.id {
                    KeyspaceId::DEFAULT => format!("the cluster has {slots}"),
                    _ => format!("its keyspace has {}", slots_text(&[keyspace.range()])),
                };
                let message = format!("{name} owns slots {beyond}, but {bound}");
                self.damage("record", message, REPLACE);
            }
            let node = record.membership.node_of(record.local.replica);
            if node.is_some_and(|node| node != node_number(node_id)) {
                let owner = record.node_of(record.local.replica).unwrap_or("another node");
                let message =
                    format!("the replica of {} is {owner}'s, not {node_id}'s", record.name);
                self.damage("record", message, REPLACE);
            }
        }
    }

    fn check_replica(&mut self, record: &ShardRecord, storage: &Storage, logs: &Logs) {
        let name = &record.name;
        let (shard, slots) = (name.clone(), own_slots_text(record));
        let mut summary = ReplicaSummary { shard, slots, ..ReplicaSummary::default() };
        match storage.verify(&record.slots) {
            Ok(rows) => summary.rows = Some(rows),
            Err(error) => self.damage("state", format!("{name}: {error}"), REPLACE),
        }
        if let Ok(Some(fence)) = storage.fence(record.group, record.local.replica) {
            self.warn("record", format!("{name} is quarantined: {}", fence.reason), REBUILD);
        }
        match storage.apply_state(record.group) {
            Err(error) => self.damage("record", format!("{name}: {error}"), REPLACE),
            Ok(state) => {
                summary.applied = state.applied.index.0;
                // A log that cannot be opened is one finding, not one for each replica.
                match logs.store().map(|_| check_log(record, state.applied, logs)) {
                    Ok(Ok(Some(log))) => {
                        summary.committed = Some(log.hard_state.commit.0.max(summary.applied));
                        summary.last = Some(log.last.index.0);
                    }
                    Ok(Err(reason)) => self.damage("log", format!("{name}: {reason}"), REBUILD),
                    Ok(Ok(None)) | Err(_) => {}
                }
            }
        }
        self.replicas.push(summary);
    }

    fn check_plugins(&mut self, folder: &Path, records: &[ShardRecord]) {
        // The modules by their hashes, each with a shard that runs it.
        let mut modules: BTreeMap<String, Option<&str>> = BTreeMap::new();
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            modules.extend(name.strip_suffix(".wasm").map(|hash| (hash.to_owned(), None)));
        }
        for record in records.iter().filter(|record| record.group != META_GROUP) {
            modules.insert(ModuleHash(record.plugin).to_string(), Some(&record.name));
        }
        let embedded = SHIPPED_PLUGINS.map(|(_, module)| ModuleHash::of(module).to_string());
        for (hash, shard) in modules {
            let fault = match fs::read(folder.join(format!("{hash}.wasm"))) {
                Ok(bytes) if ModuleHash::of(&bytes).to_string() == hash => continue,
                Ok(_) => "is damaged: its SHA-256 is not its name".to_owned(),
                Err(error) if error.kind() == io::ErrorKind::NotFound => "is missing".to_owned(),
                Err(error) => format!("cannot be read: {error}"),
            };
            let user = shard.map(|shard| format!("; {shard} runs it")).unwrap_or_default();
            let advice = match embedded.contains(&hash) {
                true => "start the node, which puts the built-in module back",
                false => PUT_BACK,
            };
            self.damage("plugin", format!("plugins/{hash}.wasm {fault}{user}"), advice);
        }
    }
}

/// Checks that a replica's log fits its record, and reads all its entries. Returns the log, if the
/// replica has one yet.
fn check_log(
    record: &ShardRecord,
    applied: LogPosition,
    logs: &Logs,
) -> Result<Option<LogState>, String> {
    let log = match logs.startup(record, applied) {
        Startup::Resume(log) => log,
        Startup::Create { .. } => return Ok(None),
        Startup::Quarantine(reason) => return Err(reason),
    };
    logs.read(record.group, (log.start.index, log.last.index), |entry| {
        let LogPosition { index, term } = entry.position;
        match index == applied.index && term != applied.term {
            true => Err(format!(
                "its state was applied up to index {index} in term {}, but that entry of its Raft \
                 log is of term {term}",
                applied.term
            )),
            false => Ok(()),
        }
    })?;
    Ok(Some(log))
}

impl Display for Inspection {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if !self.node_id.is_empty() {
            writeln!(f, "{} of cluster {}", self.node_id, self.cluster_id)?;
        }
        let known = |number: Option<u64>| number.map_or("-".to_owned(), |known| known.to_string());
        for ReplicaSummary { shard, slots, applied, committed, last, rows } in &self.replicas {
            let unapplied = match last.map_or(0, |last| last.saturating_sub(*applied)) {
                0 => String::new(),
                entries => format!(" (log entries not in them yet: {entries})"),
            };
            let (committed, last, rows) = (known(*committed), known(*last), known(*rows));
            let indexes = format!("applied {applied}, committed {committed}, last {last}");
            match slots.is_empty() {
                true => writeln!(f, "{shard}: {indexes}")?,
                false => writeln!(f, "{shard} (slots {slots}): {indexes}, rows {rows}{unapplied}")?,
            }
        }
        for Finding { severity, part, message, advice } in &self.findings {
            let severity = if *severity == Severity::Damage { "damage" } else { "warning" };
            let message = raft_kv_text::escape(message);
            writeln!(f, "{severity} ({part}): {message}\n  What to do: {advice}.")?;
        }
        writeln!(f, "{}", if self.damaged { "The folder is damaged." } else { "No damage found." })
    }
}
