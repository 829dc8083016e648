//! Checks that a plugin starts within the fuel and memory of a request, and accepts its configuration,
//! before any shard runs it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use raft_kv_proto::keyspace::MAX_KEYSPACE_SLOTS;
use tokio::{task::spawn_blocking, time::timeout};

use super::PluginKeeper;
use crate::{
    meta::{META_NAME, MetaState},
    service::{ServiceError, caller},
    storage::{Allowance, PluginId},
    wasm::Declared,
};

const _: () = assert!(Declared::MAX_SLOTS == MAX_KEYSPACE_SLOTS);

/// Time for nodes to fetch and compile a module.
const SPREAD_WITHIN: Duration = Duration::from_secs(60);

impl PluginKeeper {
    /// Waits until these nodes have a plugin that meta knows.
    pub(in crate::service) async fn await_plugin(
        &self,
        name: &str,
        version: &str,
        nodes: &[&str],
    ) -> Result<PluginId, ServiceError> {
        let is_settled = |copy: &Arc<MetaState>| {
            copy.plugin_named(name, version).is_ok_and(|(id, entry)| {
                nodes
                    .iter()
                    .all(|node| copy.has_plugin(node, &id) || entry.refusals.contains_key(*node))
            })
        };
        let mut copies = self.meta.subscribe();
        if timeout(caller::in_time(SPREAD_WITHIN), copies.wait_for(is_settled)).await.is_err() {
            let reason = format!("plugin {name} {version} has not reached all nodes yet");
            return Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason });
        }
        let copy = self.meta.copy().clone();
        let (id, entry) = copy.plugin_named(name, version)?;
        match nodes.iter().find_map(|node| entry.refusals.get_key_value(*node)) {
            None => Ok(id),
            Some((node, reason)) => Err(ServiceError::Conflict {
                message: format!("node {node} cannot run plugin {name} {version}: {reason}"),
            }),
        }
    }

    /// The protocol and slots of an uploaded or shipped plugin.
    pub(in crate::service) async fn declared(
        &self,
        name: &str,
        version: &str,
    ) -> Result<Declared, ServiceError> {
        if let Some(shipped) = self.shipped_only(name, version) {
            return Ok(Declared::of(&shipped.module));
        }
        let id = self.await_plugin(name, version, &[&self.info.node_id]).await?;
        let plugins = Arc::clone(self.machine.plugins());
        let module = spawn_blocking(move || plugins.module(&id)).await.map_err(internal)?;
        Ok(module.map_err(internal)?.declared())
    }

    /// Tries a plugin that meta knows. The allowance has to be within the ceilings.
    pub(in crate::service) async fn check_limits(
        &self,
        name: &str,
        version: &str,
        allowance: Allowance,
        config: Option<Bytes>,
    ) -> Result<(), ServiceError> {
        let id = self.await_plugin(name, version, &[&self.info.node_id]).await?;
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
