//! Bringing all shards of an empty cluster into a restore.
//!
//! Plugins are activated by the cluster's own operation, before any row is written: `migrate` finds
//! nothing to carry over. A shard whose slots ran different plugins in the backup is split first.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_client::{Activation, Change, ClusterState};
use raft_kv_proto::{
    FeatureLevel,
    v1::{RestoreShardRequest, ShardPosition, restore_shard_request::Step},
};

use super::{Restore, send_steps, take_step};
use crate::{
    error::{Error, Result},
    files::{self, blocking},
    manifest::{Checksum, Module, Part},
    options::Stage,
    patience::{Patience, persist},
    walk::{slots_of, survey},
};

/// Each round halves the shards that need it, at most 14 times, or activates, or begins. Many more
/// rounds mean that something else keeps changing the shards.
const MAX_ROUNDS: u32 = 64;

/// A plugin's hash and its limits: fuel, and bytes of memory.
type Setup<'a> = (&'a str, u64, u64);

fn setup_of(part: &Part) -> Setup<'_> {
    (part.plugin.as_str(), part.fuel, part.memory_bytes)
}

impl Restore<'_> {
    /// The shards, once each is being restored or was filled and opened by an earlier run.
    pub(super) async fn prepare(&self, cluster: &ClusterState) -> Result<Vec<ShardPosition>> {
        self.options.report(Stage::Preparing, 0, (0, 0));
        let (mut patience, mut rounds) = (Patience::new(self.options), 0);
        while rounds < MAX_ROUNDS {
            let shards = survey(&self.admin, self.manifest.slots, self.options).await?;
            self.check_restorable(&shards)?;
            self.check_empty(&shards).await?;
            if self.unfilled(&shards).next().is_none() {
                return Ok(shards);
            }
            if rounds == 0 && shards.iter().all(|shard| shard.is_empty) {
                self.check_fit(cluster).await?;
            }
            self.upload_modules().await?;
            match self.advance(&shards).await {
                Ok(()) => rounds += 1,
                Err(error) => patience.after_conflict(error).await?,
            }
        }
        let message =
            "the cluster's shards keep changing: run the restore again when they are at rest";
        Err(Error::Refused(message.to_owned()))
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

    fn check_restorable(&self, shards: &[ShardPosition]) -> Result<()> {
        let level = shards.iter().map(|shard| shard.feature_level).max().unwrap_or(0);
        let needed = FeatureLevel::from_wire(self.manifest.feature_level).max(FeatureLevel::TRUST);
        FeatureLevel::from_wire(level)
            .require(needed, "a restore of this backup")
            .map_err(|refusal| Error::Refused(refusal.to_string()))?;
        match shards.iter().filter_map(|shard| shard.restoring).find(|id| *id != self.manifest.id.0)
        {
            None => Ok(()),
            Some(other) => Err(Error::Refused(format!(
                "the restore of backup {} into this cluster is unfinished: run it again, or end it \
                 with `raft-kv-client restore --abort`",
                Checksum(other)
            ))),
        }
    }

    /// Refuses a cluster with data. Shards that were closed before a client wrote to another are opened,
    /// unless the restore has written rows or is sealed.
    async fn check_empty(&self, shards: &[ShardPosition]) -> Result<()> {
        let Some(full) = self.unfilled(shards).find(|shard| !shard.is_empty) else {
            return Ok(());
        };
        let is_filled = |shard: &ShardPosition| shard.is_sealed || !shard.is_empty;
        if shards.iter().any(|shard| shard.restoring.is_some() && is_filled(shard)) {
            return Err(Error::Refused(format!(
                "shard {0} serves data while the restore of other shards is unfinished: give that \
                 data up (raft-kv-client shard delete {0} --force, then shard create {0}) and run \
                 the restore again, or restore into a new cluster",
                full.shard
            )));
        }
        take_step(&self.admin, Step::Abort, shards, self.options).await?;
        Err(Error::Refused(format!(
            "shard {} has data, and a restore requires an empty cluster: start a new one, or see \
             with `raft-kv-client backup compare` whether this one holds the backup already",
            full.shard
        )))
    }

    async fn upload_modules(&self) -> Result<()> {
        let known = persist(self.options, || self.admin.plugins()).await?;
        for module in &self.manifest.plugins {
            if known.iter().any(|plugin| plugin.sha256 == module.sha256) {
                continue;
            }
            let Module { name, version, file, .. } = module;
            if known.iter().any(|plugin| plugin.name == *name && plugin.version == *version) {
                return Err(Error::Refused(format!(
                    "the cluster has another module as plugin {name} {version}: start a new \
                     cluster with `--plugin {}`",
                    self.folder.join(&file.name).display()
                )));
            }
            let (folder, file) = (self.folder.to_owned(), file.clone());
            let bytes = blocking(move || files::read_whole(&folder, &file)).await?;
            persist(self.options, || self.admin.upload_plugin(bytes.clone())).await?;
        }
        Ok(())
    }

    /// Does one round for the unfilled shards: splits, or else activations, or else the begin.
    async fn advance(&self, shards: &[ShardPosition]) -> Result<()> {
        let mut mixed = Vec::new();
        let mut to_activate: BTreeMap<Setup<'_>, Vec<String>> = BTreeMap::new();
        let mut to_begin = Vec::new();
        for shard in self.unfilled(shards) {
            let parts = self.parts_in(shard);
            let setups: BTreeSet<Setup<'_>> = parts.iter().copied().map(setup_of).collect();
            let runs = shard.plugin.as_ref().map_or("", |plugin| plugin.sha256.as_str());
            match setups.first().copied().filter(|_| setups.len() == 1) {
                None => mixed.push(shard.shard.clone()),
                Some(setup) if setup == (runs, shard.fuel, shard.memory_bytes) => {
                    to_begin.push(self.begin(shard, &parts));
                }
                Some(setup) => to_activate.entry(setup).or_default().push(shard.shard.clone()),
            }
        }
        if !mixed.is_empty() {
            return self.split(mixed, shards).await;
        }
        if to_activate.is_empty() {
            return send_steps(&self.admin, &to_begin, self.options).await;
        }
        for ((sha256, fuel, memory_bytes), names) in to_activate {
            let module = self.manifest.plugins.iter().find(|module| module.sha256 == sha256);
            let module = module.expect("a manifest has the plugins of its parts");
            let activation = Activation::new(&module.name, &module.version);
            // The shards are empty, and get their limits back even if no command fits into those.
            let activation = activation.shards(names).limits(fuel, memory_bytes).force(true);
            self.admin.change(Change::ActivatePlugin(activation)).await?;
        }
        Ok(())
    }

    /// The parts of the backup that have slots of a shard.
    fn parts_in(&self, shard: &ShardPosition) -> Vec<&Part> {
        let parts = self.manifest.parts.iter();
        parts.filter(|part| slots_of(shard).any(|slot| part.holds(slot))).collect()
    }

    /// Every shard goes on above the whole backup, since it may later absorb any other.
    fn begin(&self, shard: &ShardPosition, parts: &[&Part]) -> RestoreShardRequest {
        let all = || self.manifest.parts.iter();
        let shown = all().map(|part| part.index_base.saturating_add(part.applied_index));
        RestoreShardRequest {
            group: shard.group,
            backup: self.manifest.id.0,
            step: Step::Begin.into(),
            plugin_sha256: parts[0].plugin.clone(),
            fresh_instances: parts.iter().any(|part| part.fresh_instances),
            shown_index: shown.max().unwrap_or(0),
            time_unix_ms: all().map(|part| part.time_unix_ms).max().unwrap_or(0),
        }
    }

    async fn split(&self, mixed: Vec<String>, shards: &[ShardPosition]) -> Result<()> {
        let taken: BTreeSet<&str> = shards.iter().map(|shard| shard.shard.as_str()).collect();
        let names = (0..u32::MAX).map(|number| format!("shard_{number}"));
        let free: Vec<String> =
            names.filter(|name| !taken.contains(name.as_str())).take(mixed.len()).collect();
        for (shard, new) in mixed.into_iter().zip(free) {
            let new_shards = vec![shard.clone(), new];
            self.admin.change(Change::SplitShard { shard, new_shards }).await?;
        }
        Ok(())
    }
}
