//! Checking a backup: against its own manifest, or against a cluster.

use std::{collections::BTreeSet, path::Path};

use raft_kv_client::RaftKVClient;

use crate::{
    error::{Error, Result},
    files::{self, blocking},
    folder::Folder,
    manifest::{Digests, Manifest, Totals},
    options::{Options, Stage},
    scope::Scope,
    walk::digests,
};

/// Reads every file of a backup, and checks it against the manifest. It needs no cluster.
///
/// # Errors
/// [`Error::Damaged`], which names the first file that is missing, cut or altered.
pub async fn verify(folder: &Path, options: &Options) -> Result<Manifest> {
    Ok(verify_in(Folder::at(folder, options)?, options).await?.1)
}

/// The manifest of an unencrypted backup, without a look at its other files. It blocks.
///
/// # Errors
/// If the backup is unfinished, or its manifest is damaged.
pub fn read_manifest(folder: &Path) -> Result<Manifest> {
    Ok(Manifest::load(&Folder::at(folder, &Options::new())?)?.1)
}

/// [`verify`], with the result of [`Manifest::load`].
pub(crate) async fn verify_in(folder: Folder, options: &Options) -> Result<(Folder, Manifest)> {
    let options = options.clone();
    blocking(move || {
        let (folder, manifest) = Manifest::load(&folder)?;
        for module in &manifest.plugins {
            files::read_whole(&folder, &module.file)?;
        }
        let mut bytes = 0;
        for part in &manifest.parts {
            files::check_part(&folder, part, &mut |read| {
                bytes += read;
                options.report(Stage::Verifying, bytes, (bytes, manifest.totals.bytes));
            })?;
        }
        Ok((folder, manifest))
    })
    .await
}

/// Checks that a backup's [destination](Manifest::destination) holds exactly its rows, whatever the nodes
/// and shards. One replica of each shard reads all its rows; of the backup only the manifest is read.
///
/// # Errors
/// [`Error::Differs`] if it does not, and [`Error::Refused`] if it has another number of slots.
pub async fn compare(client: &RaftKVClient, folder: &Path, options: &Options) -> Result<Manifest> {
    let folder = Folder::at(folder, options)?;
    let (_, manifest) = blocking(move || Manifest::load(&folder)).await?;
    let scope = Scope::named(client, manifest.destination(client), options).await?;
    check_slots(&manifest, &scope)?;
    let with_mail = !manifest.may_lack_mail();
    let found = digests(&scope.admin, manifest.slots, with_mail, options).await?;
    check_same(&manifest, &found)?;
    Ok(manifest)
}

/// A row does not say which routing key it belongs to, so it cannot go into another slot.
pub(crate) fn check_slots(manifest: &Manifest, scope: &Scope) -> Result<()> {
    let (wanted, slots, name) = (manifest.slots, scope.slots, &scope.keyspace.name);
    if wanted == slots {
        return Ok(());
    }
    let otherwise = match scope.is_default() {
        true => format!(", or start a new cluster with `--slots {wanted}`"),
        false => String::new(),
    };
    Err(Error::Refused(format!(
        "the backup has {wanted} slots and keyspace {name} has {slots}: restore it into a new \
         keyspace with `--keyspace NAME`{otherwise}; only `export` and `import` move keys to \
         another number of slots"
    )))
}

/// The slots whose rows in the cluster are not those of the backup.
pub(crate) fn differing(manifest: &Manifest, found: &Digests) -> BTreeSet<u32> {
    let wanted = manifest.digests();
    (0..manifest.slots).filter(|slot| wanted.get(slot) != found.get(slot)).collect()
}

pub(crate) fn check_same(manifest: &Manifest, found: &Digests) -> Result<()> {
    let slots = differing(manifest, found);
    let Some(&first) = slots.first() else { return Ok(()) };
    let (cluster, backup) = (Totals::of(found).checksum, manifest.totals.checksum);
    Err(Error::Differs { slots: slots.len(), first, cluster, backup })
}
