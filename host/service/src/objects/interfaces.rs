//! The interfaces of the modules on this node. They come from the modules' files, so a node without a
//! replica need not load a module to serve its objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::AssertUnwindSafe,
    sync::Arc,
};

use parking_lot::Mutex;
use raft_kv_engine::Machine;
use raft_kv_interface::{Interface, SECTION};
use raft_kv_peer::Network;
use raft_kv_sandbox::{custom_section, takes_caller};
use raft_kv_storage::PluginId;
use tokio::task::spawn_blocking;

use super::typed::Typed;
use crate::{LocalNode, MetaWatch, ServiceError, plugins::fetch_module, routing::ShardRoute};

/// The bytes of JSON that are kept parsed. Each module counts at least [`LEAST_BYTES`].
const KEPT_BYTES: usize = 4 << 20;
const LEAST_BYTES: usize = 1024;
/// What a field of a gRPC schema counts as.
const FIELD_BYTES: usize = 32;

/// A plugin of objects.
pub struct Described {
    /// The plugin's name.
    pub plugin: String,
    /// Its version.
    pub version: String,
    /// Its interface, as the module has it.
    pub json: String,
    /// The same, parsed.
    pub interface: Interface,
    pub(super) takes_caller: bool,
    /// Made at the first typed gRPC call.
    pub(super) typed: AssertUnwindSafe<Arc<tokio::sync::Mutex<Option<Typed>>>>,
}

impl Described {
    fn weight(&self) -> usize {
        let fields = self.typed.try_lock().ok().and_then(|it| Some(it.as_ref()?.schema.size()));
        self.json.len() + FIELD_BYTES * fields.unwrap_or(0)
    }
}

/// A module's objects, or the plugin's name if it has none.
type Known = Result<Arc<Described>, String>;

pub(super) struct Interfaces {
    pub(super) machine: Arc<Machine>,
    network: Arc<Network>,
    meta: Arc<MetaWatch>,
    known: Mutex<BTreeMap<PluginId, Known>>,
    /// Held while a module's file is read.
    reading: Arc<tokio::sync::Mutex<()>>,
}

/// A module's interface, if it has one.
pub(crate) fn interface_in(module: &[u8]) -> Result<Option<Interface>, String> {
    custom_section(module, SECTION).map(Interface::parse).transpose()
}

impl Interfaces {
    pub(super) fn new(node: &LocalNode, meta: Arc<MetaWatch>) -> Self {
        let (machine, network) = (Arc::clone(&node.machine), Arc::clone(&node.network));
        Interfaces { machine, network, meta, known: Mutex::default(), reading: Arc::default() }
    }

    /// The objects of the plugin that a shard runs.
    pub(super) async fn of(&self, route: &ShardRoute) -> Result<Arc<Described>, ServiceError> {
        let cached = self.known.lock().get(&route.module).cloned();
        let known = match cached {
            Some(known) => known,
            None => Box::pin(self.read(route)).await?,
        };
        known.map_err(|plugin| ServiceError::NoObjects { shard: route.name.to_string(), plugin })
    }

    async fn read(&self, route: &ShardRoute) -> Result<Known, ServiceError> {
        let (id, turn) = (route.module, Arc::clone(&self.reading).lock_owned().await);
        if let Some(known) = self.known.lock().get(&id) {
            return Ok(known.clone());
        }
        let lacking = |problem: String| ServiceError::ShardUnavailable {
            shard: route.name.to_string(),
            reason: format!("this node cannot read its plugin yet: {problem}"),
        };
        let copy = self.meta.copy().clone();
        let description = copy.plugins.get(&id).map(|entry| entry.description.clone());
        let description = description.ok_or_else(|| lacking("it is unknown here".to_owned()))?;
        let (plugin, version, machine) =
            (description.name, description.version, Arc::clone(&self.machine));
        let stored = spawn_blocking(move || (machine.plugins().bytes(&id).ok(), turn)).await;
        let (stored, turn) = stored.map_err(|error| ServiceError::Internal(error.to_string()))?;
        let module = match stored {
            Some(module) => module,
            // A node that cannot store a module still passes calls on.
            None => fetch_module(&self.network, &copy, &id).await.map_err(lacking)?,
        };
        let read = spawn_blocking(move || {
            let Ok(Some(interface)) = interface_in(&module) else { return (Err(plugin), turn) };
            let json =
                String::from_utf8_lossy(custom_section(&module, SECTION).unwrap_or_default());
            let (json, takes_caller) = (json.into_owned(), takes_caller(&module));
            let typed = AssertUnwindSafe::default();
            let described = Described { plugin, version, json, interface, takes_caller, typed };
            (Ok(Arc::new(described)), turn)
        });
        let (known, _turn) =
            read.await.map_err(|error| ServiceError::Internal(error.to_string()))?;
        let bytes = |one: &Known| one.as_ref().map_or(0, |one| one.weight()).max(LEAST_BYTES);
        let running = BTreeSet::from_iter(self.meta.copy().user_shards().map(|shard| shard.plugin));
        let mut all = self.known.lock();
        all.retain(|id, _| running.contains(id));
        // The order of hashes is as good as random.
        while all.values().map(bytes).sum::<usize>() > KEPT_BYTES {
            let victim = all.range(id..).chain(all.iter()).next().map(|(victim, _)| *victim);
            all.remove(&victim.unwrap_or(id));
        }
        all.insert(id, known.clone());
        Ok(known)
    }
}
