//! Finding the backups in a folder. This needs neither a cluster nor a key.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use crate::{
    error::{Error, Result},
    files::blocking,
    folder::Folder,
    follow::{Chain, is_chain},
    manifest,
    options::{Options, Stage},
    series::{self, UNFINISHED},
    set::{self, outlines_in},
};

/// A backup or a set. Unless it is complete, its fields may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listed {
    /// Its folder or URL.
    pub path: PathBuf,
    /// Whether it can be used.
    pub state: State,
    /// Whether it was taken of all keyspaces.
    pub is_set: bool,
    /// Whether reading it requires [`Options::identities`].
    pub is_encrypted: bool,
    /// Whether it is known to be one moment.
    pub is_one_moment: bool,
    /// The source cluster.
    pub cluster_id: String,
    /// The source keyspaces.
    pub keyspaces: Vec<String>,
    /// When it was begun, in milliseconds since 1970 by the client's clock.
    pub created_unix_ms: u64,
    /// The latest of that time and the shards' times. It has no later write.
    pub until_unix_ms: u64,
    /// The length of its files.
    pub bytes: u64,
    /// The number of replicated users in it. Only a set has any.
    pub users: usize,
    /// The time up to which a [`Follower`](crate::Follower) has added its changes, by the cluster's clock.
    pub followed_unix_ms: Option<u64>,
}

/// The state of a [`Listed`] backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// Its manifests are intact, and all files have their lengths.
    Complete,
    /// It is being written, verified or deleted, or its job was killed.
    #[default]
    Unfinished,
    /// It is damaged, unreadable or of a newer format, as the text says.
    Unusable(String),
}

impl Listed {
    /// Whether both are of the same cluster, and of the same keyspace or of all.
    pub fn has_source_of(&self, other: &Listed) -> bool {
        (&self.cluster_id, self.is_set) == (&other.cluster_id, other.is_set)
            && (self.is_set || self.keyspaces == other.keyspaces)
    }

    pub(crate) fn name(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    pub(crate) fn read(folder: &Folder) -> Result<Self> {
        let is_set = folder.existing_entries()?.files.contains_key(set::INDEX);
        let mut listed = Listed { path: folder.path().to_owned(), is_set, ..Listed::default() };
        listed.state = match listed.fill_in(folder) {
            Ok(()) => State::Complete,
            Err(Error::Damaged { path, problem }) => {
                State::Unusable(format!("{} {problem}", path.display()))
            }
            Err(error) => return Err(error),
        };
        Ok(listed)
    }

    fn fill_in(&mut self, folder: &Folder) -> Result<()> {
        let outlines = outlines_in(folder)?;
        if self.is_set {
            self.users = set::user_count(folder)?;
        }
        self.created_unix_ms =
            outlines.iter().map(|(_, one)| one.created_unix_ms).min().unwrap_or(0);
        self.is_one_moment = outlines.iter().all(|(_, one)| one.one_moment);
        for (folder, outline) in outlines {
            self.is_encrypted |= !outline.recipients.is_empty();
            self.until_unix_ms = self.until_unix_ms.max(outline.until_unix_ms);
            self.cluster_id = outline.cluster_id;
            self.keyspaces.push(outline.keyspace);
            let found = folder.entries()?.files;
            for file in &outline.files {
                folder.check_length(file, found.get(&file.name).copied())?;
                self.bytes += file.bytes;
            }
        }
        if is_chain(self.name())
            && let Some(Chain { head, .. }) = Chain::read(folder)?
        {
            self.followed_unix_ms = Some(head.until_unix_ms);
            self.bytes += head.bytes;
        }
        Ok(())
    }
}

/// Describes one backup or set from its manifests.
///
/// # Errors
/// [`Error::File`] if the folder is missing or unreadable; [`Error::Invalid`] for the folder of a series or of a
/// continuous backup.
pub async fn describe(folder: &Path, options: &Options) -> Result<Listed> {
    let folder = Folder::at(folder, options)?;
    blocking(move || Listed::read(&folder)).await
}

/// The backups and sets in a folder's sub-folders, oldest first; or the folder itself, if it is one.
///
/// # Errors
/// [`Error::File`] if the folder is missing or unreadable.
pub async fn list(folder: &Path, options: &Options) -> Result<Vec<Listed>> {
    let folder = Folder::at(folder, options)?;
    blocking(move || match is_backup(&folder)? {
        true => Ok(vec![Listed::read(&folder)?]),
        // Foreign folders, such as lost+found, may be unreadable.
        false => list_in(&folder, |own| is_backup(own).unwrap_or(false)),
    })
    .await
}

/// A foreign file may have the name of a manifest, so that name is not enough.
pub(crate) fn is_backup(folder: &Folder) -> Result<bool> {
    let files = folder.entries()?.files;
    let has_rows = files.keys().any(|name| name.starts_with("slots-"));
    let is_set = || set::has_index(folder);
    Ok((has_rows && files.contains_key(manifest::FILE))
        || (files.contains_key(set::INDEX) && is_set()))
}

/// The backups of a series, and those other sub-folders that are wanted.
pub(crate) fn list_in(folder: &Folder, is_wanted: fn(&Folder) -> bool) -> Result<Vec<Listed>> {
    let (mut entries, mut all) = (folder.entries()?, Vec::new());
    for name in entries.files.keys().filter_map(|name| name.strip_suffix(UNFINISHED)) {
        if let Some(created_unix_ms) = series::time_of(name) {
            entries.folders.remove(name);
            all.push(Listed {
                path: folder.path().join(name),
                created_unix_ms,
                ..Listed::default()
            });
        }
    }
    for name in entries.folders {
        let (own, time) = (folder.child(&name), series::time_of(&name));
        if time.is_none() && !is_wanted(&own) {
            continue;
        }
        match Listed::read(&own) {
            // Another job has deleted it meanwhile.
            Err(error) if error.is_not_found() => {}
            Err(Error::File { path, source }) if source.kind() == ErrorKind::PermissionDenied => {
                let state = State::Unusable(format!("cannot read {}: {source}", path.display()));
                let (path, created_unix_ms) = (own.path().to_owned(), time.unwrap_or(0));
                all.push(Listed { path, state, created_unix_ms, ..Listed::default() });
            }
            Ok(listed) if listed.created_unix_ms == 0 => {
                if own.has_backup_files()? {
                    all.push(Listed { created_unix_ms: time.unwrap_or(0), ..listed });
                }
            }
            listed => all.push(listed?),
        }
    }
    all.sort_by_key(|listed| listed.created_unix_ms);
    Ok(all)
}

/// Reads every file of a backup or set, and checks that it is as it was written. Unlike
/// [`verify_all`](crate::verify_all), this does not decrypt or decode the rows.
///
/// # Errors
/// [`Error::Damaged`], which names the first file that is missing, cut or altered.
pub async fn verify_stored(folder: &Path, options: &Options) -> Result<()> {
    let (folder, options) = (Folder::at(folder, options)?, options.clone());
    blocking(move || {
        let mut bytes = 0;
        for (folder, outline) in outlines_in(&folder)? {
            for file in &outline.files {
                options.report(Stage::Verifying, bytes, (0, 0));
                folder.check_stored(file)?;
                bytes += file.bytes;
            }
        }
        Ok(())
    })
    .await
}
