//! The gRPC schema of a plugin.
//!
//! It includes the plugin's other uploaded versions, and the deleted ones that had other forms. Their stubs so
//! reach the plugin, which judges the call: also the retry of a method that is gone, and a new one while the
//! routing table lags.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_kv_engine::Machine;
use raft_kv_interface::{Interface, SECTION, generate::protobuf::Schema};
use raft_kv_sandbox::custom_section;
use raft_kv_storage::PluginId;
use raft_kv_topology::meta::MetaState;
use raft_lite::Tenant;
use tokio::task::spawn_blocking;
use xxhash_rust::xxh3::xxh3_128;

use super::{ObjectFront, interface_in};
use crate::{CallOptions, ServiceError, admission::Claim};

/// The versions that a schema covers, by the nearness of their uploads, and the other interfaces among them.
const MAX_VERSIONS: usize = 256;
const MAX_INTERFACES: usize = 32;

pub(super) struct Typed {
    pub(super) schema: Arc<Schema>,
    /// A version for each other interface.
    others: Vec<PluginId>,
    deleted: Vec<Bytes>,
    /// The version of meta's state that they were chosen from.
    chosen_at: u64,
}

/// The hash of each module's interface, so that an upload makes the node read only one module.
#[derive(Default)]
pub(super) struct Digests(Mutex<BTreeMap<PluginId, u128>>);

impl ObjectFront {
    /// The schema of the plugin that serves `key`.
    #[doc(hidden)]
    pub async fn grpc_schema(
        &self,
        key: &[u8],
        options: CallOptions,
    ) -> Result<Arc<Schema>, ServiceError> {
        let (_, _, route) = self.locate(Some(key), options)?;
        let described = self.interfaces.of(&route).await?;
        let mut known = Arc::clone(&described.typed).lock_owned().await;
        let meta = Arc::clone(&self.router.meta.copy());
        if let Some(typed) = known.as_ref().filter(|typed| typed.chosen_at == meta.version) {
            return Ok(Arc::clone(&typed.schema));
        }
        let (machine, digests) = (Arc::clone(&self.interfaces.machine), Arc::clone(&self.digests));
        // The task stores it, so a caller that leaves wastes nothing.
        let store = move || {
            let others = digests.other_interfaces(&machine, &meta, route.module);
            let own = meta.plugins.get(&route.module).map(|own| &own.description.name);
            let deleted = own.map(|name| meta.deleted_interfaces(name)).unwrap_or_default();
            let build = || {
                let mut schema = schema_with(&described.interface, &deleted);
                let modules = others.iter().filter_map(|id| machine.plugins().bytes(id).ok());
                let interfaces = modules.filter_map(|module| interface_in(&module).ok().flatten());
                interfaces.for_each(|other| schema.add_version(&other));
                Arc::new(schema)
            };
            let kept =
                known.take().filter(|typed| typed.others == others && typed.deleted == deleted);
            let schema = kept.map_or_else(build, |typed| typed.schema);
            *known = Some(Typed {
                schema: Arc::clone(&schema),
                others,
                deleted,
                chosen_at: meta.version,
            });
            schema
        };
        spawn_blocking(store).await.map_err(|error| ServiceError::Internal(error.to_string()))
    }

    /// Runs a long translation on a helper thread, in the keyspace's turn.
    #[doc(hidden)]
    pub async fn aside<T: Send + 'static>(
        &self,
        options: CallOptions,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        let admission = &self.router.admission;
        if admission.helpers.count() == 0 {
            return Ok(work());
        }
        // Urgent, because it may be the answer of a command that has taken effect.
        let claim = Claim::of_query(admission.deadline(options), true);
        admission.helpers.run(Tenant(options.keyspace.0), claim, work).await
    }
}

/// The schema of a running version that also serves the stubs of deleted ones.
pub(crate) fn schema_with(running: &Interface, deleted: &[Bytes]) -> Schema {
    let mut schema = Schema::new(running);
    let interfaces = deleted.iter().filter_map(|section| Interface::parse(section).ok());
    interfaces.for_each(|other| schema.add_version(&other));
    schema
}

impl Digests {
    fn other_interfaces(
        &self,
        machine: &Machine,
        meta: &MetaState,
        running: PluginId,
    ) -> Vec<PluginId> {
        let Some(own) = meta.plugins.get(&running) else { return Vec::new() };
        self.0.lock().retain(|id, _| meta.plugins.contains_key(id));
        let versions = (meta.plugins.iter())
            .filter(|(_, other)| other.description.name == own.description.name)
            .map(|(id, other)| (other.uploaded_ms.abs_diff(own.uploaded_ms), *id));
        let nearest =
            BTreeSet::from_iter(versions).into_iter().take(MAX_VERSIONS).map(|(_, id)| id);
        let mut seen = BTreeSet::from([None, self.of(machine, running)]);
        nearest.filter(|id| seen.insert(self.of(machine, *id))).take(MAX_INTERFACES).collect()
    }

    /// None if this node lacks the module. Meta's state changes when it has arrived.
    fn of(&self, machine: &Machine, id: PluginId) -> Option<u128> {
        if let Some(digest) = self.0.lock().get(&id) {
            return Some(*digest);
        }
        let module = machine.plugins().bytes(&id).ok()?;
        let digest = xxh3_128(custom_section(&module, SECTION).unwrap_or_default());
        self.0.lock().insert(id, digest);
        Some(digest)
    }
}
