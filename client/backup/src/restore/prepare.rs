//! Prepares all shards of an empty keyspace for a restore.
//!
//! Plugins are activated by the cluster's own operation before any row is written, so there is
//! nothing to migrate. A shard whose slots had different setups in the backup is split first.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_client::{Activation, Change};
use raft_kv_proto::{
    FeatureLevel, message,
    v1::{RestoreShardRequest, ShardPosition, restore_shard_request::Step},
};

use super::{Restore, keyspace::upload_modules, send_steps};
use crate::{
    error::{Error, Result},
    manifest::{Checksum, Manifest, Module, Part},
    options::Options,
    patience::{Patience, persist},
    scope::program_for,
    walk::{slots_of, survey},
};

/// Each round halves the shards that need it, at most 14 times, or activates, or begins. Many more
/// rounds mean that something else keeps changing the shards.
pub(super) const MAX_ROUNDS: u32 = 64;

/// A plugin, with its limits and its configuration.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Setup<'a> {
    pub sha256: &'a str,
    pub fuel: u64,
    pub memory_bytes: u64,
    pub config: &'a [u8],
}

impl<'a> Setup<'a> {
    pub(super) fn of(part: &'a Part) -> Self {
        let (fuel, memory_bytes) = (part.fuel, part.memory_bytes);
        Setup { sha256: &part.plugin, fuel, memory_bytes, config: &part.config }
    }

    pub(super) fn most_common(manifest: &'a Manifest) -> Self {
        let mut counts = BTreeMap::new();
        for part in &manifest.parts {
            *counts.entry(Setup::of(part)).or_insert(0_u32) += 1;
        }
        let most = counts.into_iter().max_by_key(|(_, count)| *count);
        most.expect("a manifest has at least one part").0
    }

    fn of_shard(shard: &'a ShardPosition) -> Self {
        let sha256 = shard.plugin.as_ref().map_or("", |plugin| plugin.sha256.as_str());
        Setup { sha256, fuel: shard.fuel, memory_bytes: shard.memory_bytes, config: &shard.config }
    }

    pub(super) fn module_in(self, manifest: &Manifest) -> &Module {
        let module = manifest.plugins.iter().find(|module| module.sha256 == self.sha256);
        module.expect("a manifest has the plugins of its parts")
    }
}

pub(super) fn check_level(
    manifest: &Manifest,
    level: FeatureLevel,
    options: &Options,
) -> Result<()> {
    let (subject, needed) = match options.is_paused && level < FeatureLevel::DEFAULTS {
        true => ("a restore in place, or a paused one,", FeatureLevel::DEFAULTS),
        false => ("a restore of this backup", FeatureLevel::from_wire(manifest.feature_level)),
    };
    if level >= needed {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "{subject} requires feature level {needed}, and the cluster is at level {level}: upgrade \
         its nodes, and run `raft-kv-client cluster raise-level`"
    )))
}

/// The highest index and time of a backup. Every shard resumes from them, since it may later absorb any other.
pub(super) fn end_of(manifest: &Manifest) -> (u64, u64) {
    let all = || manifest.parts.iter();
    let shown = all().map(|part| part.index_base.saturating_add(part.applied_index));
    (shown.max().unwrap_or(0), all().map(|part| part.time_unix_ms).max().unwrap_or(0))
}

pub(super) fn not_at_rest() -> Error {
    let message =
        "the keyspace's shards keep changing: run the restore again when they are at rest";
    Error::Refused(message.to_owned())
}

impl Restore<'_> {
    /// The shards, once each is being restored or was filled and opened by an earlier run.
    pub(super) async fn prepare(&self) -> Result<Vec<ShardPosition>> {
        self.check_same_kind().await?;
        let (mut patience, mut rounds) = (Patience::new(self.options), 0);
        while rounds < MAX_ROUNDS {
            let shards = survey(&self.scope.admin, self.manifest.slots, self.options).await?;
            self.check_restorable(&shards)?;
            self.check_empty(&shards).await?;
            // Also if all have begun: earlier keyspaces of a set have taken room since.
            if rounds == 0 && shards.iter().all(|shard| shard.is_empty && !shard.is_sealed) {
                self.check_fit().await?;
            }
            if self.unfilled(&shards).next().is_none() {
                return Ok(shards);
            }
            upload_modules(&self.scope.admin, self.folder, self.manifest, self.options).await?;
            if rounds == 0 {
                self.scope.close(self.options).await?;
            }
            match self.advance(&shards).await {
                Ok(()) => rounds += 1,
                Err(error) => patience.after_conflict(error).await?,
            }
        }
        Err(not_at_rest())
    }

    /// Refuses to go on with a restore in place, or to promise a pause that an earlier run has not set.
    async fn check_same_kind(&self) -> Result<()> {
        if self.scope.shards().all(|shard| shard.state != "frozen") {
            return Ok(());
        }
        let view = self.scope.view(self.options).await?;
        let advice = if view.replacing {
            "run it again with --replace"
        } else if self.options.is_paused && !view.paused && self.has_begun().await? {
            "run that command again"
        } else {
            return Ok(());
        };
        let name = &self.scope.keyspace.name;
        Err(Error::Refused(format!(
            "another kind of restore into keyspace {name} is unfinished: {advice}, or end it with \
             `{} restore --abort`",
            program_for(name)
        )))
    }

    /// Whether a shard takes the rows of a backup.
    pub(super) async fn has_begun(&self) -> Result<bool> {
        let shards = survey(&self.scope.admin, self.scope.slots, self.options).await?;
        Ok(shards.iter().any(|shard| shard.restoring.is_some()))
    }

    /// The shards that serve, and that this restore has not filled. Without a sealed shard, a record that
    /// names the backup may stem from a restore that ended long ago.
    fn unfilled<'s>(
        &self,
        shards: &'s [ShardPosition],
    ) -> impl Iterator<Item = &'s ShardPosition> + use<'s> {
        let (backup, is_opening) = (self.manifest.id.0, shards.iter().any(|shard| shard.is_sealed));
        shards.iter().filter(move |shard| {
            let was_filled = is_opening && shard.restored_from == Some(backup);
            shard.restoring.is_none() && !was_filled
        })
    }

    pub(super) fn check_restorable(&self, shards: &[ShardPosition]) -> Result<()> {
        let level = shards.iter().map(|shard| shard.feature_level).max().unwrap_or(0);
        check_level(self.manifest, FeatureLevel::from_wire(level), self.options)?;
        match shards.iter().filter_map(|shard| shard.restoring).find(|id| *id != self.manifest.id.0)
        {
            None => Ok(()),
            Some(other) => Err(Error::Refused(format!(
                "the restore of backup {} into this cluster is unfinished: run it again, or end it \
                 with `{} restore --abort`",
                Checksum(other),
                program_for(&self.scope.keyspace.name)
            ))),
        }
    }

    /// Refuses a keyspace with data. Shards that were closed before a client wrote to another are opened,
    /// unless the restore has written rows or is sealed.
    async fn check_empty(&self, shards: &[ShardPosition]) -> Result<()> {
        let Some(full) = self.unfilled(shards).find(|shard| !shard.is_empty) else {
            return Ok(());
        };
        let is_filled = |shard: &ShardPosition| shard.is_sealed || !shard.is_empty;
        if shards.iter().any(|shard| shard.restoring.is_some() && is_filled(shard)) {
            return Err(Error::Refused(format!(
                "shard {0} serves data while the restore of other shards is unfinished: give that \
                 data up (raft-kv-client shard delete {0} --force, then {1} shard create {0}) and \
                 run the restore again, or restore into a new keyspace",
                full.shard,
                program_for(&self.scope.keyspace.name)
            )));
        }
        self.scope.open(self.options).await?;
        self.take_step(Step::Abort, shards).await?;
        Err(self.has_data(full))
    }

    pub(super) fn has_data(&self, full: &ShardPosition) -> Error {
        let (shard, name) = (&full.shard, &self.scope.keyspace.name);
        Error::Refused(format!(
            "shard {shard} has data, and a restore requires an empty cluster or keyspace: name a \
             new one with `--keyspace NAME`, or see with `{} backup compare` whether keyspace \
             {name} holds the backup already; to save its data and restore over it, add --replace",
            program_for(name)
        ))
    }

    /// Does one round for the unfilled shards: splits, or else activations, or else the begin.
    async fn advance(&self, shards: &[ShardPosition]) -> Result<()> {
        // A keyspace takes the setup of its future shards from an activation that leaves all shards alike.
        let common = Setup::most_common(self.manifest);
        let unlike = self.unfilled(shards).filter(|shard| Setup::of_shard(shard) != common);
        let unlike: Vec<String> = unlike.map(|shard| shard.shard.clone()).collect();
        if unlike.len() == shards.len() {
            return self.activate(common, unlike).await;
        }
        let mut mixed = Vec::new();
        let mut to_activate: BTreeMap<Setup<'_>, Vec<String>> = BTreeMap::new();
        let mut to_begin = Vec::new();
        for shard in self.unfilled(shards) {
            let parts = self.parts_in(shard);
            let setups: BTreeSet<Setup<'_>> = parts.iter().copied().map(Setup::of).collect();
            match setups.first().copied().filter(|_| setups.len() == 1) {
                None => mixed.push(shard.shard.clone()),
                Some(setup) if setup == Setup::of_shard(shard) => {
                    to_begin.push(self.begin(shard, &parts));
                }
                Some(setup) => to_activate.entry(setup).or_default().push(shard.shard.clone()),
            }
        }
        if !mixed.is_empty() {
            return self.split(mixed).await;
        }
        if to_activate.is_empty() {
            return send_steps(&self.scope.admin, &to_begin, self.options).await;
        }
        for (setup, names) in to_activate {
            self.activate(setup, names).await?;
        }
        Ok(())
    }

    async fn activate(&self, setup: Setup<'_>, names: Vec<String>) -> Result<()> {
        let module = setup.module_in(self.manifest);
        // The shards are empty, and get their limits back even if no command fits into those.
        let activation = Activation::new(&module.name, &module.version)
            .shards(names)
            .limits(setup.fuel, setup.memory_bytes)
            .config(setup.config.to_vec())
            .force(true)
            .allow_breaking(true);
        self.scope.admin.change(Change::ActivatePlugin(activation)).await?;
        Ok(())
    }

    /// The parts of the backup that have slots of a shard.
    pub(super) fn parts_in(&self, shard: &ShardPosition) -> Vec<&Part> {
        let parts = self.manifest.parts.iter();
        parts.filter(|part| slots_of(shard).any(|slot| part.holds(slot))).collect()
    }

    fn begin(&self, shard: &ShardPosition, parts: &[&Part]) -> RestoreShardRequest {
        let (shown_index, time_unix_ms) = end_of(self.manifest);
        self.protect(message!(RestoreShardRequest {
            group: shard.group,
            backup: self.manifest.id.0,
            step: Step::Begin.into(),
            plugin_sha256: parts[0].plugin.clone(),
            fresh_instances: parts.iter().any(|part| part.fresh_instances),
            shown_index,
            time_unix_ms,
            paused: self.options.is_paused || self.manifest.paused,
        }))
    }

    pub(super) async fn split(&self, mixed: Vec<String>) -> Result<()> {
        // Names of shards are unique among all keyspaces.
        let all = persist(self.options, || self.scope.admin.cluster()).await?.shards;
        let taken: BTreeSet<&str> = all.iter().map(|shard| shard.shard_id.as_str()).collect();
        let names = (0..u32::MAX).map(|number| match self.scope.is_default() {
            true => format!("shard_{number}"),
            false => format!("{}.{number}", self.scope.keyspace.name),
        });
        let free: Vec<String> =
            names.filter(|name| !taken.contains(name.as_str())).take(mixed.len()).collect();
        for (shard, new) in mixed.into_iter().zip(free) {
            let new_shards = vec![shard.clone(), new];
            self.scope.admin.change(Change::SplitShard { shard, new_shards }).await?;
        }
        Ok(())
    }
}
