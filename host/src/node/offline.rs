//! Tools for the data folder of a node that is stopped: [`check()`] verifies it, and [`recover()`]
//! makes a new cluster of the folders that are left when a majority is lost. [`migrate()`] converts
//! folders of format 2 into a backup.
//!
//! All hold the folder's lock, and read its Raft log from a copy.

mod check;
mod migrate;
mod plan;
mod recover;
mod replay;
mod report;
mod survivor;
mod switch;

use std::{
    io,
    path::{Path, PathBuf},
};

use raft_kv_engine::{OpenError, read_log};
use raft_kv_storage::{ShardDescriptor, ShardRecord, SlotRange, StorageError};
use raft_lite::{
    EngineLogStore, Entry, GroupId, Index, LogPosition, LogStore, Startup, decide_startup,
};

use super::IdentityError;

pub(super) use self::recover::renew;
pub use self::{
    check::{Finding, Inspection, ReplicaSummary, Severity, check},
    migrate::{MigratedShard, Migration, migrate},
    recover::{Action, RecoverOptions, recover, recover_with_warnings},
    report::{LostSlots, Outcome, RecoveredKeyspace, RecoveredShard, Recovery, RecoveryReport},
};

/// Why a tool cannot do its work.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The command line asks for something that cannot be done; nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The data folder cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The shards' state cannot be used.
    #[error("{0}; `raft-kv check` says what is damaged")]
    State(#[from] OpenError),
    /// A file or folder cannot be read or written.
    #[error("cannot use {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl OfflineError {
    /// Whether this is a usage error rather than a runtime failure.
    pub fn is_usage(&self) -> bool {
        match self {
            OfflineError::Refused(_) => true,
            OfflineError::Identity(error) => error.is_usage(),
            OfflineError::State(_) | OfflineError::Io { .. } => false,
        }
    }

    fn at(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| OfflineError::Io { path: path.to_owned(), source }
    }

    fn no_node(folder: &Path) -> Self {
        OfflineError::Refused(format!(
            "{} holds no data of a cluster's node; give --data-dir the folder with identity.json",
            folder.display()
        ))
    }
}

impl From<StorageError> for OfflineError {
    fn from(error: StorageError) -> Self {
        OfflineError::State(error.into())
    }
}

/// A copy of a folder's Raft log, or why the log cannot be opened.
struct Logs(Result<EngineLogStore, String>);

impl Logs {
    fn open(data_dir: &Path, scratch: &Path) -> Result<Self, OfflineError> {
        let (from, to) = (data_dir.join("raft"), scratch.join("raft"));
        let opened = EngineLogStore::open_copy(&from, &to).map_err(|source| {
            let reason = format!("it cannot be copied to {}: {source}", to.display());
            OfflineError::Io { path: from, source: io::Error::new(source.kind(), reason) }
        })?;
        Ok(Logs(opened.map_err(|error| error.to_string())))
    }

    fn store(&self) -> Result<&EngineLogStore, String> {
        self.0.as_ref().map_err(String::clone)
    }

    /// How a node would start the replica.
    fn startup(&self, record: &ShardRecord, applied: LogPosition) -> Startup {
        let state = |store: &EngineLogStore| store.state(record.group).map_err(|e| e.to_string());
        decide_startup(record.group_descriptor(applied).record, self.store().and_then(state))
    }

    /// Gives `each` the entries after `after` up to `last`, until it fails or one cannot be read.
    fn read(
        &self,
        group: GroupId,
        (after, last): (Index, Index),
        each: impl FnMut(Entry) -> Result<(), String>,
    ) -> Result<(), String> {
        if after >= last {
            return Ok(());
        }
        read_log(self.store()?, group, (after, last), each)
    }
}

/// A shard's slots, counted from the first of its keyspace.
fn own_slots_text(shard: &ShardDescriptor) -> String {
    slots_text(&shard.keyspace.relative_ranges(&shard.slots))
}

/// Ranges of slots as `status` shows them.
fn slots_text(ranges: &[SlotRange]) -> String {
    ranges.iter().map(SlotRange::to_string).collect::<Vec<String>>().join(",")
}
