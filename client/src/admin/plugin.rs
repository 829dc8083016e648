//! The cluster's plugins.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_kv_proto::{
    message,
    v1::{self, call_log_client::CallLogClient},
};

use super::{Admin, operation_in, poll_ms};
use crate::{
    call::Probe,
    error::{Error, Result},
    rpc::{Connection, admin},
    value::IntoBytes,
    views::{ClusterOperation, OperationState},
};

/// The plugin to activate on shards, and the options of the rollout.
///
/// ```no_run
/// use std::time::Duration;
/// use raft_kv_client::{Activation, Change, RaftKVClient};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = RaftKVClient::new("http://127.0.0.1:5001").await?;
/// let module = std::fs::read("target/counter.wasm")?;
/// client.admin().upload(module).await?;
/// let activation =
///     Activation::new("counter", "0.2.0").canary("shard_0", Duration::from_secs(10));
/// client.admin().change(Change::ActivatePlugin(activation)).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Activation {
    /// Name of the plugin.
    pub name: String,
    /// Its version.
    pub version: String,
    /// The shards; none for all of the client's keyspace.
    pub shards: Vec<String>,
    /// The shard that runs it alone for a trial period. The activation is rolled back if commands
    /// or queries fail there by the plugin's fault, or if none succeeds in that period.
    pub canary: Option<String>,
    /// The length of the trial period; 10 seconds if zero.
    pub canary_time: Duration,
    /// Fuel for each command. 0 keeps the shards' highest, unless [`Activation::fuel()`] has set it.
    pub fuel: u64,
    /// Bytes of memory of an instance; 0 as for `fuel`.
    pub memory_bytes: u64,
    /// Whether to activate even on another plugin's data that no migration converts.
    pub force: bool,
    /// The configuration that the plugin can read; with `None` each shard keeps its own.
    pub config: Option<Vec<u8>>,
    /// Whether to go on despite breaking changes.
    pub allow_breaking: bool,
    default_fuel: bool,
    default_memory: bool,
}

impl Activation {
    /// A version of a plugin, on all shards at once.
    pub fn new(name: impl Into<String>, version: impl Into<String>) -> Self {
        Activation { name: name.into(), version: version.into(), ..Self::default() }
    }

    /// Limits the activation to these shards.
    #[must_use]
    pub fn shards(mut self, shards: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.shards = shards.into_iter().map(Into::into).collect();
        self
    }

    /// Tries the plugin on one shard for `time` before the others.
    #[must_use]
    pub fn canary(mut self, shard: impl Into<String>, time: Duration) -> Self {
        (self.canary, self.canary_time) = (Some(shard.into()), time);
        self
    }

    /// Sets the fuel per command and the bytes of memory per instance; 0 for the default.
    #[must_use]
    pub fn limits(self, fuel: u64, memory_bytes: u64) -> Self {
        self.fuel(fuel).memory_bytes(memory_bytes)
    }

    /// Sets the fuel per command; 0 for the default.
    #[must_use]
    pub fn fuel(self, fuel: u64) -> Self {
        Activation { fuel, default_fuel: fuel == 0, ..self }
    }

    /// Sets the bytes of memory per instance; 0 for the default.
    #[must_use]
    pub fn memory_bytes(self, memory_bytes: u64) -> Self {
        Activation { memory_bytes, default_memory: memory_bytes == 0, ..self }
    }

    /// Activates even on another plugin's data that no migration converts.
    #[must_use]
    pub fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }

    /// Replaces the configuration that the plugin can read: at most 4 KiB, and empty for none.
    #[must_use]
    pub fn config(mut self, config: impl IntoBytes) -> Self {
        self.config = Some(config.into_bytes().into());
        self
    }

    /// Goes on despite breaking changes. Otherwise one of them ends the activation before any shard switches.
    #[must_use]
    pub fn allow_breaking(mut self, allow: bool) -> Self {
        self.allow_breaking = allow;
        self
    }

    pub(super) fn request(self, dry_run: bool) -> v1::ActivatePluginRequest {
        message!(v1::ActivatePluginRequest {
            name: self.name,
            version: self.version,
            shards: self.shards,
            dry_run,
            canary: self.canary.unwrap_or_default(),
            canary_ms: u64::try_from(self.canary_time.as_millis()).unwrap_or(u64::MAX),
            fuel: self.fuel,
            memory_bytes: self.memory_bytes,
            force: self.force,
            allow_breaking: self.allow_breaking,
            config: self.config.map(Bytes::from),
            default_fuel: Some(self.default_fuel),
            default_memory: Some(self.default_memory),
            timeout_ms: 0,
            request_id: 0,
        })
    }
}

/// The result of [`Admin::upload`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Upload {
    /// The plugin's name, version and hash.
    pub plugin: v1::PluginInfo,
    /// The operation, which is done.
    pub operation: ClusterOperation,
    /// The breaking changes against the running versions of its objects, one per line.
    pub breaks: Vec<String>,
}

/// A plugin and the declarations of its module.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct PluginDetails {
    /// The plugin, as the cluster knows it.
    pub view: v1::PluginView,
    /// `None` if the answering node has not loaded the module.
    pub manifest: Option<v1::PluginManifest>,
}

impl Admin {
    /// Uploads a plugin, and waits until every node that can has compiled it, and at least a majority.
    /// Also reports its breaking changes against the running versions.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the module is refused, which says why;
    /// [`Error::Conflict`] if there is another one of the same name and version.
    pub async fn upload(&self, module: impl IntoBytes) -> Result<Upload> {
        let (module, deadline) = (module.into_bytes(), self.deadline());
        let mut upload = self.upload_once(module.clone(), deadline).await?;
        if upload.operation.state == OperationState::RolledBack
            && self.is_stranded(&upload.plugin).await.unwrap_or(false)
        {
            let rest = self.clone().timeout(deadline.saturating_duration_since(Instant::now()));
            upload = rest.upload_once(module, deadline).await?;
        }
        Ok(Upload { operation: Self::success(upload.operation)?, ..upload })
    }

    /// Whether the node that took a module has failed before another had a copy.
    async fn is_stranded(&self, plugin: &v1::PluginInfo) -> Result<bool> {
        let (plugins, nodes) = (self.plugins().await?, self.cluster().await?.nodes);
        let is_up = |id: &String| nodes.iter().any(|it| it.node_id == *id && it.state == "up");
        let known = plugins.iter().find(|known| known.sha256 == plugin.sha256);
        Ok(known.is_some_and(|known| !known.refusals.is_empty() && !known.nodes.iter().any(is_up)))
    }

    async fn upload_once(&self, module: Bytes, deadline: Instant) -> Result<Upload> {
        let request = message!(v1::UploadPluginRequest {
            module,
            timeout_ms: poll_ms(self.timeout),
            request_id: crate::identity::unique(),
        });
        let upload = |channel: Connection, request| async move {
            admin(channel).upload_plugin(request).await
        };
        // A large module takes a while to compile.
        let time = self.timeout.min(super::once::RETRIED_WITHIN);
        let call = self.cluster.call_probing(Probe::Patient, time, request, upload);
        let answer = call.await?.answer;
        let missing = || Error::BadResponse { message: "without the plugin".to_owned() };
        let plugin = answer.plugin.ok_or_else(missing)?;
        let operation = operation_in(answer.operation)?;
        let operation = self.until_ended(operation, deadline).await?;
        Ok(Upload { plugin, operation, breaks: answer.breaks })
    }

    /// The log lines of the keyspace's plugin that one node has kept, with the key and the method of their
    /// calls. The node is chosen as for [`Admin::log_level`].
    pub async fn call_log(&self, request: v1::CallLogRequest) -> Result<v1::CallLogResponse> {
        let ask = |channel, request| async move { CallLogClient::new(channel).list(request).await };
        Ok(self.cluster.call(request, ask).await?.answer)
    }

    /// All plugins that the cluster knows, the nodes that have them, and the shards that run them.
    pub async fn plugins(&self) -> Result<Vec<v1::PluginView>> {
        Ok(self.plugin_details().await?.into_iter().map(|details| details.view).collect())
    }

    /// The same, with the declarations of their modules.
    pub async fn plugin_details(&self) -> Result<Vec<PluginDetails>> {
        let list = |channel: Connection, request| async move {
            admin(channel).list_plugins(request).await
        };
        let v1::ListPluginsResponse { plugins, mut manifests, .. } =
            self.cluster.call(v1::ListPluginsRequest::default(), list).await?.answer;
        let details =
            |view: v1::PluginView| PluginDetails { manifest: manifests.remove(&view.sha256), view };
        Ok(plugins.into_iter().map(details).collect())
    }

    /// Deletes a plugin from the cluster.
    ///
    /// # Errors
    /// [`Error::Conflict`] if it is a shard's current or previous plugin.
    pub async fn delete_plugin(&self, name: &str, version: &str) -> Result<()> {
        let delete = |channel: Connection, request| async move {
            admin(channel).delete_plugin(request).await
        };
        let (name, version) = (name.to_owned(), version.to_owned());
        self.once(message!(v1::DeletePluginRequest { name, version }), delete).await?;
        Ok(())
    }
}
