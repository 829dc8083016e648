//! The settings that a node starts with. New ones go here, because [`NodeConfig`] cannot grow.

use std::path::PathBuf;

use raft_kv_topology::check_zone;

use super::{NodeConfig, NodeError, checks};
use crate::service::TenantLimits;

/// The settings of [`Node::start_with`](super::Node::start_with). Make them from a [`NodeConfig`],
/// and then set the fields that you need.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeOptions {
    /// Private, since a later change of its tenant limits would be ignored.
    pub(super) config: NodeConfig,
    /// The node's zone: a set of nodes that can fail together.
    pub zone: Option<String>,
    /// Keeps clients out of `default`, unless or until a backup was restored into it.
    pub await_restore: bool,
    /// The file of the HTTP services that plugins can call. It is reloaded when it changes.
    pub endpoints_file: Option<PathBuf>,
    /// Memory for the instances of workflow runs between their turns.
    pub workflow_cache_bytes: usize,
    /// The caps on the plugin limits that the admins of keyspaces set. They require a file of
    /// users, and default to those of [`NodeConfig::auth`].
    pub tenant_limits: TenantLimits,
}

impl From<NodeConfig> for NodeOptions {
    fn from(config: NodeConfig) -> Self {
        let tenant_limits = config.auth.tenant_limits;
        let workflow_cache_bytes = super::Resources::detect().workflow_cache_bytes();
        Self {
            config,
            zone: None,
            await_restore: false,
            endpoints_file: None,
            workflow_cache_bytes,
            tenant_limits,
        }
    }
}

impl NodeOptions {
    /// Runs the checks that have no side effects.
    pub(super) fn check(&self) -> Result<(), NodeError> {
        self.zone.as_deref().map(check_zone).transpose().map_err(NodeError::Config)?;
        checks::check(&self.config)?;
        if self.config.auth.file.is_none() && self.tenant_limits != TenantLimits::default() {
            return Err(NodeError::Config(
                "[tenant-limits] requires a file of users (--auth-file): without one, every caller \
                 is the cluster's admin"
                    .to_owned(),
            ));
        }
        Ok(())
    }
}
