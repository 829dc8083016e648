//! Restoring a set: all checks first, and then one keyspace after the other.

use std::path::Path;

use raft_kv_client::RaftKVClient;

use super::{backups_in, read_users};
use crate::{
    cut::warn_of_moments,
    error::{Error, Result},
    folder::Folder,
    manifest::Manifest,
    options::Options,
    restore::{check_protected, close_existing, is_pending, restore_verified},
    scope::Scope,
    verify::verify_in,
};

/// A keyspace after [`restore_all`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// Its backup.
    pub manifest: Manifest,
    /// Whether an earlier run had restored it. It then keeps the changes since.
    pub was_skipped: bool,
}

/// [`restore_all`] in two steps, between which the set's [users](crate::restore_users) can be restored.
#[must_use = "nothing is restored until it is run"]
pub struct SetRestore<'a> {
    backups: Vec<(Folder, Restored)>,
    options: &'a Options,
}

/// Restores each backup of a set into the keyspace that it was taken of. All files and all keyspaces that
/// exist are checked first, and then closed. After a failure, call this again:
/// it skips the keyspaces that are restored.
///
/// # Errors
/// [`Error::Damaged`], or [`Error::InKeyspace`] with an error of [`restore`](crate::restore).
pub async fn restore_all(
    client: &RaftKVClient,
    folder: &Path,
    options: &Options,
) -> Result<Vec<Restored>> {
    SetRestore::check(client, folder, options).await?.run(client).await
}

impl<'a> SetRestore<'a> {
    /// Checks all files, and all keyspaces that exist. It changes nothing.
    ///
    /// # Errors
    /// Those of [`restore_all`].
    pub async fn check(client: &RaftKVClient, folder: &Path, options: &'a Options) -> Result<Self> {
        let mut backups = Vec::new();
        for (name, folder) in backups_in(folder, options).await? {
            let (folder, manifest) = verify_in(folder, options).await?;
            let pending = is_pending(client, &folder, &manifest, options).await;
            let was_skipped = !pending.map_err(Error::in_keyspace(&name))?;
            backups.push((folder, Restored { manifest, was_skipped }));
        }
        // Only these settings show that a set of 0.3.0 needs users.
        let settings = read_users(folder, options).await?.and_then(|users| users.settings);
        for (_, Restored { manifest, .. }) in &mut backups {
            manifest.needs_users |= settings.is_some_and(|settings| settings.required);
        }
        Ok(SetRestore { backups, options })
    }

    /// Checks that the cluster checks users or certificates if the set needs that. [`SetRestore::run`] begins with it.
    ///
    /// # Errors
    /// [`Error::Refused`], unless [`Options::allow_open`] is set.
    pub async fn check_protection(&self, client: &RaftKVClient) -> Result<()> {
        let needed = self.pending().filter_map(|(_, manifest)| manifest.protection()).max();
        check_protected(client, needed, self.options).await
    }

    /// Closes the keyspaces, and restores them.
    ///
    /// # Errors
    /// Those of [`restore_all`].
    pub async fn run(self, client: &RaftKVClient) -> Result<Vec<Restored>> {
        let options = self.options;
        self.check_protection(client).await?;
        warn_of_moments(self.backups.iter().map(|(_, restored)| &restored.manifest), options);
        // An earlier release may have finished the restore, and left the mark.
        for (_, restored) in Vec::from_iter(self.backups.iter().filter(|(_, one)| one.was_skipped))
        {
            let name = &restored.manifest.keyspace.name;
            let scope =
                Scope::named(client, name, options).await.map_err(Error::in_keyspace(name))?;
            scope.open(options).await.map_err(Error::in_keyspace(name))?;
        }
        let pending = Vec::from_iter(self.pending());
        for (folder, manifest) in &pending {
            let closed = close_existing(client, folder, manifest, options).await;
            closed.map_err(Error::in_keyspace(&manifest.keyspace.name))?;
        }
        for (folder, manifest) in pending {
            let name = &manifest.keyspace.name;
            let done = restore_verified(&client.keyspace(name), folder, manifest, options).await;
            done.map_err(Error::in_keyspace(name))?;
        }
        Ok(self.backups.into_iter().map(|(_, restored)| restored).collect())
    }

    fn pending(&self) -> impl Iterator<Item = (&Folder, &Manifest)> {
        let pending = self.backups.iter().filter(|(_, restored)| !restored.was_skipped);
        pending.map(|(folder, restored)| (folder, &restored.manifest))
    }
}
