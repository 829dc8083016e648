//! The errors of a node that does not start or cannot go on.

use std::{io, path::PathBuf};

use raft_kv_engine::{OpenError, PluginFileError};
use raft_kv_peer::BirthError;
use raft_kv_storage::{Failure, StorageError};
use raft_lite::{LogStoreError, StartError};

use super::{IdentityError, disk};

/// Why a node does not start, or cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A setting is wrong.
    #[error("{0}")]
    Config(String),
    /// The data folder belongs to something else, or can not be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The node can not take part in its cluster.
    #[error(transparent)]
    Birth(#[from] BirthError),
    /// The address can not be listened on.
    #[error("cannot listen on {address}: {source}; {advice}")]
    Listen {
        /// `host:port`.
        address: String,
        /// Advice for the operator.
        advice: &'static str,
        source: io::Error,
    },
    /// The disk has no room for a node to start.
    #[error(
        "the disk of the folder {} has {} KiB free, and a node needs {} MiB to start: make room \
         there, nothing is lost",
        folder.display(), free >> 10, disk::LEAST_BYTES >> 20
    )]
    DiskFull { folder: PathBuf, free: u64 },
    /// The database can not be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The database takes no more writes.
    #[error("the database in {} takes no more writes: {failure}; {}", folder.display(), failure.advice())]
    Database { folder: PathBuf, failure: Failure },
    /// The folder of snapshots can not be used.
    #[error("cannot use the folder of snapshots: {source}")]
    Snapshots { source: io::Error },
    /// The data folder is older than the state that the node last wrote.
    #[error(
        "the data folder {folder} {reason}: it was brought back from a backup or an image, or \
         another process has joined with this node's id; started again, the node begins anew and \
         gets its data from the others (if the newer folders of a majority are lost, run \
         `raft-kv recover`)"
    )]
    Outdated { folder: String, reason: String },
    /// The node would serve other data than its clients expect.
    #[error("{0}")]
    Refused(String),
    /// The Raft log can not be used.
    #[error(transparent)]
    Log(#[from] LogStoreError),
    /// A plugin can not be used.
    #[error(transparent)]
    Plugin(#[from] PluginFileError),
    /// The Raft groups can not be started.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A server can not be set up.
    #[error("cannot set up the server: {0}")]
    Server(String),
}

impl From<OpenError> for NodeError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Storage(error) => error.into(),
            OpenError::Plugin(error) => error.into(),
            OpenError::Thread(error) => StartError::Thread(error).into(),
        }
    }
}

impl NodeError {
    /// Whether this is a usage error rather than a runtime failure.
    pub fn is_usage(&self) -> bool {
        match self {
            NodeError::Config(_) | NodeError::Birth(_) => true,
            NodeError::Identity(error) => error.is_usage(),
            NodeError::Plugin(PluginFileError::Module { .. }) => true,
            _ => false,
        }
    }
}
