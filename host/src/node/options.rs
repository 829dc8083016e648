//! The settings that a node starts with.

use std::{
    path::PathBuf,
    time::{Duration, SystemTime},
};

use raft_kv_service::TenantLimits;
use raft_kv_topology::check_zone;

use super::{
    DEFAULT_HISTORY_TIME, ENDPOINTS_FILE, EndpointsFile, NodeConfig, NodeError, WEB_FILE, checks,
    has_users,
};

/// The settings of [`Node::start_with`](super::Node::start_with). Make them from a [`NodeConfig`],
/// and then set the fields that you need.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeOptions {
    pub(super) config: NodeConfig,
    /// The node's zone: a set of nodes that can fail together.
    pub zone: Option<String>,
    /// Keeps clients out of `default`, unless or until a backup was restored into it.
    pub await_restore: bool,
    /// After this time, a node with an empty folder creates no cluster.
    pub bootstrap_until: Option<SystemTime>,
    /// The file of the HTTP services that plugins can call. It is reloaded when it changes. The default is
    /// `conf.d/endpoints.toml` in the data folder, if or once that exists.
    pub endpoints_file: Option<PathBuf>,
    /// Memory for the instances of workflow runs between their turns.
    pub workflow_cache_bytes: usize,
    /// For how long history is kept: at least a minute, or zero to keep none.
    pub history_time: Duration,
    /// The caps on the plugin limits that the admins of keyspaces set. They require
    /// users.
    pub tenant_limits: TenantLimits,
}

impl From<NodeConfig> for NodeOptions {
    fn from(mut config: NodeConfig) -> Self {
        let exposure = checks::web_exposure(&config);
        config.auth.default_to_web_file(config.data_dir.join(WEB_FILE), exposure);
        config.auth.set_issuers_file(config.data_dir.join("issuers.json"));
        let workflow_cache_bytes = super::Resources::detect().workflow_cache_bytes();
        Self {
            config,
            zone: None,
            await_restore: false,
            bootstrap_until: None,
            endpoints_file: None,
            workflow_cache_bytes,
            history_time: DEFAULT_HISTORY_TIME,
            tenant_limits: TenantLimits::default(),
        }
    }
}

impl NodeOptions {
    /// Reads the web file and the endpoints, as a start would.
    ///
    /// # Errors
    /// If a node would not start with them.
    #[doc(hidden)]
    pub fn check_files(&self) -> Result<EndpointsFile, NodeError> {
        self.config.auth.check_web_file(has_users(&self.config)).map_err(NodeError::Config)?;
        self.read_endpoints()
    }

    pub(super) fn read_endpoints(&self) -> Result<EndpointsFile, NodeError> {
        match &self.endpoints_file {
            Some(path) => EndpointsFile::read(path),
            None => EndpointsFile::read_optional(&self.config.data_dir.join(ENDPOINTS_FILE)),
        }
    }

    /// Runs the checks that have no side effects.
    pub(super) fn check(&self) -> Result<(), NodeError> {
        self.zone.as_deref().map(check_zone).transpose().map_err(NodeError::Config)?;
        checks::check(&self.config)?;
        if !self.history_time.is_zero() && self.history_time < Duration::from_secs(60) {
            let message = "storage.history-time has to be at least 1m, or 0 to keep no history";
            return Err(NodeError::Config(message.to_owned()));
        }
        if self.tenant_limits != TenantLimits::default() && !has_users(&self.config) {
            return Err(NodeError::Config(
                "[tenant-limits] requires a file of users (--auth-file): without one, every caller \
                 is the cluster's admin; in a cluster that requires authentication, only a node with an \
                 empty data folder needs the file, and an empty table [users] will do"
                    .to_owned(),
            ));
        }
        Ok(())
    }
}
