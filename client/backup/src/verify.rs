//! Checking a backup: against its own manifest, or against a cluster.

use std::{collections::BTreeSet, path::Path};

use raft_kv_client::RaftKVClient;

use crate::{
    error::{Error, Result},
    files::{self, blocking},
    manifest::{Digests, Manifest, Totals},
    options::{Options, Stage},
    walk::{digests, whole_cluster},
};

/// Reads every file of a backup, and checks it against the manifest. It needs no cluster.
///
/// # Errors
/// [`Error::Damaged`], which names the first file that is missing, cut or altered.
pub async fn verify(folder: &Path, options: &Options) -> Result<Manifest> {
    let (folder, options) = (folder.to_owned(), options.clone());
    blocking(move || {
        let manifest = Manifest::read(&folder)?;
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
        Ok(manifest)
    })
    .await
}

/// Checks that a cluster holds exactly the rows of a backup, whatever its nodes and shards. One replica
/// of each shard reads all its rows; of the backup only the manifest is read.
///
/// # Errors
/// [`Error::Differs`] if it does not, and [`Error::Refused`] if it has another number of slots.
pub async fn compare(client: &RaftKVClient, folder: &Path, options: &Options) -> Result<Manifest> {
    let (admin, folder) = (client.admin(), folder.to_owned());
    let manifest = blocking(move || Manifest::read(&folder)).await?;
    check_slots(&manifest, whole_cluster(&admin, options).await?.slots)?;
    check_same(&manifest, &digests(&admin, manifest.slots, options).await?)?;
    Ok(manifest)
}

/// A row does not say which routing key it belongs to, so it cannot go into another slot.
pub(crate) fn check_slots(manifest: &Manifest, slots: u32) -> Result<()> {
    if manifest.slots == slots {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "the backup has {0} slots and the cluster has {slots}: start a new cluster with \
         `--slots {0}`; only `export` and `import` move keys to another number of slots",
        manifest.slots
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
