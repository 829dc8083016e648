//! Restoring a backup over a keyspace's data.
//!
//! 1. Everything is checked, and the modules are uploaded.
//! 2. The shards are closed, and keep their rows. Those are saved as a backup (`saving`).
//! 3. The cluster records where they are saved. The shards are cleared, and get the backup's plugins.
//! 4. They are filled, sealed and opened as in any restore, and the keyspace is paused.
//!
//! The client keeps no state. The cluster's record says how far a restore got, and refuses a step out of order.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use raft_kv_client::RaftKVClient;
use raft_kv_proto::{
    message,
    v1::{
        BackupSetup, ReplaceKeyspaceRequest, ReplaceKeyspaceResponse, SlotRange,
        replace_keyspace_request::Step,
    },
};

use super::{
    Restore, check_protected,
    keyspace::upload_modules,
    prepare::{MAX_ROUNDS, Setup, check_level, end_of, not_at_rest},
    restore_verified,
    saving::Saving,
};
use crate::{
    cut::warn_of_moments,
    error::{Error, Result},
    folder::Folder,
    manifest::Manifest,
    options::{Options, Stage},
    patience::{Patience, persist},
    scope::{Scope, level_of, program_for},
    verify::{check_slots, verify_in},
    walk::survey,
};

/// The result of [`replace`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replaced {
    /// The backup that was restored.
    pub manifest: Manifest,
    /// The backup of the state before; none if there was no such keyspace. Restoring it undoes the restore.
    pub saved: Option<PathBuf>,
}

/// Restores a backup over the data of the keyspace that the client names, or else of the one that it was taken of.
///
/// The keyspace keeps its id, shards, quotas, grants and users' roles, and gets the backup's rows and plugins. It is
/// closed to clients meanwhile, and [paused](Options::paused) afterwards. A keyspace that does not exist is created.
///
/// Before anything is removed, all acknowledged writes are saved as a backup in `save_to`: a new or empty folder, or
/// a URL of S3. No backup is overwritten: if one is there, the folder is `save_to` with `.2` appended, and so on.
/// It is encrypted to [`Options::recipients`], or else to the caller's own keys if the backup in `folder` is encrypted.
///
/// After a failure, call this again to go on. Until the rows are cleared, [`abort_restore`](crate::abort_restore)
/// reopens the keyspace unchanged, and a failed call tries that by itself. From then on the keyspace stays closed
/// until a call succeeds, which may restore any backup, such as the saved state.
///
/// # Errors
/// Those of [`restore`](crate::restore()) and [`create`](crate::create()), but a keyspace may have data.
/// [`Error::Cluster`] with a conflict if a later call has taken the restore over.
pub async fn replace(
    client: &RaftKVClient,
    folder: &Path,
    save_to: &Path,
    options: &Options,
) -> Result<Replaced> {
    let options = &options.clone().paused(true);
    let (folder, manifest) = verify_in(Folder::at(folder, options)?, options).await?;
    check_protected(client, manifest.protection(), options).await?;
    warn_of_moments([&manifest], options);
    options.report(Stage::Preparing, 0, (0, 0));
    let name = manifest.destination(client);
    if let Some(scope) = Scope::find(client, name, options).await? {
        let view = scope.view(options).await?;
        // A keyspace that an earlier call has created is still closed, and has nothing to save.
        if view.replacing || view.closed_for_restore != Some(true) {
            let (client, saving) = (client.keyspace(name), Saving::new(save_to, &folder, options)?);
            let restore = Restore { scope, folder: &folder, manifest: &manifest, options };
            restore.prepare_in_place(&saving, view.replacing).await?;
            let saved = Box::pin(restore.replace_or_abort(&client, &saving)).await?;
            return Ok(Replaced { manifest, saved: Some(saved.into()) });
        }
    }
    Box::pin(restore_verified(client, &folder, &manifest, options)).await?;
    Ok(Replaced { manifest, saved: None })
}

/// Reopens a keyspace unchanged, and gives the number of shards that were closed. Run 0 stands for any.
pub(super) async fn abort(scope: &Scope, run: u64, options: &Options) -> Result<usize> {
    let request = message!(ReplaceKeyspaceRequest { step: Step::Abort.into(), run });
    let response = persist(options, || scope.admin.replace_keyspace(request.clone())).await?;
    Ok(response.reopened as usize)
}

impl Restore<'_> {
    /// Does all that can fail while the keyspace serves.
    async fn prepare_in_place(&self, saving: &Saving<'_>, is_unfinished: bool) -> Result<()> {
        let (manifest, options) = (self.manifest, self.options);
        check_slots(manifest, &self.scope)?;
        check_level(manifest, level_of(&self.scope.cluster), options)?;
        // Once the rows are cleared, nothing may stand in the way back.
        if !(is_unfinished && self.has_begun().await?) {
            self.check_revisions()?;
            self.check_fit().await?;
            saving.free_folder().await?;
        }
        let (name, quota) = (&self.scope.keyspace.name, self.scope.keyspace.max_bytes);
        if (1..manifest.totals.bytes).contains(&quota) {
            options.warn(&format!(
                "the backup is larger than the byte quota of keyspace {name}, which may therefore \
                 refuse writes: see `raft-kv-client keyspace quota`"
            ));
        }
        upload_modules(&self.scope.admin, self.folder, manifest, options).await?;
        if is_unfinished { Ok(()) } else { self.split_mixed().await }
    }

    /// The plugin skips its revision when it finds its state in a new generation. Without a state it begins at 1.
    fn check_revisions(&self) -> Result<()> {
        let is_etcd = self.manifest.plugins.iter().any(|module| module.name == "etcd");
        if !is_etcd || self.manifest.totals.rows > 0 {
            return Ok(());
        }
        let message = "the backup is of an etcd keyspace that was never written to, so its revisions \
                       would begin again: delete the keys instead, or the keyspace";
        Err(Error::Refused(message.to_owned()))
    }

    /// Splits the shards whose slots had different setups in the backup, as during a canary.
    async fn split_mixed(&self) -> Result<()> {
        if self.setups().len() == 1 {
            return Ok(());
        }
        let (mut patience, mut rounds) = (Patience::new(self.options), 0);
        while rounds < MAX_ROUNDS {
            let mut mixed = Vec::new();
            for shard in survey(&self.scope.admin, self.scope.slots, self.options).await? {
                if BTreeSet::from_iter(self.parts_in(&shard).into_iter().map(Setup::of)).len() > 1 {
                    mixed.push(shard.shard);
                }
            }
            if mixed.is_empty() {
                return Ok(());
            }
            match self.split(mixed).await {
                Ok(()) => rounds += 1,
                Err(error) => patience.after_conflict(error).await?,
            }
        }
        Err(not_at_rest())
    }

    /// Gives the saved state's folder. After a failure, it tells the user what has become of the keyspace.
    async fn replace_or_abort(&self, client: &RaftKVClient, saving: &Saving<'_>) -> Result<String> {
        let request = self.request();
        let failure = match self.take_all_steps(&request, client, saving).await {
            Err(failure) => failure,
            saved => return saved,
        };
        let name = &self.scope.keyspace.name;
        match abort(&self.scope, request.run, self.options).await {
            Ok(0) => {}
            Ok(_) => self.options.warn(&format!("keyspace {name} is unchanged, and serves again")),
            Err(refusal @ Error::Cluster(raft_kv_client::Error::Conflict { .. })) => {
                self.options.warn(&refusal.to_string());
            }
            Err(_) => self.options.warn(&format!(
                "keyspace {name} may stay closed: run the restore again, or `{} restore --abort`",
                program_for(name)
            )),
        }
        Err(failure)
    }

    async fn take_all_steps(
        &self,
        request: &ReplaceKeyspaceRequest,
        client: &RaftKVClient,
        saving: &Saving<'_>,
    ) -> Result<String> {
        let mut begun = self.send(Step::Begin, request.clone()).await?;
        if begun.is_opening {
            // Clients may have written to that restore's shards, so it is finished first.
            let earlier =
                message!(ReplaceKeyspaceRequest { backup: begun.backup, ..request.clone() });
            self.send(Step::Open, earlier).await?;
            if begun.backup == request.backup {
                return Ok(begun.saved);
            }
            begun = self.send(Step::Begin, request.clone()).await?;
        }
        let saved = if begun.saved.is_empty() { saving.save(client).await? } else { begun.saved };
        self.options.report(Stage::Preparing, 0, (0, 0));
        let clear = message!(ReplaceKeyspaceRequest { saved, ..request.clone() });
        let saved = self.send(Step::Clear, clear).await?.saved;
        let shards = survey(&self.scope.admin, self.scope.slots, self.options).await?;
        self.fill(&shards).await?;
        self.options.report(Stage::Opening, 0, (0, 0));
        self.send(Step::Seal, request.clone()).await?;
        self.write_outcomes(&shards).await?;
        self.send(Step::Open, request.clone()).await?;
        Ok(saved)
    }

    async fn send(
        &self,
        step: Step,
        mut request: ReplaceKeyspaceRequest,
    ) -> Result<ReplaceKeyspaceResponse> {
        request.set_step(step);
        persist(self.options, || self.scope.admin.replace_keyspace(request.clone())).await
    }

    /// The terms of a new run.
    fn request(&self) -> ReplaceKeyspaceRequest {
        let (manifest, is_guarded) = (self.manifest, !self.options.allows_open);
        let (shown_index, time_unix_ms) = end_of(manifest);
        message!(ReplaceKeyspaceRequest {
            run: rand::random::<u64>().max(1),
            backup: manifest.id.0,
            setups: self.setups(),
            shown_index,
            time_unix_ms,
            needs_users: is_guarded && manifest.needs_users,
            needs_credentials: is_guarded && manifest.needs_credentials,
        })
    }

    fn setups(&self) -> Vec<BackupSetup> {
        let mut setups = BTreeMap::new();
        for part in &self.manifest.parts {
            let setup = Setup::of(part);
            let found = setups.entry(setup).or_insert_with(|| {
                message!(BackupSetup {
                    plugin_sha256: setup.sha256.to_owned(),
                    fuel: setup.fuel,
                    memory_bytes: setup.memory_bytes,
                    config: setup.config.to_vec().into(),
                })
            });
            found.fresh_instances |= part.fresh_instances;
            found
                .slots
                .extend(part.slots.iter().map(|&[start, end]| message!(SlotRange { start, end })));
        }
        setups.into_values().collect()
    }
}
