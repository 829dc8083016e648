//! The places that hold backups: a local disk, or a bucket. Everything here blocks.

mod disk;
mod s3;
mod s3_settings;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    panic::{RefUnwindSafe, UnwindSafe},
    path::Path,
};

pub(crate) use disk::{DRAFT, Disk};
pub(crate) use s3::{Bucket, is_claim, is_url};

/// Keeps other writers out of a folder until it is dropped.
pub(crate) type Claim = Box<dyn Send + Sync + RefUnwindSafe>;

/// The names in a folder.
#[derive(Default)]
pub(crate) struct Entries {
    /// With their lengths.
    pub files: BTreeMap<String, u64>,
    pub folders: BTreeSet<String>,
}

/// Files in folders. A missing file is [`io::ErrorKind::NotFound`], and no other error is.
pub(crate) trait Store: Send + Sync + RefUnwindSafe {
    fn entries(&self, folder: &Path) -> io::Result<Entries>;

    /// Creates a folder and those above it, if they are missing.
    fn make_folder(&self, folder: &Path) -> io::Result<()>;

    /// None if the folder has files, or another writer.
    fn claim(&self, folder: &Path) -> io::Result<Option<Claim>>;

    /// A lock that ends with its process; none if the store has no locks. [`io::ErrorKind::WouldBlock`] if it is taken.
    fn lock(&self, _folder: &Path) -> io::Result<Option<Claim>> {
        Ok(None)
    }

    fn create(&self, file: &Path) -> io::Result<Box<dyn NewFile>>;

    /// Adds a small file atomically. It is durable then, and so are the finished files beside it.
    fn publish(&self, file: &Path, content: &[u8]) -> io::Result<()>;

    /// A file's length and content.
    fn open(&self, file: &Path) -> io::Result<(u64, Box<dyn Read + Send>)>;

    /// Duplicates a file without reading it; false if that fails, or `from` is in another store.
    fn link(&self, from: &Path, to: &Path) -> bool;

    /// Removes a file durably, if there is one.
    fn remove(&self, file: &Path) -> io::Result<()>;

    fn remove_if_empty(&self, folder: &Path);
}

/// A file that is being written.
pub(crate) trait NewFile: Write + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Makes its content durable.
    fn finish(self: Box<Self>) -> io::Result<()>;
}
