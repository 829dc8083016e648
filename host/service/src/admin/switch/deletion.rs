//! Deletes a plugin's version, and keeps its interface if its gRPC stubs still need that.
//!
//! A request does not tell which stub has sent it. A result that lacked the stub's form of a field would be
//! read as 0 or as empty. A version that never ran, such as a candidate that a trial has stopped, leaves nothing.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use raft_kv_engine::Machine;
use raft_kv_interface::{Interface, SECTION};
use raft_kv_proto::FeatureLevel;
use raft_kv_sandbox::custom_section;
use raft_kv_storage::PluginId;
use raft_kv_topology::meta::{Change, MetaState, RetirePlugin};
use tokio::task::spawn_blocking;

use super::SwitchFront;
use crate::{
    ServiceError, agent::check_plugin_deletion, meta_client::AdminCall, objects::schema_with,
};

impl SwitchFront {
    /// Deletes a plugin from the cluster.
    ///
    /// # Errors
    /// If there is no such plugin, or a shard or a replica may still need it.
    pub async fn delete_plugin(&self, name: &str, version: &str) -> Result<(), ServiceError> {
        let call = AdminCall::new(
            &self.meta_client,
            "delete plugin",
            &[name.as_bytes(), version.as_bytes()],
        );
        call.apply(self.deletion(name, version).await).await?;
        Ok(())
    }

    async fn deletion(&self, name: &str, version: &str) -> Result<Change, ServiceError> {
        let plain = check_plugin_deletion(&self.orders, &self.meta, name, version).await?;
        let (machine, copy) = (Arc::clone(&self.machine), Arc::clone(&self.meta.copy()));
        let (id, entry) = copy.plugin_named(name, version)?;
        if entry.never_ran {
            return Ok(plain);
        }
        let level = copy.level;
        let needed = spawn_blocking(move || needed_interface(&machine, &copy, id)).await;
        match needed.map_err(|error| ServiceError::Internal(error.to_string()))?? {
            None => Ok(plain),
            Some(interface) if level >= FeatureLevel::DEFAULTS => {
                let plugin = Bytes::copy_from_slice(&id);
                Ok(Change::RetirePlugin(RetirePlugin { plugin, interface }))
            }
            Some(_) => Err(ServiceError::Conflict {
                message: format!(
                    "the gRPC stubs of {name} {version} need its interface, which the cluster keeps \
                     from feature level 6 on: delete it after the upgrade"
                ),
            }),
        }
    }
}

/// The interface of a version, if its stubs have a form that a running version of its name does not serve.
fn needed_interface(
    machine: &Machine,
    copy: &MetaState,
    id: PluginId,
) -> Result<Option<Bytes>, ServiceError> {
    let name_of = |id: &PluginId| copy.plugins.get(id).map(|entry| &entry.description.name);
    let section_of = |id: &PluginId| match machine.plugins().bytes(id) {
        Ok(module) => Ok(custom_section(&module, SECTION).map(Bytes::copy_from_slice)),
        Err(_) if copy.holders_of(id).is_empty() => Ok(None),
        Err(_) => Err(ServiceError::Conflict {
            message: format!(
                "this node lacks a module that it has to compare first: ask one of {}",
                copy.holders_of(id).join(", ")
            ),
        }),
    };
    let parse = |section: &Bytes| Interface::parse(section).ok();
    let running = copy.user_shards().map(|shard| shard.plugin);
    let kept = name_of(&id).map(|name| copy.deleted_interfaces(name)).unwrap_or_default();
    for other in BTreeSet::from_iter(running.filter(|other| name_of(other) == name_of(&id))) {
        let Some(running) = section_of(&other)?.as_ref().and_then(parse) else { continue };
        let Some(section) = section_of(&id)? else { break };
        if parse(&section).is_some_and(|own| schema_with(&running, &kept).lacks_forms_of(&own)) {
            return Ok(Some(section));
        }
    }
    Ok(None)
}
