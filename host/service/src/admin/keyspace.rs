//! Keyspaces: the defaults and checks of a new one, quotas, and views.

mod grants;
mod leader_zone;
mod leftovers;
mod reuse;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prost::Message;
use raft_kv_engine::limits_of;
use raft_kv_proto::{
    keyspace::{RestoreMark, check_keyspace_name},
    v1::ReplicaReport,
};
use raft_kv_storage::{Phase, ShardDescriptor, node_number, normalized, without};
use raft_kv_topology::{
    EventMode, KeyspaceId,
    meta::{Change, CreateKeyspaceRequest, KeyspaceEntry, MetaState, Request, SetQuota},
};
use raft_lite::{GroupId, NodeId};

use super::{
    Confirmations, KeyspaceView, Placement, ShardView,
    cluster::{PluginConfig, plugin_of, shard_view},
    lacking,
    shipped::{rehearse, upload_once},
    status::Slots,
};
use crate::{
    PluginKeeper, ServiceError, ZoneKeeper, agent::Orders, caller, meta_client::AdminCall,
    part::part, plugins::Shipped, routing::RoutingTable,
};

const DEFAULT_PLUGIN_NAME: &str = "kv";
/// Leaves a keyspace room to split, and the cluster room for about 4,000 keyspaces.
const DEFAULT_SLOTS: u32 = 16;
/// A parked timer fails once a day, so an older fault is over.
const WAKE_FAULT_MS: u64 = 25 * 3_600_000;

/// The reports of each shard's replicas.
type Reports = BTreeMap<GroupId, Vec<(NodeId, ReplicaReport)>>;

/// A merge freezes a shard for a moment, and requests wait for it.
fn cannot_serve(shard: &ShardView) -> bool {
    shard.state == "no_leader" || (shard.state == "frozen" && shard.operation.is_none())
}

/// Whether a keyspace's `bytes` and its metric are the size of its files, which is current however large it is.
pub(super) fn is_sized_by_files(keyspace: KeyspaceId, max_bytes: u64) -> bool {
    keyspace == KeyspaceId::DEFAULT && max_bytes == 0
}

pub(super) fn check_name(name: &str) -> Result<(), ServiceError> {
    check_keyspace_name(name)
        .map_err(|message| ServiceError::invalid("keyspace", "a keyspace's name", &message))
}

part! {
    /// Handles operators' requests about keyspaces.
    pub struct KeyspaceFront {
        uses machine, meta, routing, meta_client;
        takes
            orders: Arc<Orders>,
            zones: Arc<ZoneKeeper>,
            plugins: Arc<PluginKeeper>,
            placement: Arc<Placement>,
            confirmations: Arc<Confirmations>;
    }
}

impl KeyspaceFront {
    /// Fills in a creation's defaults and nodes, and makes sure that its plugin is known, starts, and
    /// accepts the configuration.
    pub(super) async fn prepare_keyspace(
        &self,
        call: &AdminCall<'_>,
        creation: &mut CreateKeyspaceRequest,
    ) -> Result<(), ServiceError> {
        check_name(&creation.name)?;
        if self.routing.keyspace_named(&creation.name).is_none() {
            self.placement.wait_for_nodes().await;
        }
        self.check_reuse(creation).await?;
        let asked = creation.clone();
        let shipped = match self.complete(creation).await {
            Ok(shipped) => shipped,
            // The refusal may be due to a stale copy of meta.
            Err(_) => {
                self.meta_client.catch_up_briefly().await;
                *creation = asked;
                self.complete(creation).await?
            }
        };
        let CreateKeyspaceRequest { plugin, version, allowance, config, .. } = &*creation;
        let config = Some(config.clone());
        match shipped {
            Some(shipped) => {
                upload_once(&self.plugins, call, shipped, Some(*allowance), config).await
            }
            None => self.plugins.check_limits(plugin, version, *allowance, config).await,
        }
    }

    /// The warning for a creation that gets a later patch of its plugin than it names.
    pub fn version_warning(&self, plugin: &str, version: &str) -> Option<String> {
        let plugin = if plugin.is_empty() { DEFAULT_PLUGIN_NAME } else { plugin };
        let later = self.plugins.later_patch(plugin, version)?;
        Some(format!(
            "{plugin} {version} is not uploaded, so the keyspace runs the later patch {later}"
        ))
    }

    /// The warning for a creation that names no version, and gets one that no other keyspace runs. An upload
    /// stays the highest version after its activation was refused or rolled back.
    pub fn unused_version_warning(&self, keyspace: &str, plugin: &str) -> Option<String> {
        let plugin = if plugin.is_empty() { DEFAULT_PLUGIN_NAME } else { plugin };
        let copy = self.meta.copy().clone();
        // A retry finds the keyspace, with the version that was the highest then.
        let own = copy.keyspace_named(keyspace).ok();
        let highest = match &own {
            Some(own) => copy.plugins.get(&own.plugin)?.description.version.clone(),
            None => self.plugins.resolve_version(plugin, "").ok()?,
        };
        copy.plugin_named(plugin, &highest).ok()?;
        let own = own.map(|own| own.keyspace.id);
        let others = copy.user_shards().filter(|shard| Some(shard.keyspace.id) != own);
        let running = others.filter_map(|shard| copy.plugins.get(&shard.plugin));
        let running = running.map(|entry| &entry.description).filter(|one| one.name == plugin);
        let versions: BTreeSet<&str> = running.map(|one| one.version.as_str()).collect();
        (!versions.is_empty() && !versions.contains(highest.as_str())).then(|| {
            format!(
                "the keyspace gets {plugin} {highest}, the highest version, while the others run {}: \
                 if {highest} was refused or rolled back, activate another version here and name \
                 one for new keyspaces",
                Vec::from_iter(versions).join(", ")
            )
        })
    }

    /// Completes and checks a creation. Returns its plugin if that has yet to be uploaded.
    async fn complete(
        &self,
        creation: &mut CreateKeyspaceRequest,
    ) -> Result<Option<&'static Shipped>, ServiceError> {
        if creation.plugin.is_empty() {
            DEFAULT_PLUGIN_NAME.clone_into(&mut creation.plugin);
        }
        creation.version = self.plugins.resolve_version(&creation.plugin, &creation.version)?;
        creation.shards = creation.shards.max(1);
        if creation.slots == 0 {
            let declared = self.plugins.declared(&creation.plugin, &creation.version).await?;
            creation.slots = declared.slots.unwrap_or(DEFAULT_SLOTS).max(creation.shards);
        }
        creation.nodes = self.placement.with_absent_voter(
            self.placement.nodes_of_keyspace(&creation.plugin, &creation.version).await?,
        );
        let shipped = self.plugins.shipped_only(&creation.plugin, &creation.version);
        rehearse(&self.meta, &self.routing, Request::CreateKeyspace(creation.clone()), shipped)?;
        Ok(shipped)
    }

    /// Brings the copy of meta up to date, so that later views have every keyspace that exists now.
    ///
    /// # Errors
    /// If meta does not answer.
    pub async fn confirm_keyspaces(&self) -> Result<(), ServiceError> {
        self.meta_client.catch_up_with_meta().await
    }

    /// Changes the settings that are given; 0 lifts a quota.
    ///
    /// # Errors
    /// If there is no such keyspace, or nothing is given.
    pub async fn set_quota(
        &self,
        name: &str,
        max_rate: Option<u64>,
        max_bytes: Option<u64>,
        events: Option<EventMode>,
    ) -> Result<(), ServiceError> {
        let events = events.map(|mode| mode as u32);
        let quota = SetQuota { keyspace: 0, max_rate, max_bytes, events };
        let call =
            AdminCall::new(&self.meta_client, "quota", &[name.as_bytes(), &quota.encode_to_vec()]);
        let checked = async {
            check_name(name)?;
            if quota == SetQuota::default() {
                let message = "nothing is given: set max_rate, max_bytes (0 is no limit) or events";
                return Err(ServiceError::invalid("max_rate", "at least one setting", message));
            }
            self.meta_client.catch_up_with_meta().await?;
            let entry = self.meta.copy().keyspace_named(name)?;
            let max_rate = max_rate.map(|asked| match RestoreMark::split(asked) {
                (Some(RestoreMark::Lifted), rate) => rate,
                (None, rate) if RestoreMark::closes(entry.quota.max_rate) => {
                    RestoreMark::Closed.on(rate)
                }
                _ => asked,
            });
            Ok(Change::SetQuota(SetQuota { keyspace: entry.keyspace.id.0, max_rate, ..quota }))
        };
        call.apply(checked.await).await?;
        Ok(())
    }

    /// All keyspaces, in the order of their ids. Asks all nodes: not for a hot path.
    pub async fn keyspace_views(&self) -> Vec<KeyspaceView> {
        let (reports, _) =
            tokio::join!(self.reported_shards(None), self.meta_client.catch_up_briefly());
        let copy = self.meta.copy().clone();
        let mut shards: BTreeMap<KeyspaceId, Vec<&ShardDescriptor>> = BTreeMap::new();
        for shard in copy.user_shards() {
            shards.entry(shard.keyspace.id).or_default().push(shard);
        }
        let view = |entry: KeyspaceEntry| {
            let own = shards.remove(&entry.keyspace.id).unwrap_or_default();
            self.view_of(&copy, entry, &own, &reports)
        };
        copy.all_keyspaces().map(view).collect()
    }

    /// One of [`Self::keyspace_views`].
    ///
    /// # Errors
    /// If there is no such keyspace.
    pub async fn keyspace_view(&self, name: &str) -> Result<KeyspaceView, ServiceError> {
        check_name(name)?;
        self.meta_client.catch_up_briefly().await;
        let id = self.meta.copy().keyspace_named(name)?.keyspace.id;
        let reports = self.reported_shards(Some(id)).await;
        let copy = self.meta.copy().clone();
        let entry = copy.keyspace_named(name)?;
        let shards: Vec<&ShardDescriptor> = copy.shards_of(entry.keyspace.id).collect();
        Ok(self.view_of(&copy, entry, &shards, &reports))
    }

    async fn reported_shards(&self, keyspace: Option<KeyspaceId>) -> Reports {
        let mut shards = Reports::new();
        for (node, report) in self.orders.reports_of(keyspace).await {
            for replica in report.replicas {
                let Ok(shard) = ShardDescriptor::decode(&replica.record) else { continue };
                shards.entry(shard.group).or_default().push((node_number(&node), replica));
            }
        }
        shards
    }

    fn view_of(
        &self,
        copy: &MetaState,
        mut entry: KeyspaceEntry,
        shards: &[&ShardDescriptor],
        reports: &Reports,
    ) -> KeyspaceView {
        let running: BTreeSet<_> = shards.iter().map(|shard| shard.plugin).collect();
        // The row follows an activation only if that succeeds.
        if let Some(shard) = shards.first().filter(|_| !running.contains(&entry.plugin)) {
            (entry.plugin, entry.allowance) = (shard.plugin, shard.allowance);
            entry.config = shard.config.clone();
        }
        if caller::user().is_some_and(|user| !user.roles().allow_configuration(&entry.name)) {
            entry.config.clear();
        }
        let replicas = |group: GroupId| reports.get(&group).map(Vec::as_slice).unwrap_or_default();
        let views = Vec::from_iter(shards.iter().map(|shard| {
            shard_view(&self.routing, &self.machine, copy, shard, replicas(shard.group))
        }));
        let data_bytes: u64 =
            views.iter().map(|shard| shard.data_bytes.unwrap_or(shard.bytes)).sum();
        let unavailable = views.iter().filter(|shard| cannot_serve(shard));
        let wake_faults = shards.iter().filter_map(|shard| {
            let ages = replicas(shard.group).iter().filter_map(|(_, one)| one.wake_fault_age_ms);
            Some((shard.name.as_str(), ages.min()?))
        });
        let is_closed = RestoreMark::closes(entry.quota.max_rate);
        let closed = is_closed.then(|| {
            "a restore has closed it: if that was interrupted, run `restore` again, or `restore --abort`".to_owned()
        });
        let is_held = shards.iter().any(|shard| shard.phase == Phase::Held);
        let unfinished = copy.check_not_replaced(entry.keyspace.id).err();
        let is_paused = unfinished.is_none() && shards.iter().any(|shard| shard.is_paused);
        let paused = is_paused.then(|| format!("it is {}", RoutingTable::paused(&entry.name)));
        let (keyspace, limits) = (entry.keyspace, limits_of(entry.allowance));
        let owned = normalized(shards.iter().flat_map(|shard| shard.slots.iter().copied()));
        KeyspaceView {
            keyspace: entry.name,
            id: keyspace.id.0,
            state: entry.state.name(),
            slots: keyspace.slots,
            unowned_slots: Slots::within(keyspace, &without(&[keyspace.range()], &owned)),
            shards: shards.iter().map(|shard| shard.name.clone()).collect(),
            plugin: plugin_of(&self.machine, copy, &entry.plugin),
            config: PluginConfig(entry.config),
            fuel: limits.fuel_per_command,
            memory_bytes: limits.memory_bytes as u64,
            bytes: match is_sized_by_files(keyspace.id, entry.quota.max_bytes) {
                true => views.iter().map(|shard| shard.bytes).sum(),
                false => data_bytes,
            },
            data_bytes: Some(data_bytes),
            max_rate: RestoreMark::split(entry.quota.max_rate).1,
            max_bytes: entry.quota.max_bytes,
            full: entry.is_full,
            closed_for_restore: Some(is_closed),
            paused: is_paused,
            replacing: is_held || unfinished.is_some(),
            replacing_with: copy.replacement(keyspace.id).map(|it| format!("{:016x}", it.backup)),
            events: entry.events.name(),
            running: running.iter().map(|id| plugin_of(&self.machine, copy, id)).collect(),
            warnings: closed
                .into_iter()
                .chain(unfinished.map(|refusal| refusal.to_string()))
                .chain(paused)
                .chain(wake_warning(wake_faults))
                .chain(lacking::warnings(copy, shards.iter().map(|it| (*it, replicas(it.group)))))
                .chain(leftovers::warnings(copy, keyspace.id))
                .collect(),
            unavailable_shards: unavailable.map(|shard| shard.shard_id.clone()).collect(),
        }
    }
}

/// `faults` has the shards whose wakes have failed, each with the age of its last fault.
fn wake_warning<'a>(faults: impl IntoIterator<Item = (&'a str, u64)>) -> Option<String> {
    let recent = faults.into_iter().filter(|(_, age_ms)| *age_ms < WAKE_FAULT_MS);
    let (shards, ages_ms): (Vec<_>, Vec<_>) = recent.unzip();
    let when = match ages_ms.iter().min()? / 60_000 {
        0 => "within the last minute".to_owned(),
        minutes @ 1..120 => format!("{minutes} min ago"),
        minutes => format!("{} h ago", minutes / 60),
    };
    Some(format!(
        "a timer or a gradual step has failed on {}, most recently {when}, and may be stuck: see \
         `raft-kv-client plugin logs` and `timer list`",
        shards.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_of_a_failed_timer_is_dated_and_outlasts_the_pause_of_a_parked_one() {
        const HOUR_MS: u64 = 3_600_000;
        let warning = wake_warning([("a", 24 * HOUR_MS), ("b", 26 * HOUR_MS), ("c", 180_000)]);
        assert!(warning.unwrap().contains("on a, c, most recently 3 min ago"));
        assert_eq!(wake_warning([("b", 26 * HOUR_MS)]), None);
    }
}
