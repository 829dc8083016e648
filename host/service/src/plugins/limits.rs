//! Checks that a plugin starts within the fuel and memory of a request, and accepts its configuration,
//! before any shard runs it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_peer::BAD_DISK;
use raft_kv_proto::keyspace::MAX_KEYSPACE_SLOTS;
use raft_kv_sandbox::Declared;
use raft_kv_storage::{Allowance, PluginId};
use raft_kv_topology::meta::META_NAME;
use tokio::{task::spawn_blocking, time::sleep};

use super::{PluginKeeper, upload::for_another_node};
use crate::{ServiceError, caller};

const _: () = assert!(Declared::MAX_SLOTS == MAX_KEYSPACE_SLOTS);

/// Time for nodes to fetch and compile a module.
const SPREAD_WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

impl PluginKeeper {
    /// Waits until each of these nodes has a plugin that meta knows, has failed to get it, or is down.
    pub(crate) async fn await_plugin(
        &self,
        name: &str,
        version: &str,
        nodes: &[&str],
    ) -> Result<PluginId, ServiceError> {
        let deadline = Instant::now() + caller::in_time(SPREAD_WITHIN);
        loop {
            let copy = self.meta.copy().clone();
            let known = copy.plugin_named(name, version).ok();
            let mut coming = nodes.to_vec();
            if let Some((id, entry)) = known {
                coming.retain(|node| {
                    !copy.has_plugin(node, &id)
                        && !entry.refusals.contains_key(*node)
                        && self.routing.is_reachable(node)
                });
                if coming.is_empty() {
                    return Ok(id);
                }
            }
            if Instant::now() >= deadline {
                let nodes = coming.join(", ");
                let reason = format!("plugin {name} {version} has not reached {nodes} yet");
                return Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason });
            }
            sleep(POLL).await;
        }
    }

    /// Waits until this node has a plugin that meta knows.
    async fn await_here(&self, name: &str, version: &str) -> Result<PluginId, ServiceError> {
        let node = &self.info.node_id;
        let id = self.await_plugin(name, version, &[node]).await?;
        let copy = self.meta.copy().clone();
        let (_, entry) = copy.plugin_named(name, version)?;
        if copy.has_plugin(node, &id) {
            return Ok(id);
        }
        let reason = entry.refusals.get(node).map_or(BAD_DISK, String::as_str);
        let message = format!("node {node} cannot run plugin {name} {version}: {reason}");
        Err(match copy.holders_of(&id).is_empty() {
            true => ServiceError::Conflict { message },
            false => for_another_node(&message),
        })
    }

    /// The protocol and slots of an uploaded or shipped plugin.
    pub(crate) async fn declared(
        &self,
        name: &str,
        version: &str,
    ) -> Result<Declared, ServiceError> {
        if let Some(shipped) = self.shipped_only(name, version) {
            return Ok(Declared::of(&shipped.module));
        }
        let id = self.await_here(name, version).await?;
        let plugins = Arc::clone(self.machine.plugins());
        let module = spawn_blocking(move || plugins.module(&id)).await.map_err(internal)?;
        Ok(module.map_err(internal)?.declared())
    }

    /// Tries a plugin that meta knows. The allowance has to be within the ceilings.
    pub(crate) async fn check_limits(
        &self,
        name: &str,
        version: &str,
        allowance: Allowance,
        config: Option<Bytes>,
    ) -> Result<(), ServiceError> {
        let id = self.await_here(name, version).await?;
        self.try_limits(id, allowance, config).await
    }

    /// Tries a module that is stored here.
    pub(super) async fn try_limits(
        &self,
        id: PluginId,
        allowance: Allowance,
        config: Option<Bytes>,
    ) -> Result<(), ServiceError> {
        let turn = Arc::clone(&self.trying).lock_owned().await;
        let machine = Arc::clone(&self.machine);
        let work = move || {
            let _turn = turn;
            let module = machine.plugins().module(&id).map_err(internal)?;
            if let Some(refusal) = machine.try_limits(&module, allowance).map_err(internal)? {
                return Err(ServiceError::Conflict { message: refusal.to_string() });
            }
            let Some(config) = config else { return Ok(()) };
            match machine.try_config(&module, allowance, config).map_err(internal)? {
                Some(refusal) => {
                    Err(ServiceError::invalid("config", "one that the plugin accepts", &refusal))
                }
                None => Ok(()),
            }
        };
        spawn_blocking(work).await.map_err(internal)?
    }
}

fn internal(error: impl ToString) -> ServiceError {
    ServiceError::Internal(error.to_string())
}
