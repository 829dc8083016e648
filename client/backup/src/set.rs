//! A backup set: one backup for each keyspace of a cluster, in sub-folders with their names.

mod index;
mod restore;
mod roles;
mod users;

use std::{path::Path, time::Duration};

use raft_kv_client::RaftKVClient;
use raft_kv_proto::keyspace::check_keyspace_name;

use crate::{
    create::Plan,
    cut::Source,
    error::{Error, Result},
    files::blocking,
    folder::Folder,
    manifest::Manifest,
    options::Options,
    outline::Outline,
    patience::persist,
    scope::{confirmed_names, supported},
    verify::{compare, verify_in},
};
pub use index::is_set;
pub(crate) use index::{FILE as INDEX, has_index, user_count};
pub use restore::{Restored, SetRestore, restore_all};
pub use roles::confine_roles;
use users::StoredUsers;
pub use users::{read_users, restore_auth, restore_users};

/// Backs up all keyspaces at one moment, each into a sub-folder as [`create`](crate::create()) does. If a keyspace
/// is deleted before its turn, the backup starts again. `base` is a set, or the backup of one keyspace.
/// The set also has the replicated users; see [`read_users`].
///
/// # Errors
/// [`Error::InKeyspace`] for the first keyspace that fails, or else [`Error::NotOneMoment`]. The others are still backed up while the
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
    let set = NewSet { client, folder: &folder, bases, options };
    let manifests = match set.write_at_one_moment(shards).await {
        Err(error @ Error::NotOneMoment(_)) => return set.write_one_by_one().await.and(Err(error)),
        written => written?,
    };
    // Last, so that they have the most revocations.
    let users = StoredUsers::fetch(client, options).await?;
    blocking(move || index::write(&folder, &manifests, users).map(|()| manifests)).await
}

/// A set that is being written.
struct NewSet<'a> {
    client: &'a RaftKVClient,
    folder: &'a Folder,
    bases: Vec<(String, Folder)>,
    options: &'a Options,
}

impl NewSet<'_> {
    async fn write_at_one_moment(&self, shards: usize) -> Result<Vec<Manifest>> {
        let mut source = Source::open(self.client, None, shards, self.options).await?;
        loop {
            let outcome = self.write_each(&source.names, Some(&source)).await;
            if source.is_lost() {
                for name in &source.names {
                    let own = self.folder.child(name);
                    blocking(move || own.remove()).await?;
                }
            }
            if !source.finish_or_replace().await? {
                return outcome;
            }
        }
    }

    /// Backs up each keyspace at a moment of its own, so that a broken one does not keep the others from their backups.
    async fn write_one_by_one(&self) -> Result<Vec<Manifest>> {
        let names = confirmed_names(self.client, self.options).await?;
        self.write_each(if names.len() > 1 { &names } else { &[] }, None).await
    }

    async fn write_each(
        &self,
        names: &[String],
        source: Option<&Source<'_>>,
    ) -> Result<Vec<Manifest>> {
        if names.iter().any(|name| check_keyspace_name(name).is_err()) {
            return Err(Error::bad_response("with a malformed name of a keyspace"));
        }
        let (mut manifests, mut failure) = (Vec::new(), None);
        for name in names {
            let own = self.folder.child(name);
            match self.write(name, source).await {
                Ok(manifest) => manifests.push(manifest),
                Err(error) if source.is_some_and(Source::is_lost) => return Err(error),
                Err(error) if confirmed_names(self.client, self.options).await?.contains(name) => {
                    // An empty folder would pass for a backup.
                    blocking(move || own.remove_if_empty()).await;
                    failure.get_or_insert(Error::in_keyspace(name)(error));
                }
                Err(_) => {
                    // Its data may have moved to a keyspace that the source has in an earlier state.
                    if let Some(source) = source {
                        return Err(
                            source.lose(format!("keyspace {name} was deleted during the backup"))
                        );
                    }
                    blocking(move || own.remove()).await?;
                }
            }
        }
        failure.map_or(Ok(manifests), Err)
    }

    async fn write(&self, name: &str, source: Option<&Source<'_>>) -> Result<Manifest> {
        let base = self.bases.iter().find(|(keyspace, _)| keyspace == name);
        let (base, client) = (base.map(|(_, base)| base.clone()), self.client.keyspace(name));
        let plan = Plan::new(&client, self.folder.child(name), base, self.options).await?;
        match source {
            Some(source) => plan.write(source, self.options).await,
            // The set has waited for long enough.
            None => plan.run(&client, &self.options.clone().patience(Duration::ZERO)).await,
        }
    }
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
