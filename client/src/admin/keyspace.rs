//! Keyspace administration. These calls take a keyspace's name, and ignore the client's selection.

use std::collections::BTreeSet;

use raft_kv_proto::{keyspace::EventMode, message, v1};

use super::{Activation, Admin, Change, operation_in, poll_ms};
use crate::{
    call::Probe,
    error::{Error, Result},
    keyspace::check_name,
    rpc::admin,
    value::IntoBytes,
    views::{ClusterKeyspace, ClusterOperation},
};

/// A keyspace to create.
///
/// ```no_run
/// use raft_kv_client::{NewKeyspace, RaftKVClient};
///
/// # async fn example(client: RaftKVClient) -> Result<(), raft_kv_client::Error> {
/// client.admin().create_keyspace(NewKeyspace::new("sessions").max_bytes(1 << 30)).await?;
/// client.keyspace("sessions").put("ada", "signed in").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "it does nothing until it is given to `Admin::create_keyspace`"]
pub struct NewKeyspace(v1::CreateKeyspaceRequest);

impl NewKeyspace {
    /// A key-value store without quotas. A name has 1 to 48 lower-case letters, digits, `-` and
    /// `_`, and begins with a letter or a digit.
    pub fn new(name: impl Into<String>) -> Self {
        Self(message!(v1::CreateKeyspaceRequest { keyspace: name.into() }))
    }

    /// Sets the plugin: an uploaded one, or one that ships with the node; `kv` unless set.
    pub fn plugin(mut self, plugin: impl Into<String>) -> Self {
        self.0.plugin = plugin.into();
        self
    }

    /// Sets the plugin's version; the highest unless set.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.0.version = version.into();
        self
    }

    /// Sets the number of slots, which never changes; unless set 16, or one for each shard if that
    /// is more. With one slot an atomic batch takes any keys, but the shard cannot be split.
    pub fn slots(mut self, slots: u32) -> Self {
        self.0.slots = slots;
        self
    }

    /// Sets the initial number of shards; 1 unless set.
    pub fn shards(mut self, shards: u32) -> Self {
        self.0.shards = shards;
        self
    }

    /// Sets the configuration that the plugin can read, at most 4 KiB.
    pub fn config(mut self, config: impl IntoBytes) -> Self {
        self.0.config = config.into_bytes();
        self
    }

    /// Sets the fuel for each command; the cluster's default unless set.
    pub fn fuel(mut self, fuel: u64) -> Self {
        self.0.fuel = fuel;
        self
    }

    /// Sets the memory of a plugin instance; the cluster's default unless set.
    pub fn memory_bytes(mut self, memory_bytes: u64) -> Self {
        self.0.memory_bytes = memory_bytes;
        self
    }

    /// As [`Quota::max_rate`].
    pub fn max_rate(mut self, max_rate: u64) -> Self {
        self.0.max_rate = max_rate;
        self
    }

    /// As [`Quota::max_bytes`].
    pub fn max_bytes(mut self, max_bytes: u64) -> Self {
        self.0.max_bytes = max_bytes;
        self
    }

    /// As [`Quota::events`]; [`EventMode::Values`] unless set.
    pub fn events(mut self, events: EventMode) -> Self {
        self.0.events = Some(events.name().to_owned());
        self
    }

    /// Sets whether those who could use a deleted keyspace of this name can use this one; not unless set.
    pub fn keep_access(mut self, keep_access: bool) -> Self {
        self.0.keep_access = keep_access;
        self
    }

    /// For a restore: names a Raft group of the backup, which is of this cluster and of this name. The roles
    /// of the deleted keyspace are kept if the backup is of that one.
    pub fn restores(mut self, group: u64) -> Self {
        self.0.restored_group = group;
        self
    }
}

/// The result of [`Admin::create_keyspace`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct CreatedKeyspace {
    /// The operation, which is done.
    pub operation: ClusterOperation,
    /// Human-readable warnings, such as about users who already have roles under this name.
    pub warnings: Vec<String>,
}

/// A change of a keyspace's quotas. Those that are not set stay as they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use = "it does nothing until it is given to `Admin::set_keyspace_quota`"]
pub struct Quota {
    max_rate: Option<u64>,
    max_bytes: Option<u64>,
    events: Option<EventMode>,
}

impl Quota {
    /// Changes nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the operations a second that each node accepts for the keyspace; 0 for no limit.
    pub fn max_rate(self, max_rate: u64) -> Self {
        Self { max_rate: Some(max_rate), ..self }
    }

    /// Sets the estimated size above which writes fail with [`Error::QuotaExceeded`]; 0 for no limit.
    pub fn max_bytes(self, max_bytes: u64) -> Self {
        Self { max_bytes: Some(max_bytes), ..self }
    }

    /// Sets the part of the keyspace's events that nodes keep for watches.
    pub fn events(self, events: EventMode) -> Self {
        Self { events: Some(events), ..self }
    }
}

impl Admin {
    /// Creates a keyspace, and waits until it serves.
    ///
    /// # Errors
    /// As [`Admin::change`]; [`Error::Conflict`] if the name is taken.
    pub async fn create_keyspace(&self, keyspace: NewKeyspace) -> Result<CreatedKeyspace> {
        let (deadline, name) = (self.deadline(), keyspace.0.keyspace.clone());
        check_name(&name)?;
        let request = message!(v1::CreateKeyspaceRequest {
            timeout_ms: poll_ms(self.timeout),
            request_id: crate::identity::unique(),
            ..keyspace.0
        });
        let create =
            |channel, request| async move { admin(channel).create_keyspace(request).await };
        // A plugin that ships with the node may have to be compiled first.
        let time = self.timeout.min(super::once::RETRIED_WITHIN);
        let called = self.cluster.call_probing(Probe::Patient, time, request, create).await;
        let v1::CreateKeyspaceResponse { operation, warnings, .. } = called?.answer;
        self.handles.forget(&name);
        let operation = Self::success(self.until_ended(operation_in(operation)?, deadline).await?)?;
        Ok(CreatedKeyspace { operation, warnings })
    }

    /// Deletes a keyspace, and waits until its name is free. One that holds data requires `force`.
    ///
    /// # Errors
    /// As [`Admin::change`].
    pub async fn delete_keyspace(&self, name: &str, force: bool) -> Result<ClusterOperation> {
        check_name(name)?;
        let ended = self.change(Change::DeleteKeyspace { keyspace: name.to_owned(), force }).await;
        self.handles.forget(name);
        ended
    }

    /// All keyspaces, including `default`.
    pub async fn keyspaces(&self) -> Result<Vec<ClusterKeyspace>> {
        self.list_keyspaces("").await
    }

    /// One keyspace.
    pub async fn keyspace(&self, name: &str) -> Result<ClusterKeyspace> {
        check_name(name)?;
        let missing = || Error::BadResponse { message: "without the keyspace".to_owned() };
        self.list_keyspaces(name).await?.pop().ok_or_else(missing)
    }

    async fn list_keyspaces(&self, name: &str) -> Result<Vec<ClusterKeyspace>> {
        let request =
            message!(v1::ListKeyspacesRequest { keyspace: name.to_owned(), linearizable: false });
        let list = |channel, request| async move { admin(channel).list_keyspaces(request).await };
        let answer = self.cluster.call(request, list).await?.answer;
        Ok(answer.keyspaces.into_iter().map(ClusterKeyspace::from).collect())
    }

    /// Changes a keyspace's quotas.
    pub async fn set_keyspace_quota(&self, name: &str, quota: Quota) -> Result<()> {
        check_name(name)?;
        let (keyspace, Quota { max_rate, max_bytes, events }) = (name.to_owned(), quota);
        let events = events.map(|mode| mode.name().to_owned());
        let request =
            message!(v1::SetKeyspaceQuotaRequest { keyspace, max_rate, max_bytes, events });
        let set =
            |channel, request| async move { admin(channel).set_keyspace_quota(request).await };
        self.once(request, set).await.map(drop)
    }

    /// Lets the timers, workflows, messages and outside calls of a restored keyspace run again. Says whether it was
    /// paused. Calls that were made after its backup are made again, with their old idempotency keys.
    pub async fn resume_keyspace(&self, name: &str) -> Result<bool> {
        check_name(name)?;
        let request = message!(v1::ResumeKeyspaceRequest { keyspace: name.to_owned() });
        let ask = |channel, request| async move { admin(channel).resume_keyspace(request).await };
        Ok(self.once(request, ask).await?.was_paused)
    }

    /// The zone that a keyspace prefers for its leaders.
    pub async fn leader_zone(&self, name: &str) -> Result<Option<String>> {
        check_name(name)?;
        let mut request = v1::GetLeaderZoneRequest::default();
        request.keyspace = name.to_owned();
        let get = |channel, request| async move { admin(channel).get_leader_zone(request).await };
        let answer = self.cluster.call(request, get).await?.answer;
        Ok(Some(answer.zone).filter(|zone| !zone.is_empty()))
    }

    /// Sets or clears the zone that a keyspace prefers for its leaders. The balancer moves them afterwards.
    pub async fn set_leader_zone(&self, name: &str, zone: Option<&str>) -> Result<()> {
        check_name(name)?;
        let zone = zone.unwrap_or_default().to_owned();
        let mut request = v1::SetLeaderZoneRequest::default();
        (request.keyspace, request.zone) = (name.to_owned(), zone);
        let set = |channel, request| async move { admin(channel).set_leader_zone(request).await };
        self.once(request, set).await.map(drop)
    }

    /// Replaces the configuration of a keyspace's plugin. It reads which plugin, version and limits
    /// the shards run, and then activates these with the new configuration.
    ///
    /// # Errors
    /// As [`Admin::change`]; [`Error::Conflict`] if the shards differ in plugin or limits.
    pub async fn configure_keyspace(
        &self,
        name: &str,
        config: impl IntoBytes,
    ) -> Result<ClusterOperation> {
        let config = config.into_bytes();
        let admin = Self { cluster: self.cluster.for_keyspace(name), ..self.clone() };
        admin.cluster.bind(self.cluster.request_timeout).await?;
        let running = running_in(&self.keyspace(name).await?, &self.plugins().await?)?;
        admin.change(Change::ActivatePlugin(running.config(config))).await
    }
}

/// The activation that leaves each shard of a keyspace with the plugin and limits that it has.
fn running_in(keyspace: &ClusterKeyspace, plugins: &[v1::PluginView]) -> Result<Activation> {
    let shards: BTreeSet<&String> = keyspace.shards.iter().collect();
    let mut running = plugins.iter().flat_map(|plugin| {
        plugin.active.iter().filter(|active| shards.contains(&active.shard)).map(|active| {
            let activation = Activation::new(&plugin.name, &plugin.version);
            (&active.shard, activation.limits(active.fuel, active.memory_bytes))
        })
    });
    let name = &keyspace.keyspace;
    let message = match running.next() {
        None => format!("keyspace {name} has no shard to configure: create one first"),
        Some((first, activation)) => match running.find(|(_, other)| *other != activation) {
            None => return Ok(activation),
            Some((other, _)) => format!(
                "the shards {first} and {other} of keyspace {name} differ in plugin or limits: \
                 give the configuration with an activation instead"
            ),
        },
    };
    Err(Error::Conflict { message })
}
