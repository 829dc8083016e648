//! A backup set: one backup for each keyspace of a cluster, in sub-folders with their names.

mod index;
mod users;

use std::path::Path;

use raft_kv_client::RaftKVClient;
use raft_kv_proto::keyspace::check_keyspace_name;

use crate::{
    create::Plan,
    cut::{Source, warn_of_moments},
    error::{Error, Result},
    files::blocking,
    folder::Folder,
    manifest::Manifest,
    options::Options,
    outline::Outline,
    patience::persist,
    restore::{close_existing, is_pending, restore_verified},
    scope::{Scope, confirmed_names, supported},
    verify::{compare, verify_in},
};
pub use index::is_set;
pub(crate) use index::{FILE as INDEX, has_index, user_count};
use users::StoredUsers;
pub use users::{read_users, restore_auth, restore_users};

/// A keyspace after [`restore_all`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// Its backup.
    pub manifest: Manifest,
    /// Whether an earlier run had restored it. It then keeps the changes since.
    pub was_skipped: bool,
}

/// Backs up all keyspaces at one moment, each into a sub-folder as [`create`](crate::create()) does. A keyspace
/// that is deleted meanwhile may be left out. `base` is a set, or the backup of one keyspace.
/// The set also has the replicated users; see [`read_users`].
///
/// # Errors
/// [`Error::InKeyspace`] for the first keyspace that fails. The others are still backed up while the
/// cluster answers, and their sub-folders can be used one by one. The folder is then no set.
pub async fn create_all(
    client: &RaftKVClient,
    folder: &Path,
    base: Option<&Path>,
    options: &Options,
) -> Result<Vec<Manifest>> {
    let bases = match base {
        Some(base) => backups_in(base, options).await?,
        None => Vec::new(),
    };
    let admin = client.admin();
    let shards = supported(persist(options, || admin.cluster()).await?)?.shards.len();
    // A refusal leaves no folder behind.
    confirmed_names(client, options).await?;
    let folder = Folder::at(folder, options)?;
    let folder = blocking(move || folder.make()).await?;
    let mut source = Source::open(client, None, shards, options).await?;
    let manifests = loop {
        let outcome = write_each(client, &source, &folder, &bases, options).await;
        if source.is_lost() {
            for name in &source.names {
                let own = folder.child(name);
                blocking(move || own.remove()).await?;
            }
        }
        if !source.finish_or_replace().await? {
            break outcome?;
        }
    };
    // Last, so that they have the most revocations.
    let users = StoredUsers::fetch(client, options).await?;
    blocking(move || index::write(&folder, &manifests, users).map(|()| manifests)).await
}

async fn write_each(
    client: &RaftKVClient,
    source: &Source<'_>,
    folder: &Folder,
    bases: &[(String, Folder)],
    options: &Options,
) -> Result<Vec<Manifest>> {
    if source.names.iter().any(|name| check_keyspace_name(name).is_err()) {
        return Err(Error::bad_response("with a malformed name of a keyspace"));
    }
    let (mut manifests, mut failure) = (Vec::new(), None);
    for name in &source.names {
        let base = bases.iter().find(|(keyspace, _)| keyspace == name);
        let (base, own) = (base.map(|(_, base)| base.clone()), folder.child(name));
        let written = async {
            let plan = Plan::new(&client.keyspace(name), own.clone(), base, options).await?;
            plan.write(source, options).await
        };
        match written.await {
            Ok(manifest) => manifests.push(manifest),
            Err(error) if source.is_lost() => return Err(error),
            Err(error) if confirmed_names(client, options).await?.contains(name) => {
                // An empty folder would pass for a backup.
                blocking(move || own.remove_if_empty()).await;
                failure.get_or_insert(Error::in_keyspace(name)(error));
            }
            // The keyspace was deleted. The index will not name its files, so they do no harm if they stay.
            Err(_) => {
                drop(blocking(move || own.remove()).await);
                source.leave_out(name)?;
            }
        }
    }
    failure.map_or(Ok(manifests), Err)
}

/// [`verify`](crate::verify()) for each backup of a set, or for a single backup.
///
/// # Errors
/// [`Error::Damaged`], also if a sub-folder is missing or holds another backup.
pub async fn verify_all(folder: &Path, options: &Options) -> Result<Vec<Manifest>> {
    let mut manifests = Vec::new();
    for (_, folder) in backups_in(folder, options).await? {
        manifests.push(verify_in(folder, options).await?.1);
    }
    Ok(manifests)
}

/// [`compare`] for each backup of a set, with the keyspace that it was taken of.
///
/// # Errors
/// [`Error::InKeyspace`] for the first keyspace that is missing or differs.
pub async fn compare_all(
    client: &RaftKVClient,
    folder: &Path,
    options: &Options,
) -> Result<Vec<Manifest>> {
    let mut manifests = Vec::new();
    for (name, folder) in backups_in(folder, options).await? {
        let compared = compare(&client.keyspace(&name), folder.path(), options).await;
        manifests.push(compared.map_err(Error::in_keyspace(&name))?);
    }
    Ok(manifests)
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
    let mut plan = Vec::new();
    for (name, folder) in backups_in(folder, options).await? {
        let (folder, manifest) = verify_in(folder, options).await?;
        let pending = is_pending(client, &folder, &manifest, options).await;
        let was_skipped = !pending.map_err(Error::in_keyspace(&name))?;
        plan.push((folder, Restored { manifest, was_skipped }));
    }
    warn_of_moments(plan.iter().map(|(_, restored)| &restored.manifest), options);
    // An earlier release may have finished the restore, and left the mark.
    let skipped = Vec::from_iter(plan.iter().filter(|(_, restored)| restored.was_skipped));
    for (_, restored) in skipped {
        let name = &restored.manifest.keyspace.name;
        let scope = Scope::named(client, name, options).await.map_err(Error::in_keyspace(name))?;
        scope.open(options).await.map_err(Error::in_keyspace(name))?;
    }
    let pending = Vec::from_iter(plan.iter().filter(|(_, restored)| !restored.was_skipped));
    for (folder, Restored { manifest, .. }) in &pending {
        let closed = close_existing(client, folder, manifest, options).await;
        closed.map_err(Error::in_keyspace(&manifest.keyspace.name))?;
    }
    for (folder, Restored { manifest, .. }) in pending {
        let name = &manifest.keyspace.name;
        let done = restore_verified(&client.keyspace(name), folder, manifest, options).await;
        done.map_err(Error::in_keyspace(name))?;
    }
    Ok(plan.into_iter().map(|(_, restored)| restored).collect())
}

/// The keyspaces and folders of the backups in a set, or of a single backup.
async fn backups_in(folder: &Path, options: &Options) -> Result<Vec<(String, Folder)>> {
    let folder = Folder::at(folder, options)?;
    let all = blocking(move || outlines_in(&folder)).await?;
    Ok(all.into_iter().map(|(folder, outline)| (outline.keyspace, folder)).collect())
}

/// The backups in a set, or a single backup. This blocks.
pub(crate) fn outlines_in(folder: &Folder) -> Result<Vec<(Folder, Outline)>> {
    match folder.existing_entries()?.files.contains_key(INDEX) {
        true => index::read(folder),
        false => Ok(vec![(folder.clone(), Outline::read(folder)?)]),
    }
}
