//! The reasons to refuse a file.

/// Why a file cannot be read. The caller adds its name.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The system has failed a read.
    #[error("the snapshot cannot be read: {0}")]
    Io(#[from] std::io::Error),
    /// The file is of another kind.
    #[error(
        "this is not a snapshot of etcd: make one with `etcdctl snapshot save`, or unpack it if \
         it is compressed"
    )]
    Foreign,
    /// A check has failed.
    #[error("the snapshot is damaged: {0}; copy or save it again")]
    Damaged(String),
}

pub(crate) fn damaged(reason: impl Into<String>) -> Error {
    Error::Damaged(reason.into())
}
