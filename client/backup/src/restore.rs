//! Restoring a backup into an empty cluster.
//!
//! 1. The files are verified, and must fit on the nodes (`fit`).
//! 2. Each shard gets the plugin of its slots while it is empty, and is closed to clients (`prepare`).
//! 3. The rows go through the shards' logs (`rows`).
//! 4. The shards' rows are read back and compared with the manifest.
//! 5. All shards are sealed, and then opened.
//!
//! The client keeps no state. The shards' records and the digests of their slots say how far a restore
//! got, so running it again goes on from there.

mod fit;
mod prepare;
mod rows;

use std::path::Path;

use futures::future::try_join_all;
use raft_kv_client::{Admin, RaftKVClient};
use raft_kv_proto::v1::{RestoreShardRequest, ShardPosition, restore_shard_request::Step};

use crate::{
    error::{Error, Result},
    manifest::{Digests, Manifest},
    options::{Options, Stage},
    patience::persist,
    verify::{check_same, check_slots, differing, verify},
    walk::{digests, slots_of, survey, whole_cluster},
};

/// Shards that take a step at once; a node flushes once for all that wait.
const SHARDS_AT_ONCE: usize = 32;

/// A restore under way.
struct Restore<'a> {
    admin: Admin,
    folder: &'a Path,
    manifest: &'a Manifest,
    options: &'a Options,
}

/// Restores a backup into an empty cluster with the same number of slots, and any nodes and shards.
///
/// Clients are refused until all rows are there and match the backup. After a failure they still are:
/// call this again to go on, or [`abort_restore`] to get the empty cluster back.
///
/// # Errors
/// [`Error::Damaged`] before the cluster is asked anything. [`Error::Refused`] if the cluster has data,
/// another number of slots or too low a feature level, if a node has no room for its rows, or if another
/// backup is being restored.
pub async fn restore(client: &RaftKVClient, folder: &Path, options: &Options) -> Result<Manifest> {
    let manifest = verify(folder, options).await?;
    let restore = Restore { admin: client.admin(), folder, manifest: &manifest, options };
    let cluster = whole_cluster(&restore.admin, options).await?;
    check_slots(&manifest, cluster.slots)?;
    let shards = restore.prepare(&cluster).await?;
    // A shard that is not sealed may lack rows even beside sealed ones: after a lost majority.
    if shards.iter().any(|shard| shard.restoring.is_some() && !shard.is_sealed) {
        let found = match shards.iter().all(|shard| shard.is_empty) {
            true => Digests::new(),
            false => restore.read_back(&shards).await?,
        };
        restore.write_rows(differing(&manifest, &found)).await?;
        check_same(&manifest, &restore.read_back(&shards).await?)?;
    }
    options.report(Stage::Opening, 0, (0, 0));
    take_step(&restore.admin, Step::Seal, &shards, options).await?;
    take_step(&restore.admin, Step::Open, &shards, options).await?;
    Ok(manifest)
}

/// Ends an unfinished restore: its rows are removed, and the empty shards serve again. Gives the number
/// of shards that were being restored.
///
/// # Errors
/// [`Error::Refused`] if the restore has all its rows and has begun to open the shards.
pub async fn abort_restore(client: &RaftKVClient, options: &Options) -> Result<usize> {
    let admin = client.admin();
    let slots = whole_cluster(&admin, options).await?.slots;
    let shards = survey(&admin, slots, options).await?;
    if shards.iter().any(|shard| shard.is_sealed) {
        let message = "the restore is complete but for opening the shards, and cannot be aborted: \
                       run it again to finish it";
        return Err(Error::Refused(message.to_owned()));
    }
    take_step(&admin, Step::Abort, &shards, options).await?;
    Ok(shards.iter().filter(|shard| shard.restoring.is_some()).count())
}

impl Restore<'_> {
    /// The digests of what the shards hold. No client shares them yet, so the rate does not apply.
    /// Shards that were opened count as complete: clients may have written to them since.
    async fn read_back(&self, shards: &[ShardPosition]) -> Result<Digests> {
        let unlimited = self.options.clone().rate(0);
        let mut found = digests(&self.admin, self.manifest.slots, &unlimited).await?;
        let mut wanted = self.manifest.digests();
        for slot in shards.iter().filter(|shard| shard.restoring.is_none()).flat_map(slots_of) {
            match wanted.remove(&slot) {
                Some(digest) => found.insert(slot, digest),
                None => found.remove(&slot),
            };
        }
        Ok(found)
    }
}

/// Has the shards that were found in a restore take a step.
async fn take_step(
    admin: &Admin,
    step: Step,
    shards: &[ShardPosition],
    options: &Options,
) -> Result<()> {
    let mut requests = Vec::new();
    for shard in shards.iter().filter(|shard| !(step == Step::Seal && shard.is_sealed)) {
        if let Some(backup) = shard.restoring {
            let (group, step) = (shard.group, step.into());
            requests.push(RestoreShardRequest { group, backup, step, ..Default::default() });
        }
    }
    send_steps(admin, &requests, options).await
}

/// The first shard goes ahead alone. The others take their generation from it, and its log decides
/// between a seal and an abort that come at the same time.
async fn send_steps(
    admin: &Admin,
    requests: &[RestoreShardRequest],
    options: &Options,
) -> Result<()> {
    let (first, rest) = requests.split_at(requests.len().min(1));
    for some in [first].into_iter().chain(rest.chunks(SHARDS_AT_ONCE)) {
        let mut calls = Vec::new();
        for request in some {
            calls.push(persist(options, move || admin.restore_shard(request.clone())));
        }
        try_join_all(calls).await?;
    }
    Ok(())
}
