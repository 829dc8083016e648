//! A node's part in a restore in place. The client drives it, because it has the files.
//!
//! Each step looks at the shards, has meta enter its stage, and then changes the shards. Meta's rules are those of
//! [`Replacement`], and a shard's are those of [`ReplaceStep`].
//!
//! Invariant: a run that takes the restore over changes the epoch of each shard that still has old rows. That voids
//! the steps which meta has allowed an earlier run, and which are still under way.

use bytes::Bytes;
use raft_kv_controller::Look;
use raft_kv_engine::{ShardChange, plugin_id};
use raft_kv_proto::{
    message,
    protection::Protection,
    v1::{
        BackupSetup, ReplaceKeyspaceRequest, ReplaceKeyspaceResponse,
        replace_keyspace_request::Step,
    },
};
use raft_kv_topology::{
    BackupId, Clearing, Generation, Keyspace, LastKnown, Phase, ReplaceStep, RestoreStep,
    RestoreTerms, ShardDescriptor, Slot, SlotRange,
    meta::{Activation, Change, META_NAME, MetaState, Replace, ReplaceStage, Replacement},
    normalized, without,
};

use super::{
    BackupFront,
    all_shards::{Planned, not_now, unowned},
    restore::{end_of_backup, invalid},
};
use crate::{ServiceError, current_keyspace};

type Result<T> = std::result::Result<T, ServiceError>;

/// One step of a run, after its look at the shards.
struct Run<'a> {
    front: &'a BackupFront,
    request: &'a ReplaceKeyspaceRequest,
    keyspace: Keyspace,
    name: &'a str,
    shards: &'a [Look],
    /// The keyspace's record before the step.
    before: Option<&'a Replacement>,
}

impl BackupFront {
    /// Takes a step of a restore in place on all shards of the call's keyspace.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if the step is out of order, or another run has taken the restore over.
    /// [`ServiceError::ShardUnavailable`] if the step should be repeated.
    pub async fn replace_keyspace(
        &self,
        request: &ReplaceKeyspaceRequest,
    ) -> Result<ReplaceKeyspaceResponse> {
        let step = request.step();
        if request.run == 0 && step != Step::Abort {
            return invalid("run", "a random number other than 0");
        }
        self.check_level("a restore in place").await?;
        let needed = Protection::of(request.needs_users, request.needs_credentials);
        if let Some(needed) = needed.filter(|_| step != Step::Abort) {
            self.check_protected(needed, step == Step::Begin).await?;
        }
        let table = self.routing.table();
        let space = table.keyspace(current_keyspace())?;
        let (keyspace, name) = (space.keyspace, &*space.name);
        let shards = self.look_at_all(keyspace).await?;
        if let Some(range) = unowned(keyspace, &shards).first().filter(|_| step != Step::Abort) {
            let slot = keyspace.relative(range.start);
            return conflict(format!(
                "no shard owns slot {slot}: create one with `raft-kv-client --keyspace {name} shard \
                 create`"
            ));
        }
        let copy = self.meta.copy().clone();
        let before = copy.replacement(keyspace.id);
        let run = Run { front: self, request, keyspace, name, shards: &shards, before };
        match step {
            Step::Unspecified => invalid("step", "begin, clear, seal, open or abort"),
            Step::Begin => run.begin(&copy).await,
            Step::Clear => run.clear(&copy).await,
            Step::Seal => run.seal().await,
            Step::Open => run.open().await,
            Step::Abort => run.abort().await,
        }
    }
}

impl<'a> Run<'a> {
    async fn begin(&self, copy: &MetaState) -> Result<ReplaceKeyspaceResponse> {
        if self.before.is_none_or(|before| before.stage() != ReplaceStage::Opening) {
            self.check_terms(copy)?;
        }
        if self.before.is_none() {
            // The keyspace's own users guard no rows while it is closed.
            self.front.check_stranger(self.keyspace).await?;
        }
        let plugin = |setup: &BackupSetup| Bytes::copy_from_slice(&plugin_id(&setup.plugin_sha256));
        let mut plugins: Vec<Bytes> = self.request.setups.iter().map(plugin).collect();
        plugins.sort_unstable();
        plugins.dedup();
        let generation = self.records().map(|shard| shard.lineage.generation.0).max().unwrap_or(0);
        let asked = Replacement { plugins, generation, ..self.asking(ReplaceStage::Holding) };
        let record = self.enter(asked).await?;
        if record.stage() != ReplaceStage::Opening {
            let hold = ShardChange::Replace(ReplaceStep::Hold);
            self.front.change_all(&self.plan(|shard| !shard.takes_rows(), &hold)).await?;
        }
        Ok(response_of(record))
    }

    /// Refuses a backup that the shards could not take, before any is closed.
    fn check_terms(&self, copy: &MetaState) -> Result<()> {
        if let Some(rival) = copy.rival_of_replacement(self.keyspace.id) {
            let reason = format!("operation {} is changing keyspace {}", rival.id.0, self.name);
            return Err(not_now("", reason));
        }
        end_of_backup(self.request.shown_index, self.request.time_unix_ms)?;
        self.records().try_for_each(|shard| self.setup_of(shard, copy).map(drop))
    }

    /// The setup that a shard gets, if a majority of its replicas can run that.
    fn setup_of(&self, shard: &ShardDescriptor, copy: &MetaState) -> Result<&'a BackupSetup> {
        let own = self.keyspace.relative_ranges(&shard.slots);
        let covers = |setup: &&BackupSetup| {
            let ranges = setup.slots.iter();
            let ranges = ranges.map(|it| SlotRange { start: Slot(it.start), end: Slot(it.end) });
            without(&own, &normalized(ranges)).is_empty()
        };
        let Some(setup) = self.request.setups.iter().find(covers) else {
            return conflict(format!(
                "the slots of shard {} had different plugins, limits or configurations in the \
                 backup, and the shard has to be split first",
                shard.name
            ));
        };
        let (fuel, memory_bytes, config) =
            (setup.fuel, setup.memory_bytes, Some(setup.config.clone()));
        Activation { fuel, memory_bytes, config, ..Activation::default() }.check_limits()?;
        let plugin = plugin_id(&setup.plugin_sha256);
        if !copy.plugins.contains_key(&plugin) {
            return invalid("plugin_sha256", "the hash of an uploaded plugin");
        }
        let holders = shard.nodes.values().filter(|node| copy.has_plugin(node, &plugin)).count();
        if plugin != shard.plugin && 2 * holders <= shard.nodes.len() {
            let reason = "too few of its nodes have the backup's plugin: see `raft-kv-client \
                          plugin list`";
            return Err(not_now(&shard.name, reason.to_owned()));
        }
        Ok(setup)
    }

    async fn clear(&self, copy: &MetaState) -> Result<ReplaceKeyspaceResponse> {
        let before = self.own_record()?;
        let is_first = before.stage() == ReplaceStage::Holding;
        let mut uncleared = Vec::new();
        for shard in self.shards.iter().filter(|shard| !is_cleared_for(before, &shard.record)) {
            // A shard that was rebuilt has served since, so the saved state may lack writes.
            if shard.record.phase != Phase::Held && (is_first || !shard.record.takes_rows()) {
                return self.out_of_order(&shard.record, "is not closed");
            }
            uncleared.push((shard, self.setup_of(&shard.record, copy)?));
        }
        let known = end_of_backup(self.request.shown_index, self.request.time_unix_ms)?;
        let shown_index = self.index_base(known, before);
        let saved = self.request.saved.clone();
        let record =
            self.enter(Replacement { saved, ..self.asking(ReplaceStage::Clearing) }).await?;
        let mut planned = Vec::new();
        for (shard, setup) in uncleared {
            let terms = RestoreTerms {
                plugin: plugin_id(&setup.plugin_sha256),
                fresh_instances: setup.fresh_instances,
                shown_index,
                time_ms: known.time_ms,
                generation: Generation(record.generation),
                is_paused: true,
            };
            let clearing = Clearing {
                backup: BackupId(record.backup),
                terms,
                fuel: setup.fuel,
                memory_bytes: setup.memory_bytes,
                config: setup.config.clone(),
            };
            planned.push((&shard.record, ShardChange::Replace(ReplaceStep::Clear(clearing))));
        }
        self.front.change_all(&planned).await?;
        Ok(response_of(record))
    }

    /// An index above all that a plugin was shown: in the backup's cluster, or in any shard of this keyspace.
    fn index_base(&self, mut known: LastKnown, record: &Replacement) -> u64 {
        let mut base = 0;
        for shard in self.shards {
            match is_cleared_for(record, &shard.record) {
                true => base = base.max(shard.record.index_base),
                false => known.index = known.index.max(shard.last_index),
            }
        }
        base.max(known.index_base_of_new_cluster(self.front.routing.unix_ms()))
    }

    async fn seal(&self) -> Result<ReplaceKeyspaceResponse> {
        let before = self.own_record()?;
        if let Some(shard) = self.records().find(|shard| !is_cleared_for(before, shard)) {
            return self.out_of_order(shard, "takes no rows of this backup");
        }
        let record = self.enter(self.asking(ReplaceStage::Clearing)).await?;
        let seal = self.restore_step(RestoreStep::Seal);
        self.front.change_all(&self.plan(|shard| !is_sealed(shard), &seal)).await?;
        Ok(response_of(record))
    }

    async fn open(&self) -> Result<ReplaceKeyspaceResponse> {
        let mut response = ReplaceKeyspaceResponse::default();
        // Without a record, the answer to an earlier attempt may have been lost.
        if self.before.is_some() {
            let before = self.own_record()?;
            if before.stage() != ReplaceStage::Opening
                && let Some(shard) =
                    self.records().find(|it| !(is_cleared_for(before, it) && is_sealed(it)))
            {
                return self.out_of_order(shard, "is not sealed");
            }
            response = response_of(self.enter(self.asking(ReplaceStage::Opening)).await?);
            let open = self.restore_step(RestoreStep::Open);
            self.front.change_all(&self.plan(is_sealed, &open)).await?;
            self.tell(self.asking(ReplaceStage::Ended)).await?;
        }
        let backup = Some(BackupId(self.request.backup));
        match self.records().find(|shard| shard.lineage.restored_from != backup) {
            Some(shard) => self.out_of_order(shard, "lacks the rows of this backup"),
            None => Ok(response),
        }
    }

    async fn abort(&self) -> Result<ReplaceKeyspaceResponse> {
        if let Some(before) = self.before.filter(|_| self.request.run != 0) {
            before.check_owner(self.request.run)?;
        }
        if let Some(before) = self.before.filter(|it| it.stage() == ReplaceStage::Clearing) {
            return conflict(format!(
                "the restore has begun to replace the rows of keyspace {name}, and cannot be \
                 aborted: run it again, or go back to the saved state with `raft-kv-client \
                 --keyspace {name} restore {saved} --replace`",
                name = self.name,
                saved = before.saved
            ));
        }
        let record = self.tell(self.asking(ReplaceStage::Aborting)).await?;
        if record.as_ref().is_some_and(|record| record.stage() != ReplaceStage::Aborting) {
            return conflict("another `restore --replace` has begun meanwhile".to_owned());
        }
        // The step that holds a serving shard may still be under way.
        let is_meant = |shard: &ShardDescriptor| {
            shard.phase == Phase::Held || (record.is_some() && shard.phase == Phase::Serving)
        };
        let release = ShardChange::Replace(ReplaceStep::Release);
        self.front.change_all(&self.plan(is_meant, &release)).await?;
        if let Some(Replacement { run, .. }) = record {
            self.tell(Replacement { run, ..self.asking(ReplaceStage::Ended) }).await?;
        }
        let reopened = self.records().filter(|shard| shard.phase == Phase::Held).count() as u32;
        Ok(message!(ReplaceKeyspaceResponse { reopened }))
    }

    fn records(&self) -> impl Iterator<Item = &'a ShardDescriptor> + use<'a> {
        self.shards.iter().map(|shard| &shard.record)
    }

    fn plan(
        &self,
        is_meant: impl Fn(&ShardDescriptor) -> bool,
        change: &ShardChange,
    ) -> Vec<Planned<'a>> {
        self.records()
            .filter(|shard| is_meant(shard))
            .map(|shard| (shard, change.clone()))
            .collect()
    }

    fn restore_step(&self, step: RestoreStep) -> ShardChange {
        ShardChange::Restore { backup: BackupId(self.request.backup), step }
    }

    /// The record before the step, if it is that of this run and its backup.
    fn own_record(&self) -> Result<&'a Replacement> {
        let Some(before) = self.before else { return ended() };
        before.check_owner(self.request.run)?;
        match before.backup == self.request.backup {
            true => Ok(before),
            false => invalid("backup", "the one of the restore that is under way"),
        }
    }

    fn out_of_order<T>(&self, shard: &ShardDescriptor, problem: &str) -> Result<T> {
        let (shard, name) = (&shard.name, self.name);
        conflict(format!("shard {shard} of keyspace {name} {problem}: run the restore again"))
    }

    fn asking(&self, stage: ReplaceStage) -> Replacement {
        let (run, backup) = (self.request.run, self.request.backup);
        Replacement { stage: stage as i32, run, backup, ..Replacement::default() }
    }

    /// Has meta enter a stage, and gives the record if this run still owns it.
    async fn enter(&self, asked: Replacement) -> Result<Replacement> {
        let Some(record) = self.tell(asked).await? else { return ended() };
        record.check_owner(self.request.run)?;
        if record.stage() == ReplaceStage::Aborting { ended() } else { Ok(record) }
    }

    /// Gives the keyspace's record at some time after the command.
    async fn tell(&self, asked: Replacement) -> Result<Option<Replacement>> {
        let command = Change::Replace(Replace { keyspace: self.keyspace.id.0, asked });
        let version = match self.front.meta_client.tell_meta(command).await {
            Err(ServiceError::OutcomeUnknown { reason }) => return Err(not_now(META_NAME, reason)),
            reply => reply?.version,
        };
        let copy = self.front.meta.copy().clone();
        match copy.version >= version {
            true => Ok(copy.replacement(self.keyspace.id).cloned()),
            false => Err(not_now(META_NAME, "this node's copy of it is behind".to_owned())),
        }
    }
}

/// Whether a shard has no rows but those that this restore has written.
fn is_cleared_for(record: &Replacement, shard: &ShardDescriptor) -> bool {
    shard.takes_rows() && shard.lineage.generation.0 == record.generation
}

fn is_sealed(shard: &ShardDescriptor) -> bool {
    matches!(shard.phase, Phase::Restoring { is_sealed: true, .. })
}

fn response_of(record: Replacement) -> ReplaceKeyspaceResponse {
    let is_opening = record.stage() == ReplaceStage::Opening;
    message!(ReplaceKeyspaceResponse { backup: record.backup, saved: record.saved, is_opening })
}

fn conflict<T>(message: String) -> Result<T> {
    Err(ServiceError::Conflict { message })
}

fn ended<T>() -> Result<T> {
    conflict("the restore was aborted, or is over".to_owned())
}
