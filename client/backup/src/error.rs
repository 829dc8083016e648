//! Why a backup, a restore or an import failed.

use std::{
    fmt::Display,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use crate::manifest::Checksum;

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a backup, a restore or an import failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster refused a call, or failed for longer than [`Options::patience`](crate::Options::patience).
    #[error(transparent)]
    Cluster(#[from] raft_kv_client::Error),
    /// A file or folder cannot be read or written.
    #[error("cannot use {}", .path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The folder for a new backup has files in it, or another backup is being written there.
    #[error("{} is not empty: name a new folder for the backup, or add --keep to keep several backups there", .0.display())]
    FolderNotEmpty(PathBuf),
    /// A backup is incomplete or damaged.
    #[error("the backup cannot be used: {} {problem}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The problem, phrased to follow the file's name.
        problem: String,
    },
    /// The cluster, or the base of an incremental backup, does not meet a precondition.
    #[error("{0}")]
    Refused(String),
    /// A moment is larger than [`FromHistory::max_bytes`](crate::FromHistory::max_bytes).
    #[error("the moment has {bytes} bytes, and its work folder has room for {max_bytes}")]
    TooLarge {
        /// The bytes of its rows.
        bytes: u64,
        /// The limit.
        max_bytes: u64,
    },
    /// The shards could not be read at one moment within [`Options::patience`](crate::Options::patience).
    #[error("the backup cannot be one moment: {0}")]
    NotOneMoment(String),
    /// The cluster's rows are not those of the backup.
    #[error(
        "the cluster differs from the backup in {slots} of its slots, first in slot {first}: its \
         checksum is {cluster}, the backup's is {backup}"
    )]
    Differs {
        /// The number of slots that differ.
        slots: usize,
        /// The lowest of them.
        first: u32,
        /// The checksum of the cluster's rows.
        cluster: Checksum,
        /// The checksum of the backup's rows.
        backup: Checksum,
    },
    /// A line of an import cannot be read or put.
    #[error("line {line}: {problem}")]
    Line {
        /// Its number, from 1.
        line: u64,
        /// The problem, and the lines that were imported.
        problem: String,
    },
    /// One keyspace of a backup set failed.
    #[error("keyspace {keyspace}: {cause}{}", detail_of(.cause))]
    InKeyspace {
        /// Its name.
        keyspace: String,
        /// Its error.
        cause: Box<Error>,
    },
    /// A folder, a URL, the settings of S3 or a file of keys are wrong, or a backup requires another key.
    #[error("{0}")]
    Invalid(String),
    /// A series has its new backup, but still has too many old ones.
    #[error("the backup {} is intact, but older ones were not deleted: {cause}{}", .path.display(), detail_of(.cause))]
    NotPruned {
        /// The new backup.
        path: PathBuf,
        /// The error.
        cause: Box<Error>,
    },
}

/// An error's source, which its own message omits.
pub(crate) fn detail_of(error: &Error) -> String {
    std::error::Error::source(error).map(|source| format!(" ({source})")).unwrap_or_default()
}

impl Error {
    pub(crate) fn in_keyspace(name: &str) -> impl FnOnce(Error) -> Error + '_ {
        move |cause| Error::InKeyspace { keyspace: name.to_owned(), cause: Box::new(cause) }
    }

    /// Names the file of an I/O error.
    pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> Error + '_ {
        move |source| Error::File { path: path.to_owned(), source }
    }

    /// [`Error::at`] for reading a backup's file, where some errors mean damage.
    pub(crate) fn reading(path: &Path) -> impl FnOnce(io::Error) -> Error + '_ {
        move |error| match error.kind() {
            ErrorKind::NotFound => Error::damaged(path, "is missing"),
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
                Error::damaged(path, format!("is malformed ({error})"))
            }
            _ => Error::at(path)(error),
        }
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Error::File { source, .. } if source.kind() == ErrorKind::NotFound)
    }

    pub(crate) fn invalid(path: &Path, problem: impl Display) -> Error {
        let path = path.to_string_lossy();
        Error::Invalid(if path.contains("AGE-SECRET-KEY-") {
            "expected the name of a file, not a secret key".to_owned()
        } else if path.starts_with("age1") && path.len() >= 62 {
            "expected the name of a file, not a public key".to_owned()
        } else if path.contains("://") && path.contains('@') {
            format!(
                "cannot use the URL, which is not shown because it may hold a secret: {problem}"
            )
        } else {
            format!("cannot use {path}: {problem}")
        })
    }

    pub(crate) fn mismatch(path: &Path) -> Error {
        Error::damaged(path, "does not match its checksum")
    }

    pub(crate) fn damaged(path: &Path, problem: impl Into<String>) -> Error {
        Error::Damaged { path: path.to_owned(), problem: problem.into() }
    }

    /// A node's answer breaks the protocol; `message` continues "the node answered".
    pub(crate) fn bad_response(message: &str) -> Error {
        raft_kv_client::Error::BadResponse { message: message.to_owned() }.into()
    }
}
