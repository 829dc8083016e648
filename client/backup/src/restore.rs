//! Restoring a backup into a new or empty keyspace. For one with data, see `in_place`; for a moment of
//! history, `from_history`.
//!
//! 1. The files are verified, and the cluster must check users if the source did. The keyspace is created closed if need be (`keyspace`), and must have room (`fit`).
//! 2. Each shard gets the plugin of its slots while it is empty, and is closed to clients (`prepare`).
//! 3. The rows go through the shards' logs (`rows`).
//! 4. The shards' rows are read back and compared with the manifest.
//! 5. The keyspace gets its quotas. All shards are sealed, get the outcomes that were kept for retries, and are opened.
//!
//! The client keeps no state. The shards' records and the digests of their slots say how far a restore
//! got, so running it again goes on from there.

mod fit;
mod from_history;
mod in_place;
mod keyspace;
mod prepare;
mod rows;
mod saving;

use std::path::Path;

use futures::future::try_join_all;
use raft_kv_client::{Admin, RaftKVClient};
use raft_kv_proto::{
    message,
    protection::Protection,
    v1::{RestoreShardRequest, ShardPosition, restore_shard_request::Step},
};

use crate::{
    cut::warn_of_moments,
    error::{Error, Result},
    folder::Folder,
    manifest::{Digests, Manifest},
    options::{Options, Stage},
    patience::persist,
    scope::Scope,
    verify::{check_same, check_slots, differing, verify_in},
    walk::{digests, slots_of, survey},
};

pub use from_history::FromHistory;
pub use in_place::{Replaced, replace};

/// Shards that take a step at once; a node flushes once for all that wait.
const SHARDS_AT_ONCE: usize = 32;

/// A restore under way.
struct Restore<'a> {
    scope: Scope,
    folder: &'a Folder,
    manifest: &'a Manifest,
    options: &'a Options,
}

/// Restores a backup into the keyspace that the client names, or else into the one that it was taken of.
///
/// The keyspace is created if it does not exist. Otherwise it has to be empty and have the backup's number
/// of slots, with any nodes and shards. Other keyspaces keep serving. For a keyspace with data, see [`replace`].
///
/// Clients are refused until all rows are there and match the backup. After a failure they still are:
/// call this again to go on, or [`abort_restore`] to leave the keyspace empty.
///
/// # Errors
/// [`Error::Damaged`] before the cluster is asked anything. [`Error::Refused`] if the keyspace has data or
/// another number of slots, if the feature level is too low, if a node has no room for its rows, or if
/// another backup is being restored there. Also if a node lacks the check of [users](Manifest::needs_users) or
/// [certificates](Manifest::needs_credentials) that the backup needs, unless [`Options::allow_open`] is set.
pub async fn restore(client: &RaftKVClient, folder: &Path, options: &Options) -> Result<Manifest> {
    let (folder, manifest) = verify_in(Folder::at(folder, options)?, options).await?;
    check_protected(client, manifest.protection(), options).await?;
    warn_of_moments([&manifest], options);
    restore_verified(client, &folder, &manifest, options).await?;
    Ok(manifest)
}

/// Refuses a cluster in which a node serves anyone. The nodes refuse each step too, but by then the keyspace exists.
pub(crate) async fn check_protected(
    client: &RaftKVClient,
    needed: Option<Protection>,
    options: &Options,
) -> Result<()> {
    let Some(needed) = needed.filter(|_| !options.allows_open) else { return Ok(()) };
    let users = client.admin().users();
    let status = persist(options, || users.confirm()).await?;
    let is_required = status.settings.is_some_and(|settings| settings.required);
    let nodes = status.confirmation.unwrap_or_default();
    if let Some(doubt) = needed.doubt(&nodes).filter(|_| !is_required) {
        return Err(Error::Refused(doubt));
    }
    let Some(gap) = needed.gap(&nodes) else { return Ok(()) };
    let restored = match needed {
        Protection::Users => ", or add --users if it is a set with replicated users",
        Protection::Credentials => "",
    };
    Err(Error::Refused(format!("{gap}{restored}, or add --allow-open if that is intended")))
}

pub(crate) async fn restore_verified(
    client: &RaftKVClient,
    folder: &Folder,
    manifest: &Manifest,
    options: &Options,
) -> Result<()> {
    options.report(Stage::Preparing, 0, (0, 0));
    let restore = Restore::new(client, folder, manifest, options).await?;
    check_slots(manifest, &restore.scope)?;
    let shards = restore.prepare().await?;
    restore.fill(&shards).await?;
    options.report(Stage::Opening, 0, (0, 0));
    restore.set_quotas().await?;
    restore.take_step(Step::Seal, &shards).await?;
    restore.write_outcomes(&shards).await?;
    restore.scope.open(options).await?;
    restore.take_step(Step::Open, &shards).await?;
    if manifest.paused && !options.is_paused {
        let name = &restore.scope.keyspace.name;
        options.warn(&format!(
            "keyspace {name} is paused, as it was at the backup: its timers, workflows, messages and \
             outside calls wait for `raft-kv-client keyspace resume {name}`"
        ));
    }
    Ok(())
}

/// Closes the keyspace that a backup was taken of, if it exists, ahead of its turn in a set.
pub(crate) async fn close_existing(
    client: &RaftKVClient,
    folder: &Folder,
    manifest: &Manifest,
    options: &Options,
) -> Result<()> {
    if let Some(scope) = Scope::find(client, &manifest.keyspace.name, options).await? {
        Restore { scope, folder, manifest, options }.prepare().await?;
    }
    Ok(())
}

/// Whether a backup has yet to be restored into the keyspace that it was taken of. It changes nothing.
///
/// # Errors
/// If that keyspace or a module conflicts with the backup.
pub(crate) async fn is_pending(
    client: &RaftKVClient,
    folder: &Folder,
    manifest: &Manifest,
    options: &Options,
) -> Result<bool> {
    keyspace::missing_modules(&client.admin(), folder, manifest, options).await?;
    let Some(scope) = Scope::find(client, &manifest.keyspace.name, options).await? else {
        return Ok(true);
    };
    check_slots(manifest, &scope)?;
    let shards = survey(&scope.admin, scope.slots, options).await?;
    let restore = Restore { scope, folder, manifest, options };
    restore.check_restorable(&shards)?;
    if shards.iter().any(|shard| shard.restoring.is_some()) {
        return Ok(true);
    }
    // Its clients may have emptied it since, as those of a queue do.
    if shards.iter().all(|shard| shard.restored_from == Some(manifest.id.0)) {
        return Ok(false);
    }
    shards.iter().find(|shard| !shard.is_empty).map_or(Ok(true), |full| Err(restore.has_data(full)))
}

/// Ends an unfinished restore into the client's keyspace: its rows are removed, and the empty shards serve
/// again. After a [`replace`] that has cleared nothing, they serve with their old rows. Gives the number of shards
/// that were being restored.
///
/// # Errors
/// [`Error::Refused`] if the restore has all its rows and has begun to open the shards. [`Error::Cluster`] with a
/// conflict, which names the saved state, if a [`replace`] has begun to clear them.
pub async fn abort_restore(client: &RaftKVClient, options: &Options) -> Result<usize> {
    let scope = Scope::of(client, options).await?;
    let reopened = match scope.view(options).await?.replacing {
        true => in_place::abort(&scope, 0, options).await?,
        false => 0,
    };
    let shards = survey(&scope.admin, scope.slots, options).await?;
    if shards.iter().any(|shard| shard.is_sealed) {
        let message = "the restore is complete but for opening the shards, and cannot be aborted: \
                       run it again to finish it";
        return Err(Error::Refused(message.to_owned()));
    }
    let was_marked = scope.open(options).await?;
    send_steps(&scope.admin, &steps_for(Step::Abort, &shards), options).await?;
    let was_closed = |shard: &&ShardPosition| {
        shard.restoring.is_some() || (was_marked && shard.restored_from.is_none())
    };
    Ok(shards.iter().filter(was_closed).count().max(reopened))
}

impl Restore<'_> {
    /// Has the nodes refuse a step while one of them lacks the backup's protection.
    fn protect(&self, mut request: RestoreShardRequest) -> RestoreShardRequest {
        if !self.options.allows_open {
            request.needs_users = self.manifest.needs_users;
            request.needs_credentials = self.manifest.needs_credentials;
        }
        request
    }

    async fn take_step(&self, step: Step, shards: &[ShardPosition]) -> Result<()> {
        let requests = steps_for(step, shards).into_iter().map(|request| self.protect(request));
        let requests = Vec::from_iter(requests);
        send_steps(&self.scope.admin, &requests, self.options).await
    }

    /// Writes the rows that the shards lack, and compares all rows with the backup.
    async fn fill(&self, shards: &[ShardPosition]) -> Result<()> {
        // A shard that is not sealed may lack rows even beside sealed ones: after a lost majority.
        if shards.iter().all(|shard| shard.restoring.is_none() || shard.is_sealed) {
            return Ok(());
        }
        let found = match shards.iter().all(|shard| shard.is_empty) {
            true => Digests::new(),
            false => self.read_back(shards).await?,
        };
        self.write_rows(differing(self.manifest, &found)).await?;
        check_same(self.manifest, &self.read_back(shards).await?)
    }

    /// The digests of what the shards hold. The rate applies only if other keyspaces share the nodes.
    /// Shards that were opened count as complete: clients may have written to them since.
    async fn read_back(&self, shards: &[ShardPosition]) -> Result<Digests> {
        let Scope { admin, keyspace, .. } = &self.scope;
        let is_unpaced = self.options.bytes_per_second == 0 || {
            let all = persist(self.options, || admin.cluster()).await?.shards;
            all.iter().all(|shard| shard.keyspace == keyspace.name)
        };
        let options = if is_unpaced { &self.options.clone().rate(0) } else { self.options };
        let with_mail = self.manifest.has_messages();
        let mut found = digests(admin, self.manifest.slots, with_mail, options).await?;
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

/// A step for each of `shards` that is being restored.
fn steps_for(step: Step, shards: &[ShardPosition]) -> Vec<RestoreShardRequest> {
    let mut requests = Vec::new();
    for shard in shards.iter().filter(|shard| !(step == Step::Seal && shard.is_sealed)) {
        if let Some(backup) = shard.restoring {
            let (group, step) = (shard.group, step.into());
            requests.push(message!(RestoreShardRequest { group, backup, step }));
        }
    }
    requests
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
