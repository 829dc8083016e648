//! The cluster's plugins: how a module comes in, how each node gets those that the cluster knows, and
//! what there is to say of them.

mod upload;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_proto::v1::{SwitchTrial, TrySwitchOrder};
use raft_lite::{GroupId, RequestError};
use serde::Serialize;
use tokio::{task, time::timeout};

use super::{Service, ServiceError};
use crate::{
    failpoint,
    machine::{CarriedOver, NotCarriedOver, PluginFileError, PluginMeter},
    meta::{Change, HavePlugin, MetaState, PluginDescription, PutPlugin, Task, TaskKind},
    metrics::PluginFigures,
    storage::{Allowance, PluginId, ShardRecord, node_number, overlap},
    wasm::{ModuleHash, PluginModule},
};

pub(super) use upload::Uploads;
use view::view_of;
pub use view::{ActiveShard, PluginView};

/// Between two looks at which plugins are missing here, if nothing changes.
const INTERVAL: Duration = Duration::from_secs(2);
/// So long after the start it is known which of the modules here nobody needs any more.
const LEFT_BEHIND_AFTER: Duration = Duration::from_secs(10);
/// A module that this node can not run is tried again after so long, or when it is uploaded again.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// How long a canary is watched unless the request says otherwise.
const DEFAULT_CANARY_MS: u64 = 10_000;

/// What an activation is asked for.
#[derive(Clone, Debug, Default)]
pub struct Activation {
    /// What the plugin calls itself.
    pub name: String,
    /// Its version.
    pub version: String,
    /// Names of the shards; none for all.
    pub shards: Vec<String>,
    /// The shard that is to run it first, and alone for a while.
    pub canary: String,
    /// For how long, in milliseconds; 0 for the default.
    pub canary_ms: u64,
    /// Fuel for each command; 0 for the default.
    pub fuel: u64,
    /// Bytes of memory of an instance; 0 for the default.
    pub memory_bytes: u64,
    /// Even if shards have data of another plugin that nobody carries over.
    pub force: bool,
}

impl Activation {
    pub(super) fn task(self) -> Task {
        let Activation { name, version, shards, canary, canary_ms, .. } = self;
        let mut task = Task { plugin: name, version, canary, canary_ms, ..Task::default() };
        if !task.canary.is_empty() && canary_ms == 0 {
            task.canary_ms = DEFAULT_CANARY_MS;
        }
        task.sources = shards;
        (task.fuel, task.memory_bytes, task.force) = (self.fuel, self.memory_bytes, self.force);
        task.set_kind(TaskKind::ActivatePlugin);
        task
    }
}

/// What switching a shard would do.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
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
}

impl Service {
    /// Tells the cluster of a module of so many bytes that is here, compiled.
    async fn make_plugin_known(
        &self,
        module: &PluginModule,
        bytes: usize,
    ) -> Result<(), ServiceError> {
        let (node, folder) = (self.info.node_id.clone(), self.network.folder());
        let put = PutPlugin { description: describe_plugin(module, bytes), node, folder };
        self.tell_meta(Change::PutPlugin(put)).await?;
        Ok(())
    }

    async fn tell_have(&self, plugin: &[u8], refusal: String) -> Result<(), ServiceError> {
        let have = HavePlugin {
            plugin: Bytes::copy_from_slice(plugin),
            node: self.info.node_id.clone(),
            folder: self.network.folder(),
            refusal,
        };
        self.tell_meta(Change::HavePlugin(have)).await?;
        Ok(())
    }

    /// The module of a plugin that this node has.
    pub async fn module_of_plugin(&self, plugin: &[u8]) -> Result<Bytes, ServiceError> {
        let id: PluginId = plugin.try_into().map_err(|_| {
            ServiceError::invalid("plugin", "32 bytes", "a plugin's hash has 32 bytes")
        })?;
        self.stored_module(id).await.ok_or_else(|| ServiceError::NotFound {
            what: "plugin".to_owned(),
            name: ModuleHash(id).to_string(),
        })
    }

    /// A module as it is stored here, if it is there and whole.
    async fn stored_module(&self, id: PluginId) -> Option<Bytes> {
        let plugins = Arc::clone(self.machine.plugins());
        task::spawn_blocking(move || plugins.bytes(&id)).await.ok()?.map(Bytes::from).ok()
    }

    /// All plugins that the cluster knows, by name and age.
    pub fn plugin_views(&self) -> Vec<PluginView> {
        let copy = self.copy.borrow().clone();
        let mut views: Vec<PluginView> =
            copy.plugins.iter().map(|(id, entry)| view_of(&copy, id, entry)).collect();
        views.sort_by_key(|view| (view.name.clone(), view.uploaded_unix_ms));
        views
    }

    /// What each version of a plugin has done here since the node started.
    pub(super) fn plugin_figures(&self) -> Vec<PluginFigures> {
        let figures = |(module, meter): (PluginModule, Arc<PluginMeter>)| {
            let counts = meter.counts();
            let failed = counts.failed.into_iter();
            let failed = failed.map(|(kind, count)| (kind.to_string().replace(' ', "_"), count));
            let manifest = &module.info().manifest;
            PluginFigures {
                name: manifest.name.clone(),
                version: manifest.version.clone(),
                commands: [("ok".to_owned(), counts.succeeded)].into_iter().chain(failed).collect(),
                queries: counts.queries,
                fuel: counts.fuel,
                apply_time: counts.apply_time,
                query_time: counts.query_time,
                memory_bytes: counts.memory_bytes,
            }
        };
        self.machine.plugins().meters().into_iter().map(figures).collect()
    }

    /// What an activation would do to each shard, tried on its present state.
    ///
    /// # Errors
    /// If there is no such plugin or shard.
    pub async fn try_activation(
        &self,
        activation: Activation,
    ) -> Result<Vec<ShardTrial>, ServiceError> {
        let copy = self.copy.borrow().clone();
        let (fuel, memory_bytes) = (activation.fuel, activation.memory_bytes);
        let allowance = Allowance { fuel, memory_bytes, ..Allowance::default() };
        let (plugin, _) = copy.plugin_named(&activation.name, &activation.version)?;
        for name in &activation.shards {
            copy.shard_named(name)?;
        }
        let force = activation.force;
        let task = activation.task();
        task.check_limits()?;
        let mut trials = Vec::new();
        for shard in copy.shards_of(&task) {
            let tried = self.try_switch(shard.group, &plugin, allowance, force).await?;
            let SwitchTrial { refusal, slots, rows, bytes, fuel, micros } = tried;
            let shard_id = shard.name.clone();
            trials.push(ShardTrial { shard_id, refusal, slots, rows, bytes, fuel, micros });
        }
        Ok(trials)
    }

    /// Has the cluster forget a plugin.
    ///
    /// # Errors
    /// If there is no such plugin, a shard runs it or ran it before, or a replica may still have to.
    pub async fn delete_plugin(&self, name: &str, version: &str) -> Result<(), ServiceError> {
        let copy = self.copy.borrow().clone();
        let (id, _) = copy.plugin_named(name, version)?;
        let mut running = self.reports().await;
        let mut replicas = Vec::new();
        for node in copy.nodes.keys() {
            let Some(report) = running.remove(node) else {
                let message = format!("node {node} does not say whether a replica there needs it");
                return Err(ServiceError::Conflict { message });
            };
            let records =
                report.replicas.iter().map(|replica| ShardRecord::decode(&replica.record));
            replicas.extend(records.flatten().map(|record| (node.as_str(), record)));
        }
        replicas.extend(copy.user_shards().map(|record| ("", record.clone())));
        if let Some(message) = why_needed(&id, &replicas) {
            return Err(ServiceError::Conflict { message });
        }
        self.tell_meta(Change::DropPlugin(Bytes::copy_from_slice(&id))).await?;
        Ok(())
    }

    /// Tries a switch at this node, which has to lead the shard.
    pub(super) async fn try_switch_here(
        &self,
        order: TrySwitchOrder,
    ) -> Result<SwitchTrial, RequestError> {
        let group = GroupId(order.group);
        let route = self.route_of(group)?;
        if !self.raft.leads_settled(group) {
            let leader = self.leader_of(&route).filter(|leader| *leader != self.info.number);
            return Err(RequestError::NotLeader { leader });
        }
        let plugin = order.plugin.as_ref().try_into();
        let plugin: PluginId =
            plugin.map_err(|_| RequestError::Refused("a plugin's hash has 32 bytes".into()))?;
        let (fuel, memory_bytes) = (order.fuel, order.memory_bytes);
        let allowance = Allowance { fuel, memory_bytes, ..Allowance::default() };
        let machine = Arc::clone(&self.machine);
        let work = move || {
            failpoint::hit_here("trial");
            let tried = machine.try_switch(group, &plugin, allowance, order.force);
            tried.map_err(|error| error.to_string())
        };
        let tried = self.run_long(work).await.map_err(|error| match error {
            ServiceError::ResourceExhausted { .. } => RequestError::Overloaded,
            error => RequestError::Unavailable(error.to_string()),
        });
        Ok(trial_of(tried?.map_err(RequestError::Unavailable)?))
    }

    /// Sees to it that this node has the plugins that the cluster knows, that the cluster knows of
    /// those which shards here run, and that those it has forgotten go.
    pub(super) async fn keep_plugins(self: Arc<Self>) {
        let mut copies = self.copy.subscribe();
        let (mut known, mut refused) = (BTreeSet::new(), BTreeMap::new());
        let mut left_behind = None;
        loop {
            let copy = copies.borrow_and_update().clone();
            if copy.version > 0 && copy.nodes.contains_key(&self.info.node_id) {
                self.make_known(&copy).await;
                self.get_missing(&copy, &mut refused).await;
                self.remove_unconfirmed().await;
                let is_time = self.started.elapsed() >= LEFT_BEHIND_AFTER;
                if left_behind.is_none() && is_time && self.has_heard_of_changes() {
                    // What the cluster forgot while this node was down, and uploads that a crash cut short.
                    left_behind = self.idle_modules();
                    known.extend(left_behind.iter().flatten());
                }
                let now: BTreeSet<PluginId> = copy.plugins.keys().copied().collect();
                let forgotten: Vec<PluginId> = known.difference(&now).copied().collect();
                match self.remove_forgotten(forgotten).await {
                    true => known = now,
                    false => known.extend(now),
                }
            }
            if let Ok(Err(_)) = timeout(INTERVAL, copies.changed()).await {
                return;
            }
        }
    }

    /// Tells the cluster of plugins that shards here run and that it does not know: it was born
    /// before it kept them.
    async fn make_known(&self, copy: &MetaState) {
        for shard in self.machine.shards() {
            let Some(module) = shard.module() else { continue };
            if copy.plugins.contains_key(&module.hash().0) {
                continue;
            }
            let bytes = self.stored_module(module.hash().0).await.map_or(0, |bytes| bytes.len());
            if let Err(error) = self.make_plugin_known(module, bytes).await {
                tracing::debug!("cannot make {module} known: {error}");
                return;
            }
        }
    }

    /// Gets the plugins that are missing here. `refused` says when this node last found that it can not
    /// run one: finding out may take a minute of processor time.
    async fn get_missing(&self, copy: &MetaState, refused: &mut BTreeMap<PluginId, Instant>) {
        let node = &self.info.node_id;
        refused.retain(|id, at| copy.plugins.contains_key(id) && at.elapsed() < TRY_AGAIN_AFTER);
        for (id, entry) in &copy.plugins {
            let is_refused = entry.refusals.contains_key(node) && refused.contains_key(id);
            // Its file is read the first time.
            let is_here = || task::block_in_place(|| self.machine.plugins().has(id));
            if is_refused || (copy.has_plugin(node, id) && is_here()) {
                continue;
            }
            let refusal = match self.get_plugin(copy, id).await {
                Ok(_) => String::new(),
                Err(Refused::Module(reason)) => {
                    refused.insert(*id, Instant::now());
                    reason
                }
                Err(Refused::Node(reason)) => {
                    let PluginDescription { name, version, .. } = &entry.description;
                    tracing::warn!("cannot get plugin {name} {version}: {reason}");
                    continue;
                }
            };
            if entry.refusals.get(node).is_some_and(|known| *known == refusal) {
                continue;
            }
            if let Err(error) = self.tell_have(id, refusal).await {
                tracing::debug!("cannot say that this node has a plugin: {error}");
            }
        }
    }

    /// A plugin, compiled, from its file or from another node.
    async fn get_plugin(&self, copy: &MetaState, id: &PluginId) -> Result<PluginModule, Refused> {
        let (plugins, wanted) = (Arc::clone(self.machine.plugins()), *id);
        let own = task::spawn_blocking(move || plugins.module_with_file(&wanted)).await;
        let own = own.map_err(|error| Refused::Node(error.to_string()))?;
        match own.map_err(Refused::from) {
            // It is not there, or damaged.
            Err(Refused::Node(_)) => {}
            known => return known,
        }
        let holders = copy.holders_of(id).into_iter().map(|node| node_number(&node));
        let holder = self.network.any_of(holders);
        let holder = holder.ok_or_else(|| Refused::Node("no node that has it is up".to_owned()))?;
        let bytes = self.network.fetch_plugin(holder, id).await.map_err(Refused::Node)?;
        if ModuleHash::of(&bytes).0 != *id {
            return Err(Refused::Node("what came is another module".to_owned()));
        }
        self.add_module(bytes.into()).await
    }
}

/// Why a plugin must not go, given what the nodes' replicas say of their shards, and what the cluster
/// knows of them: that is of no node. A replica that has not come to the plugin which its shard runs by
/// now finds others on its way there, in its log, or in that of a child that it has yet to split off.
fn why_needed(plugin: &PluginId, replicas: &[(&str, ShardRecord)]) -> Option<String> {
    let mut newest: BTreeMap<GroupId, u64> = BTreeMap::new();
    for (_, record) in replicas {
        let at = newest.entry(record.group).or_default();
        *at = record.activated_at.max(*at);
    }
    let has_child_ahead = |parent: &ShardRecord| {
        replicas.iter().any(|(_, child)| {
            child.group > parent.group
                && child.epoch > parent.epoch
                && child.activated_at > parent.activated_at
                && overlap(&child.slots, &parent.slots)
        })
    };
    replicas.iter().find_map(|(node, record)| {
        let name = &record.name;
        if node.is_empty() {
            None
        } else if record.plugin == *plugin {
            Some(format!("the replica of shard {name} on node {node} runs it"))
        } else if record.activated_at < newest[&record.group] || has_child_ahead(record) {
            Some(format!(
                "the replica of shard {name} on node {node} lags, and may need it to catch up: try \
                 again when it has"
            ))
        } else {
            None
        }
    })
}

/// Why a module is not here.
enum Refused {
    /// It is none that can be run.
    Module(String),
    /// The node can not have it now.
    Node(String),
}

impl From<PluginFileError> for Refused {
    fn from(error: PluginFileError) -> Self {
        match error {
            PluginFileError::Module { source, .. } => Refused::Module(source.to_string()),
            PluginFileError::Compile { source, .. } if source.is_refusal() => {
                Refused::Module(source.to_string())
            }
            other => Refused::Node(other.to_string()),
        }
    }
}

/// What a module of so many bytes says of itself, for the cluster to know.
pub fn describe_plugin(module: &PluginModule, bytes: usize) -> PluginDescription {
    let info = module.info();
    let hex = |hash: [u8; 32]| ModuleHash(hash).to_string();
    PluginDescription {
        plugin: Bytes::copy_from_slice(&module.hash().0),
        name: info.manifest.name.clone(),
        version: info.manifest.version.clone(),
        bytes: bytes as u64,
        migrates: info.has_migrate,
        source_hash: info.manifest.source_hash.map(hex).unwrap_or_default(),
    }
}

fn trial_of(tried: Result<CarriedOver, NotCarriedOver>) -> SwitchTrial {
    match tried {
        Ok(CarriedOver { slots, rows, bytes, fuel, micros }) => {
            SwitchTrial { refusal: String::new(), slots, rows, bytes, fuel, micros }
        }
        Err(refusal) => SwitchTrial { refusal: refusal.to_string(), ..SwitchTrial::default() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_stays_as_long_as_a_replica_may_find_it_in_its_log() {
        let record = |group, plugin: u8, activated_at| ShardRecord {
            group: GroupId(group),
            name: format!("shard_{group}"),
            plugin: [plugin; 32],
            activated_at,
            ..ShardRecord::default()
        };
        // The shard ran plugins 1, 2, 3 and 4; node b is at the first one still.
        let mut replicas =
            vec![("a", record(1, 4, 30)), ("b", record(1, 1, 0)), ("b", record(2, 4, 9))];
        for plugin in [1, 2, 3, 4] {
            assert!(why_needed(&[plugin; 32], &replicas).is_some(), "{plugin}");
        }
        replicas[1].1 = record(1, 4, 30);
        for (plugin, is_needed) in [(1, false), (2, false), (3, false), (4, true)] {
            assert_eq!(why_needed(&[plugin; 32], &replicas).is_some(), is_needed, "{plugin}");
        }
        // The cluster knows of a change that neither node has come to.
        replicas.push(("", record(1, 5, 40)));
        assert!(why_needed(&[3; 32], &replicas).is_some());
    }

    #[test]
    fn a_module_stays_while_a_replica_has_yet_to_split_off_a_shard_that_was_switched() {
        use crate::storage::{Slot, SlotRange};
        let record = |group, epoch, (start, end), activated_at| ShardRecord {
            group: GroupId(group),
            epoch,
            slots: vec![SlotRange { start: Slot(start), end: Slot(end) }],
            activated_at,
            ..ShardRecord::default()
        };
        let is_needed_beside = |parent: ShardRecord| {
            why_needed(&[9; 32], &[("node1", parent), ("", record(2, 4, (4, 8), 30))]).is_some()
        };
        assert!(is_needed_beside(record(1, 1, (0, 8), 0)));
        assert!(!is_needed_beside(record(1, 2, (0, 4), 0)));
    }
}
