//! Saving the state that a restore in place replaces.

use std::path::{self, Path, PathBuf};

use raft_kv_client::RaftKVClient;

use crate::{
    create::create,
    cut::MAX_PAUSE,
    error::{Error, Result},
    files::blocking,
    folder::Folder,
    list::verify_stored,
    options::Options,
    store::{is_claim, is_url},
    verify::verify,
};

/// The most folders that are tried for one name.
const MAX_FOLDERS: u32 = 100;

/// Where and how the present state is saved.
pub(super) struct Saving<'a> {
    wanted: &'a Path,
    options: Options,
}

impl<'a> Saving<'a> {
    /// The saved state is one moment, and is encrypted if the backup that replaces it is.
    pub(super) fn new(wanted: &'a Path, source: &Folder, options: &Options) -> Result<Self> {
        let mut options = options.clone().max_pause(MAX_PAUSE);
        if let Some(keys) = source.recipients().filter(|_| options.recipients.is_none()) {
            let own = options.identities.as_ref().and_then(|secret| secret.own_among(keys));
            let message = "the backup is encrypted: add --recipients to encrypt the saved state";
            options.recipients = Some(own.ok_or_else(|| Error::Invalid(message.to_owned()))?);
        }
        Ok(Saving { wanted, options })
    }

    /// Creates the wanted folder. If an earlier run has written there, it creates `FOLDER.2`, and so on.
    pub(super) async fn free_folder(&self) -> Result<PathBuf> {
        let name = self.wanted.to_string_lossy().trim_end_matches('/').to_owned();
        // With a suffix, these would name another bucket, or no sibling.
        let is_root = self.wanted.file_name().is_none()
            || (is_url(self.wanted) && name.matches('/').count() < 3);
        for number in 1..=if is_root { 1 } else { MAX_FOLDERS } {
            let path = match number {
                1 => self.wanted.to_owned(),
                _ => PathBuf::from(format!("{name}.{number}")),
            };
            let folder = Folder::at(&path, &self.options)?;
            if blocking(move || is_free(&folder)).await? {
                return Ok(path);
            }
        }
        Err(taken(self.wanted))
    }

    /// Backs the client's keyspace up, and reads the files again. Gives their absolute path or their URL.
    pub(super) async fn save(&self, client: &RaftKVClient) -> Result<String> {
        let (folder, options) = (self.free_folder().await?, &self.options);
        Box::pin(create(client, &folder, None, options)).await?;
        if options.recipients.is_some() {
            verify_stored(&folder, options).await?;
        } else {
            verify(&folder, options).await?;
        }
        let folder = match is_url(&folder) {
            true => folder,
            false => path::absolute(&folder).map_err(Error::at(&folder))?,
        };
        Ok(folder.to_string_lossy().into_owned())
    }
}

/// False if a backup was begun in the folder, and an error if the folder has other files.
fn is_free(folder: &Folder) -> Result<bool> {
    match folder.make() {
        Err(Error::FolderNotEmpty(path)) => {
            let entries = folder.entries()?;
            let is_claimed =
                entries.folders.is_empty() && entries.files.keys().all(|name| is_claim(name));
            if is_claimed || folder.has_backup_files()? { Ok(false) } else { Err(taken(&path)) }
        }
        made => made.map(|_| true),
    }
}

fn taken(folder: &Path) -> Error {
    Error::invalid(folder, "it is not empty: name a new folder for the saved state with --save-to")
}
