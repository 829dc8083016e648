//! Reads single slots of a backup, for trying a plugin on real rows. It needs no cluster.

use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
};

use raft_kv_client::Before;
use raft_kv_proto::rows::{rows_of, split_mail_mark};

use crate::{
    error::{Error, Result},
    files::{self, RowReader, blocking},
    folder::Folder,
    follow::Followed,
    list::{State, list},
    manifest::{Manifest, Module, Part},
    options::Options,
};

/// The backup of one keyspace, opened for reading.
pub struct Reader {
    folder: Folder,
    manifest: Manifest,
}

impl Reader {
    /// Opens a backup, the newest complete backup of a series, or the newest moment of a followed copy.
    ///
    /// Such a moment is first written into `work`, a new or empty folder that has to outlive the reader.
    ///
    /// # Errors
    /// If the folder has no complete backup, or has backups of several keyspaces.
    pub async fn newest(folder: &Path, work: &Path, options: &Options) -> Result<Self> {
        let path = match Followed::find(folder, options).await? {
            Some(copy) => copy.back_up(Before::Now, work, options).await.map(|_| work.to_owned()),
            None => newest_in(folder, options).await,
        };
        let folder = Folder::at(&path?, options)?;
        let (folder, manifest) = blocking(move || Manifest::load(&folder)).await?;
        Ok(Reader { folder, manifest })
    }

    /// Its manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The parts that hold any of these slots.
    pub fn parts_with(&self, slots: &BTreeSet<u32>) -> Vec<&Part> {
        let parts = self.manifest.parts.iter();
        parts.filter(|part| slots.iter().any(|slot| part.holds(*slot))).collect()
    }

    /// The bytes of one of the manifest's modules.
    ///
    /// # Errors
    /// [`Error::Damaged`] if its file is missing or altered.
    pub async fn module(&self, module: &Module) -> Result<Vec<u8>> {
        let (folder, file) = (self.folder.clone(), module.file.clone());
        blocking(move || files::read_whole(&folder, &file)).await
    }

    /// Adds the slot, key and value of the plugin's rows in these slots to `rows`. Messages are left out.
    /// It reads the whole files of their shards, to check them.
    ///
    /// # Errors
    /// [`Error::Damaged`] if such a file is missing, cut or altered.
    pub async fn read_rows<T: Send + 'static>(
        &self,
        slots: BTreeSet<u32>,
        mut rows: T,
        add: fn(&mut T, u32, &[u8], &[u8]),
    ) -> Result<T> {
        let files = Vec::from_iter(self.parts_with(&slots).iter().map(|part| part.file.clone()));
        let folder = self.folder.clone();
        blocking(move || {
            for file in files {
                let mut reader = RowReader::open(&folder, &file)?;
                while let Some((marked, block)) = reader.next_block()? {
                    let (slot, is_mail) = split_mail_mark(marked);
                    if is_mail || !slots.contains(&slot) {
                        continue;
                    }
                    let malformed =
                        || Error::damaged(&folder.path_of(&file.name), "has a malformed block");
                    for (key, value) in rows_of(&block).ok_or_else(malformed)? {
                        add(&mut rows, slot, key, value);
                    }
                }
            }
            Ok(rows)
        })
        .await
    }
}

/// Gives the folder itself if it has no complete backup, so that its manifest tells what is wrong.
async fn newest_in(folder: &Path, options: &Options) -> Result<PathBuf> {
    let mut all = list(folder, options).await?;
    all.retain(|one| one.state == State::Complete);
    match all.last() {
        Some(newest) if all.iter().all(|one| one.has_source_of(newest)) => Ok(newest.path.clone()),
        Some(_) => {
            let problem = "it has backups of different clusters or keyspaces: name a sub-folder";
            Err(Error::invalid(folder, problem))
        }
        None => Ok(folder.to_owned()),
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("path", &self.folder.path()).finish_non_exhaustive()
    }
}
