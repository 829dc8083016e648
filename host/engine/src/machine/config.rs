//! Has a plugin validate a configuration before a keyspace or a shard gets it.
//!
//! Applying an entry never does: a log may hold configurations that were forced, or set by an older node.

use std::error::Error;

use bytes::Bytes;
use raft_kv_sandbox::PluginModule;
use raft_kv_storage::{Allowance, PluginId};
use raft_lite::GroupId;

use super::{Machine, limits_of};

impl Machine {
    /// Why a module refuses a configuration, if it does.
    ///
    /// # Errors
    /// If this node cannot try it.
    pub fn try_config(
        &self,
        module: &PluginModule,
        allowance: Allowance,
        config: Bytes,
    ) -> Result<Option<String>, Box<dyn Error>> {
        let limits = limits_of(allowance);
        Ok(self.long_readers.run(|executor| executor.validate_config(module, &limits, config))?)
    }

    /// The same for a switch, unless it changes only the limits.
    ///
    /// # Errors
    /// If this node cannot try it.
    pub fn try_new_config(
        &self,
        group: GroupId,
        plugin: &PluginId,
        allowance: Allowance,
        config: &Bytes,
    ) -> Result<Option<String>, Box<dyn Error>> {
        let shard = self.shard(group).ok_or("this node has no replica of the shard")?;
        let is_kept = shard.record.config == *config;
        if is_kept && shard.record.plugin == *plugin {
            return Ok(None);
        }
        let module = self.plugins.module(plugin)?;
        let Some(refusal) = self.try_config(&module, allowance, config.clone())? else {
            return Ok(None);
        };
        Ok(Some(match self.try_limits(&module, allowance)? {
            Some(cause) => cause.to_string(),
            None if is_kept => refusal + " (it is the present one: activate with another)",
            None => refusal,
        }))
    }
}
