//! Dry runs of activations and rollbacks.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_controller::{Call, refusal, rollback_target};
use raft_kv_interface::{Finding, FindingKind};
use raft_kv_proto::{
    FeatureLevel,
    v1::{ChangedRow, SwitchTrial},
};
use raft_kv_storage::{Allowance, PluginId, ShardDescriptor};
use raft_kv_topology::meta::{Activation, MetaState, Request, RollBackRequest};
use serde::Serialize;

use super::{SwitchFront, SwitchOptions};
use crate::{
    ServiceError,
    admin::{cluster::plugin_of, shipped::rehearse},
    caller,
};

/// A trial that fails sooner may have lost its leader, and is repeated once. It changes nothing.
const REPEAT_WITHIN: Duration = Duration::from_secs(20);

/// The result of a dry run.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
#[schema(as = Trials)]
#[non_exhaustive]
pub struct DryRun {
    /// The result on each shard.
    pub trials: Vec<ShardTrial>,
    /// The distinct breaking changes of all shards.
    pub breaks: Vec<String>,
    /// The same with their kinds, and the warnings.
    pub findings: Vec<SwitchFinding>,
}

/// A breaking change, or a warning.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct SwitchFinding {
    /// `warning`, which stops no switch, or the subject of a breaking change, such as `row` or `loss`.
    pub kind: String,
    /// One line for people.
    pub text: String,
}

impl SwitchFinding {
    fn of(Finding { kind, text, .. }: Finding) -> Self {
        let kind = serde_json::json!(kind).as_str().expect("a kind is a name").to_owned();
        SwitchFinding { kind, text }
    }
}

/// The dry-run result of an activation or a rollback on one shard.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
#[non_exhaustive]
pub struct ShardTrial {
    /// The shard.
    pub shard_id: String,
    /// Why it would be refused; empty if it would not.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub refusal: String,
    /// Slots with data that `migrate` was asked to carry over.
    pub slots: u64,
    /// Rows it wrote.
    pub rows: u64,
    /// Bytes of keys and values it wrote.
    pub bytes: u64,
    /// Fuel it used.
    pub fuel: u64,
    /// Microseconds it took.
    pub micros: u64,
    /// The first rows that it changed, at most 3.
    pub samples: Vec<RowSample>,
    /// The breaking changes for callers, stored rows and pending timers.
    pub breaks: Vec<String>,
    /// Rows that were checked for them.
    pub checked_rows: u64,
    /// False if rows may be unchecked: the time was up, or the shard refused.
    pub complete: bool,
}

/// A row that a migration would change. Bytes outside printable ASCII are escaped, and `…` marks a cut.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct RowSample {
    /// The row's slot.
    pub slot: u32,
    /// Its key.
    pub key: String,
    /// Its value before; null if the row is new.
    pub before: Option<String>,
    /// Its value afterwards; null if the row is removed.
    pub after: Option<String>,
}

/// One shard's switch.
struct Switch<'a> {
    shard: &'a ShardDescriptor,
    plugin: PluginId,
    allowance: Allowance,
    config: Bytes,
    force: bool,
}

impl SwitchFront {
    /// The plugin of a dry run. A shipped one is uploaded, because the shards' leaders have to run it.
    async fn plugin_to_try(
        &self,
        name: &str,
        version: &str,
        shards: &[&ShardDescriptor],
    ) -> Result<PluginId, ServiceError> {
        let Some(shipped) = self.plugins.shipped_only(name, version) else {
            return Ok(self.meta.copy().plugin_named(name, version)?.0);
        };
        self.plugins.upload_shipped(shipped, None, None).await?;
        let nodes: BTreeSet<&str> =
            shards.iter().flat_map(|shard| shard.nodes.values()).map(String::as_str).collect();
        self.plugins.await_plugin(name, version, &Vec::from_iter(nodes)).await
    }

    /// Completes and checks the activation of a dry run or a shadow trial. Gives the copy of meta that it was
    /// checked against, and its plugin.
    pub(crate) async fn prepare_trial(
        &self,
        activation: &mut Activation,
        options: SwitchOptions,
    ) -> Result<(Arc<MetaState>, PluginId), ServiceError> {
        self.keep_limits(activation, options).await;
        self.check_caps(activation.keyspace, activation.allowance()).await?;
        let Activation { keyspace, plugin, version, shards, canary, .. } = &*activation;
        let copy = self.meta.copy().clone();
        let canary = canary.iter().map(|canary| &canary.shard);
        for name in shards.iter().chain(canary.filter(|name| copy.shard_named(name).is_ok())) {
            copy.shard_in(*keyspace, name)?;
        }
        activation.check_limits()?;
        let shards: Vec<&ShardDescriptor> = copy.shards_among(*keyspace, shards).collect();
        let plugin = self.plugin_to_try(plugin, version, &shards).await?;
        Ok((Arc::clone(&copy), plugin))
    }

    /// Dry-runs an activation on each shard's current state.
    ///
    /// # Errors
    /// If there is no such plugin, or no such shard in the keyspace.
    pub async fn preview_activation(
        &self,
        mut activation: Activation,
        options: SwitchOptions,
    ) -> Result<DryRun, ServiceError> {
        let (copy, plugin) = self.prepare_trial(&mut activation, options).await?;
        let Activation { keyspace, shards, config, .. } = &activation;
        let switches = Vec::from_iter(copy.shards_among(*keyspace, shards).map(|shard| Switch {
            shard,
            plugin,
            allowance: activation.allowance(),
            config: config.as_ref().unwrap_or(&shard.config).clone(),
            force: activation.force,
        }));
        self.dry_run(&switches, options.within).await
    }

    /// The same for a rollback.
    ///
    /// # Errors
    /// If the shards have no version to go back to.
    pub async fn preview_rollback(
        &self,
        request: RollBackRequest,
        within: Duration,
    ) -> Result<DryRun, ServiceError> {
        self.meta_client.catch_up_briefly().await;
        rehearse(&self.meta, &self.routing, Request::RollBackPlugin(request.clone()), None)?;
        self.check_rollback_caps(&request).await?;
        let copy = self.meta.copy().clone();
        let mut switches = Vec::new();
        for shard in copy.shards_among(request.keyspace, &request.shards) {
            if plugin_of(&self.machine, &copy, &shard.plugin).name == request.plugin {
                let target = rollback_target(&copy, shard);
                switches.push(Switch {
                    shard,
                    plugin: target.map_err(|message| ServiceError::Conflict { message })?,
                    allowance: shard.previous_allowance,
                    config: shard.previous_config.clone(),
                    force: request.force,
                });
            }
        }
        self.dry_run(&switches, within).await
    }

    /// Makes an activation stop at a breaking change. Below feature level 6 the operation cannot be told to,
    /// so a complete dry run precedes it. A caller's deadline replaces `within`.
    pub(crate) async fn stop_at_breaks(
        &self,
        activation: &mut Activation,
        within: Duration,
    ) -> Result<(), ServiceError> {
        if self.meta.level() >= FeatureLevel::DEFAULTS {
            activation.stops_at_breaks = true;
            return Ok(());
        }
        let within = caller::options().deadline.map_or(within, |_| Duration::MAX);
        let DryRun { trials, findings, .. } =
            self.preview_activation(activation.clone(), SwitchOptions::new(within)).await?;
        let typed = |one: SwitchFinding| Finding::new(FindingKind::named(&one.kind), one.text);
        let message = if let Some(trial) = trials.iter().find(|trial| !trial.refusal.is_empty()) {
            let ShardTrial { shard_id, refusal, .. } = trial;
            format!("nothing was switched, because shard {shard_id} would refuse: {refusal}")
        } else if let Some(reason) = refusal(&Vec::from_iter(findings.into_iter().map(typed))) {
            reason
        } else if let Some(trial) = trials.iter().find(|trial| !trial.complete) {
            format!(
                "nothing was switched, because only {} rows of shard {} were checked for breaking \
                 changes in time: finish the upgrade to feature level 6, or check with --dry-run and \
                 a longer --timeout, and then add --allow-breaking",
                trial.checked_rows, trial.shard_id
            )
        } else {
            return Ok(());
        };
        Err(ServiceError::Conflict { message })
    }

    /// Every shard gets one call. Further calls are made while the longest so far would end in time.
    async fn dry_run(
        &self,
        switches: &[Switch<'_>],
        within: Duration,
    ) -> Result<DryRun, ServiceError> {
        let (began, within) = (Instant::now(), caller::in_time(within));
        let (mut answers, mut longest) = (Vec::new(), Duration::ZERO);
        for switch in switches {
            answers.push(self.try_part(switch, Bytes::new(), &mut longest).await?);
        }
        let (mut trials, mut findings, mut known) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (switch, (mut tried, mut found)) in switches.iter().zip(answers) {
            while tried.refusal.is_empty()
                && !tried.resume.is_empty()
                && began.elapsed() + longest < within
            {
                (tried, found) = self.try_part(switch, tried.resume, &mut longest).await?;
            }
            found.retain(|one| known.insert(one.text.clone()));
            findings.extend(found.into_iter().map(SwitchFinding::of));
            trials.push(trial_of(switch.shard, tried));
        }
        let mut seen = BTreeSet::new();
        let lines = trials.iter().flat_map(|trial| &trial.breaks);
        let breaks = lines.filter(|line| seen.insert(*line)).cloned().collect();
        Ok(DryRun { trials, breaks, findings })
    }

    async fn try_part(
        &self,
        switch: &Switch<'_>,
        resume: Bytes,
        longest: &mut Duration,
    ) -> Result<(SwitchTrial, Vec<Finding>), ServiceError> {
        let Switch { shard, plugin, allowance, config, force } = switch;
        let call = Call::try_switch(shard.group, plugin, *allowance, config.clone(), *force);
        let (began, call) = (Instant::now(), call.checking(resume));
        let mut tried = self.orders.try_switch(shard, call.clone()).await;
        if tried.is_err() && began.elapsed() < REPEAT_WITHIN {
            tried = self.orders.try_switch(shard, call).await;
        }
        *longest = began.elapsed().max(*longest);
        tried
    }
}

fn trial_of(shard: &ShardDescriptor, tried: SwitchTrial) -> ShardTrial {
    let row = |ChangedRow { slot, key, before, after }| RowSample { slot, key, before, after };
    ShardTrial {
        shard_id: shard.name.clone(),
        complete: tried.refusal.is_empty() && tried.resume.is_empty(),
        refusal: tried.refusal,
        slots: tried.slots,
        rows: tried.rows,
        bytes: tried.bytes,
        fuel: tried.fuel,
        micros: tried.micros,
        samples: tried.samples.into_iter().map(row).collect(),
        breaks: tried.breaks,
        checked_rows: tried.checked_rows,
    }
}
