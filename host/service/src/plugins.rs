//! The plugin keeper: owns the modules on this node. It takes uploads, fetches the modules that the
//! cluster knows, releases idle ones, removes forgotten ones, and describes them.

mod breaks;
mod fetch;
mod idle;
mod limits;
mod missing;
mod shipped;
mod upload;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use raft_kv_common::beat::next_beat;
use raft_kv_engine::{Machine, PluginFileError, PluginMeter};
use raft_kv_peer::Network;
use raft_kv_sandbox::{ModuleHash, ModuleInfo, PluginModule};
use raft_kv_storage::PluginId;
use raft_kv_topology::meta::{Change, HavePlugin, MetaState, PluginDescription, PutPlugin};
use tokio::{sync::Mutex, task};

use super::{
    LocalNode, NodeInfo, Routing, ServiceError, admission::Admission, meta_client::MetaClient,
    meta_watch::MetaWatch, router::RequestRouter,
};
use crate::metrics::{Metrics, PluginFigures};
use missing::Progress;
use upload::Uploads;
use view::{PluginManifest, view_of};

pub(super) use fetch::fetch_module;
pub(super) use idle::kept_compiled;
pub(super) use shipped::Shipped;
pub use shipped::upgrade_command;
pub use view::{ActiveShard, Plugin, PluginView};

/// Interval between checks for missing plugins while nothing changes.
const INTERVAL: Duration = Duration::from_secs(2);
/// Delay after startup until unused local modules can be identified.
const LEFT_BEHIND_AFTER: Duration = Duration::from_secs(10);

/// The keeper of a node's modules. See the module.
pub struct PluginKeeper {
    network: Arc<Network>,
    machine: Arc<Machine>,
    info: NodeInfo,
    meta: Arc<MetaWatch>,
    admission: Arc<Admission>,
    routing: Arc<Routing>,
    meta_client: Arc<MetaClient>,
    uploads: Uploads,
    /// Held while limits are tried, so that concurrent requests take one thread.
    trying: Arc<Mutex<()>>,
    metrics: Arc<Metrics>,
    /// The declarations of the idle modules, as read from their files.
    manifests: parking_lot::Mutex<BTreeMap<PluginId, Option<PluginManifest>>>,
}

impl PluginKeeper {
    /// A keeper that reaches meta through this router.
    pub fn new(node: &LocalNode, router: Arc<RequestRouter>) -> Self {
        PluginKeeper {
            network: Arc::clone(&node.network),
            machine: Arc::clone(&node.machine),
            info: node.info.clone(),
            meta: Arc::clone(&router.meta),
            admission: Arc::clone(&router.admission),
            uploads: Uploads::new(router.admission.limits.uploads),
            trying: Arc::default(),
            routing: Arc::clone(&router.routing),
            meta_client: Arc::clone(&router.meta_client),
            metrics: Arc::clone(&node.metrics),
            manifests: parking_lot::Mutex::default(),
        }
    }

    /// Registers a locally compiled module with meta. Only a registered module can be activated.
    async fn make_plugin_known(
        &self,
        module: &PluginModule,
        bytes: &[u8],
    ) -> Result<(), ServiceError> {
        let (node, folder) = (self.info.node_id.clone(), self.network.folder().0);
        let put = PutPlugin { description: describe_plugin(module, bytes.len()), node, folder };
        self.meta_client.tell_meta(Change::PutPlugin(put)).await?;
        Ok(())
    }

    async fn tell_have(&self, plugin: &[u8], refusal: String) -> Result<(), ServiceError> {
        let have = HavePlugin {
            plugin: Bytes::copy_from_slice(plugin),
            node: self.info.node_id.clone(),
            folder: self.network.folder().0,
            refusal,
        };
        self.meta_client.tell_meta(Change::HavePlugin(have)).await?;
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

    /// The stored module, if it is present and intact.
    async fn stored_module(&self, id: PluginId) -> Option<Bytes> {
        let plugins = Arc::clone(self.machine.plugins());
        task::spawn_blocking(move || plugins.bytes(&id)).await.ok()?.map(Bytes::from).ok()
    }

    /// All plugins that the cluster knows, by name and age.
    pub fn plugin_views(&self) -> Vec<PluginView> {
        let copy = self.meta.copy().clone();
        let view = |(id, entry)| {
            let loaded =
                self.machine.plugin(id).map(|it| PluginManifest::of(id, &it.info().manifest));
            view_of(&copy, id, entry, loaded.or_else(|| self.manifests.lock().get(id)?.clone()))
        };
        let mut views: Vec<PluginView> = copy.plugins.iter().map(view).collect();
        views.sort_by_key(|view| (view.name.clone(), view.uploaded_unix_ms));
        views
    }

    /// The log lines of a keyspace's plugin on this node, after a sequence number.
    pub fn log_lines(
        &self,
        keyspace: super::KeyspaceId,
        after: u64,
    ) -> Vec<raft_kv_sandbox::LogLine> {
        self.machine.plugins().recent_lines().after(keyspace.0, after)
    }

    /// The log lines of all plugins on this node.
    pub fn recent_lines(&self) -> &raft_kv_sandbox::RecentLines {
        self.machine.plugins().recent_lines()
    }

    /// Statistics of each plugin version on this node since it was loaded.
    pub(super) fn plugin_figures(machine: &Machine) -> Vec<PluginFigures> {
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
        machine.plugins().meters().into_iter().map(figures).collect()
    }

    /// Reconciles local modules with meta: fetches missing ones, registers those that local shards
    /// run, releases idle ones, and removes forgotten ones.
    pub async fn keep_plugins(self: Arc<Self>) {
        let mut copies = self.meta.subscribe();
        let (mut known, mut progress) = (BTreeSet::new(), Progress::default());
        let mut left_behind = None;
        loop {
            let copy = copies.borrow_and_update().clone();
            if copy.version > 0 && copy.nodes.contains_key(&self.info.node_id) {
                self.make_known(&copy).await;
                let has_tried_all = self.get_missing(&copy, &mut progress).await;
                self.release_idle().await;
                self.remove_unconfirmed().await;
                let is_time = self.info.started.elapsed() >= LEFT_BEHIND_AFTER;
                if left_behind.is_none() && is_time && self.meta.has_heard_of_changes() {
                    // Plugins forgotten while this node was down, and uploads cut short by a crash.
                    left_behind = self.idle_modules();
                    known.extend(left_behind.iter().flatten());
                }
                let now: BTreeSet<PluginId> = copy.plugins.keys().copied().collect();
                let forgotten: Vec<PluginId> = known.difference(&now).copied().collect();
                match self.remove_forgotten(forgotten).await {
                    true => known = now,
                    false => known.extend(now),
                }
                if !has_tried_all {
                    continue;
                }
            }
            let news =
                async { copies.wait_for(|later| self.has_news(&copy, later)).await.map(drop) };
            tokio::select! {
                changed = news => if changed.is_err() { return },
                () = self.machine.plugins().until_lacking() => {}
                () = next_beat(INTERVAL) => {}
            }
        }
    }

    /// Registers plugins that local shards run but meta lacks, as in a cluster bootstrapped by a
    /// version without a plugin list.
    async fn make_known(&self, copy: &MetaState) {
        for shard in self.machine.shards() {
            let Some(module) = shard.module() else { continue };
            if copy.plugins.contains_key(&module.hash().0) {
                continue;
            }
            let bytes = self.stored_module(module.hash().0).await.unwrap_or_default();
            if let Err(error) = self.make_plugin_known(module, &bytes).await {
                tracing::debug!("cannot make {module} known: {error}");
                return;
            }
        }
    }
}

/// Why a module could not be loaded.
enum Refused {
    /// The module is invalid.
    Module(String),
    /// A local fault, possibly transient.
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

/// The description that meta stores for a module of size `bytes`.
pub fn describe_plugin(module: &PluginModule, bytes: usize) -> PluginDescription {
    describe_module(module.hash(), module.info(), bytes)
}

/// The same for a module that is not compiled.
pub fn describe_module(hash: ModuleHash, info: &ModuleInfo, bytes: usize) -> PluginDescription {
    let hex = |hash: [u8; 32]| ModuleHash(hash).to_string();
    PluginDescription {
        plugin: Bytes::copy_from_slice(&hash.0),
        name: info.manifest.name.clone(),
        version: info.manifest.version.clone(),
        bytes: bytes as u64,
        migrates: info.has_migrate,
        source_hash: info.manifest.source_hash.map(hex).unwrap_or_default(),
    }
}
