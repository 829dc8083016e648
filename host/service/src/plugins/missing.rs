//! Gets the modules that this node lacks: first those that a replica waits for, then the others in use, and last
//! the idle ones, which are only stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_engine::shipped_plugin;
use raft_kv_storage::PluginId;
use raft_kv_topology::meta::{MetaState, PluginDescription};
use tokio::task;

use super::{PluginKeeper, Refused, fetch_module};

/// After this long with idle modules, those in use have their turn again.
const IDLE_TURN: Duration = Duration::from_millis(500);
/// Retry delay for a module that this node cannot run. A new upload is tried immediately.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(600);
/// A node that fails to fetch, store or compile a module for this long tells the cluster why, and keeps trying.
const REPORT_FAULT_AFTER: Duration = Duration::from_secs(5);

/// What one turn leaves for the next.
#[derive(Default)]
pub(super) struct Progress {
    /// When each module was last found invalid. The check can take a minute of CPU time.
    refused: BTreeMap<PluginId, Instant>,
    /// Since when a local fault has prevented storing or compiling each module.
    faulty_since: BTreeMap<PluginId, Instant>,
    /// The idle module to go on with.
    next_idle: PluginId,
}

impl PluginKeeper {
    /// Tries each missing module once. False if idle ones are left for another turn.
    pub(super) async fn get_missing(&self, copy: &MetaState, progress: &mut Progress) -> bool {
        let Progress { refused, faulty_since, .. } = progress;
        faulty_since.retain(|id, _| copy.plugins.contains_key(id));
        refused.retain(|id, at| copy.plugins.contains_key(id) && at.elapsed() < TRY_AGAIN_AFTER);
        let (mut used, mut tried) = (self.in_use(copy).into_iter(), BTreeSet::new());
        let awaited = || self.machine.plugins().awaited().into_iter();
        while let Some(id) = awaited().chain(&mut used).find(|id| tried.insert(*id)) {
            self.get_if_missing(copy, &id, true, progress).await;
        }
        let (began, first) = (Instant::now(), std::mem::take(&mut progress.next_idle));
        for id in copy.plugins.range(first..).map(|(id, _)| id) {
            if began.elapsed() >= IDLE_TURN {
                progress.next_idle = *id;
                return false;
            }
            if !tried.contains(id) {
                self.get_if_missing(copy, id, false, progress).await;
            }
        }
        true
    }

    async fn get_if_missing(
        &self,
        copy: &MetaState,
        id: &PluginId,
        is_used: bool,
        progress: &mut Progress,
    ) {
        let Some(entry) = copy.plugins.get(id) else { return };
        let (node, Progress { refused, faulty_since, .. }) = (&self.info.node_id, progress);
        let has_refused = entry.refusals.contains_key(node);
        // Only the first check reads the file, so only it needs `block_in_place`.
        let store = self.machine.plugins();
        let is_here = || match is_used {
            true => {
                store.known_to_have(id).unwrap_or_else(|| task::block_in_place(|| store.has(id)))
            }
            false => store.was_intact(id) || task::block_in_place(|| store.bytes(id).is_ok()),
        };
        if (has_refused && refused.contains_key(id)) || (copy.has_plugin(node, id) && is_here()) {
            return;
        }
        // Only a compilation takes a refusal back.
        let got = match is_used || has_refused {
            true => self.get_plugin(copy, id).await,
            false if is_here() => Ok(Ok(())),
            false => self.get_idle(copy, id).await,
        };
        let PluginDescription { name, version, .. } = &entry.description;
        let refusal = match got {
            Ok(Ok(())) => {
                faulty_since.remove(id);
                String::new()
            }
            Ok(Err(Refused::Module(reason))) => {
                refused.insert(*id, Instant::now());
                reason
            }
            Ok(Err(Refused::Node(reason))) | Err(reason) => {
                tracing::warn!("cannot get plugin {name} {version}: {reason}");
                let since = faulty_since.entry(*id).or_insert_with(Instant::now);
                if since.elapsed() < REPORT_FAULT_AFTER || entry.refusals.contains_key(node) {
                    return;
                }
                // A new upload restarts the timer.
                faulty_since.remove(id);
                reason
            }
        };
        if entry.refusals.get(node).is_some_and(|known| *known == refusal) {
            return;
        }
        if let Err(error) = self.tell_have(id, refusal).await {
            tracing::debug!("cannot say that this node has a plugin: {error}");
        }
    }

    /// A plugin, compiled, from the program, its file or another node. The outer error says why no
    /// module arrived.
    async fn get_plugin(
        &self,
        copy: &MetaState,
        id: &PluginId,
    ) -> Result<Result<(), Refused>, String> {
        if let Some(module) =
            shipped_plugin(id).filter(|_| !copy.has_plugin(&self.info.node_id, id))
        {
            // It is new here; the store would report its file as lost.
            return Ok(self.add_module(Bytes::from_static(module)).await.map(drop));
        }
        let (plugins, wanted) = (Arc::clone(self.machine.plugins()), *id);
        let own = task::spawn_blocking(move || plugins.module_with_file(&wanted)).await;
        match own.map_err(|error| error.to_string())?.map_err(Refused::from) {
            // It is not there, or damaged.
            Err(Refused::Node(_)) => {}
            known => return Ok(known.map(drop)),
        }
        let module = fetch_module(&self.network, copy, id).await?.into();
        Ok(self.add_module(module).await.map(drop))
    }

    /// The same, without compiling it.
    async fn get_idle(
        &self,
        copy: &MetaState,
        id: &PluginId,
    ) -> Result<Result<(), Refused>, String> {
        let module = match shipped_plugin(id) {
            Some(module) => Bytes::from_static(module),
            None => fetch_module(&self.network, copy, id).await?.into(),
        };
        let plugins = Arc::clone(self.machine.plugins());
        let stored = task::spawn_blocking(move || plugins.add_idle(&module)).await;
        Ok(stored.map_err(|error| error.to_string())?.map_err(Refused::from))
    }
}
