//! The keyspace that a backup is taken of, restored into or compared with.
//!
//! *Invariant:* a scope's calls carry the keyspace's id. They fail once it is deleted, whichever keyspace
//! gets its name or its slots.

mod mark;

use raft_kv_client::{
    Admin, ClusterKeyspace, ClusterShard, ClusterState, Error as ClientError, EventMode,
    OperationState, RaftKVClient,
};
use raft_kv_proto::{
    FeatureLevel,
    keyspace::DEFAULT_KEYSPACE,
    v1::{ReadShardRequest, SlotRange},
};

use crate::{
    error::{Error, Result},
    manifest::KeyspaceSettings,
    moment::Lease,
    options::Options,
    patience::{Patience, persist},
};

/// A keyspace in which each slot has an owner.
pub(crate) struct Scope {
    pub admin: Admin,
    /// It may lack the shards of other keyspaces.
    pub cluster: ClusterState,
    pub keyspace: KeyspaceSettings,
    pub slots: u32,
    /// Its setting `events`, unless that is the default.
    pub events: Option<String>,
    /// As of the look-up; false for a moment.
    pub paused: bool,
}

impl Scope {
    /// The keyspace of a client's requests.
    pub(crate) async fn of(client: &RaftKVClient, options: &Options) -> Result<Self> {
        let name = match client.keyspace_name() {
            Some(name) => name.to_owned(),
            None => persist(options, || client.current_keyspace()).await?.name,
        };
        Self::wait_for(client, &name, options).await
    }

    /// A client that names this keyspace keeps the id that it is bound to.
    pub(crate) async fn named(
        client: &RaftKVClient,
        name: &str,
        options: &Options,
    ) -> Result<Self> {
        match client.keyspace_name() == Some(name) {
            true => Self::wait_for(client, name, options).await,
            false => Self::wait_for(&client.keyspace(name), name, options).await,
        }
    }

    /// The client's keyspace, once it is no longer being created.
    async fn wait_for(client: &RaftKVClient, name: &str, options: &Options) -> Result<Self> {
        let mut patience = Patience::new(options);
        loop {
            match Self::look_up(client, name).await {
                Ok(scope) => return Ok(scope),
                Err(error) => patience.after(error).await?,
            }
        }
    }

    /// [`Scope::named`], or none if there is no such keyspace.
    pub(crate) async fn find(
        client: &RaftKVClient,
        name: &str,
        options: &Options,
    ) -> Result<Option<Self>> {
        match Self::named(client, name, options).await {
            Err(Error::Cluster(ClientError::NotFound { .. })) => Ok(None),
            found => found.map(Some),
        }
    }

    async fn look_up(client: &RaftKVClient, name: &str) -> Result<Self> {
        let admin = client.admin();
        let cluster = supported(admin.cluster_for(name).await?)?;
        let found = admin.keyspace(name).await?;
        // Ids rise, so a lower one comes from a node that is behind.
        if found.state != "serving" || found.id < client.current_keyspace().await?.id {
            let message = format!("keyspace {name} is being created or deleted");
            return Err(ClientError::Unavailable { message }.into());
        }
        if found.id > client.current_keyspace().await?.id {
            // After a refused call, `client.keyspace(name)` gives a new handle.
            drop(admin.read_shard(ReadShardRequest::default()).await);
            return Err(Error::Refused(format!(
                "this client's keyspace {name} was deleted, and another one has its name: select \
                 the keyspace again to use that one"
            )));
        }
        check_owned(&cluster, name, &found.unowned_slots)?;
        let (max_rate, max_bytes) = (found.max_rate, found.max_bytes);
        let keyspace = KeyspaceSettings { name: name.to_owned(), max_rate, max_bytes };
        let events = unless_default(found.events);
        Ok(Scope { admin, cluster, keyspace, slots: found.slots, events, paused: found.paused })
    }

    /// A keyspace with the settings that it had at a moment. Its shards are not those of the moment.
    pub(crate) async fn of_moment(lease: &Lease, options: &Options) -> Result<Self> {
        let (admin, info) = (lease.reader.clone(), &lease.info);
        let cluster = persist(options, || admin.cluster_for(lease.keyspace())).await?;
        let (max_rate, max_bytes) = (info.max_rate, info.max_bytes);
        let keyspace = KeyspaceSettings { name: info.keyspace.clone(), max_rate, max_bytes };
        let events = unless_default(info.events.clone());
        Ok(Scope { admin, cluster, keyspace, slots: info.slots, events, paused: false })
    }

    pub(crate) fn is_default(&self) -> bool {
        self.keyspace.name == DEFAULT_KEYSPACE
    }

    /// Its shards, as of the look-up.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &ClusterShard> {
        self.cluster.shards.iter().filter(|shard| shard.keyspace == self.keyspace.name)
    }
}

pub(crate) fn unless_default(events: String) -> Option<String> {
    Some(events)
        .filter(|mode| mode.parse().is_ok_and(|mode: EventMode| mode != EventMode::default()))
}

/// The names of the keyspaces that serve, in order, confirmed by the meta group.
pub(crate) async fn confirmed_names(
    client: &RaftKVClient,
    options: &Options,
) -> Result<Vec<String>> {
    let admin = client.admin();
    persist(options, || admin.keyspaces_linearizable()).await.map(serving_names)
}

fn serving_names(all: Vec<ClusterKeyspace>) -> Vec<String> {
    let serving = all.into_iter().filter(|keyspace| keyspace.state == "serving");
    let mut names: Vec<String> = serving.map(|keyspace| keyspace.keyspace).collect();
    names.sort_unstable();
    names
}

/// Refuses a cluster whose nodes may ignore parts of a request, so that a backup would lack data.
pub(crate) fn supported(cluster: ClusterState) -> Result<ClusterState> {
    let (level, least) = (level_of(&cluster), FeatureLevel::SAFETY);
    if level < least {
        return Err(Error::Refused(format!(
            "the cluster is at feature level {level}, and this program requires level {least}: upgrade \
             all nodes to 0.3.0 or later and run `raft-kv-client cluster raise-level`, or use the \
             program of the cluster's release"
        )));
    }
    Ok(cluster)
}

pub(crate) fn level_of(cluster: &ClusterState) -> FeatureLevel {
    FeatureLevel::from_wire(cluster.level.as_ref().map_or(0, |status| status.level))
}

/// The beginning of a command line that acts on a keyspace, for advice.
pub(crate) fn program_for(keyspace: &str) -> String {
    match keyspace {
        DEFAULT_KEYSPACE => "raft-kv-client".to_owned(),
        name => format!("raft-kv-client --keyspace {name}"),
    }
}

fn check_owned(cluster: &ClusterState, keyspace: &str, unowned: &[SlotRange]) -> Result<()> {
    // The cluster may hear of a split's parent before its child.
    let is_changing = cluster.operations.iter().any(|known| known.state == OperationState::Running);
    match unowned.first() {
        Some(SlotRange { start, end, .. }) if !is_changing => Err(Error::Refused(format!(
            "no shard owns slots {start}..{end}: create one with `{} shard create`",
            program_for(keyspace)
        ))),
        _ => Ok(()),
    }
}
