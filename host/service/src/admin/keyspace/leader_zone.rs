//! The zone that a keyspace prefers for its leaders.
//!
//! A change first reads from a majority of the nodes and then writes to one, so it supersedes every
//! change that was acknowledged before.

use raft_kv_topology::{KeyspaceId, check_zone, meta::META_NAME};

use super::{KeyspaceFront, check_name};
use crate::{ServiceError, meta_client::AdminCall};

impl KeyspaceFront {
    /// The zone that a keyspace prefers for its leaders, as far as this node knows.
    ///
    /// # Errors
    /// If there is no such keyspace.
    pub async fn leader_zone(&self, keyspace: &str) -> Result<Option<String>, ServiceError> {
        self.meta_client.catch_up_briefly().await;
        let id = self.id_of_keyspace(keyspace)?;
        Ok(self.zones.learn_zones().await.leader_zone(id).map(str::to_owned))
    }

    /// Sets or clears the zone that a keyspace prefers for its leaders.
    ///
    /// # Errors
    /// If there is no such keyspace, no node is in the zone, or no majority of the nodes stores it.
    pub async fn set_leader_zone(
        &self,
        keyspace: &str,
        zone: Option<&str>,
    ) -> Result<(), ServiceError> {
        let invalid = |message: String| ServiceError::invalid("zone", "a node's zone", &message);
        zone.map(check_zone).transpose().map_err(invalid)?;
        let set = async {
            self.confirm_keyspaces().await?;
            let id = self.id_of_keyspace(keyspace)?;
            let unavailable =
                |reason| ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason };
            self.zones.share_zones().await.map_err(unavailable)?;
            if let Some(zone) = zone.filter(|zone| !self.meta.zones().names().contains(zone)) {
                return Err(invalid(format!(
                    "no node is in zone {zone}: `raft-kv-client status` lists the zones, and \
                     `raft-kv --zone` sets a node's"
                )));
            }
            let now_ms = self.routing.unix_ms();
            self.meta.zone_store.change(|zones| zones.set_leader_zone(id, zone, now_ms));
            self.zones.share_zones().await.map_err(|reason| ServiceError::OutcomeUnknown { reason })
        };
        let call = AdminCall::new(
            &self.meta_client,
            "leader zone",
            &[keyspace.as_bytes(), zone.unwrap_or_default().as_bytes()],
        );
        call.perform(Ok(()), |()| set).await
    }

    fn id_of_keyspace(&self, name: &str) -> Result<KeyspaceId, ServiceError> {
        check_name(name)?;
        Ok(self.meta.copy().keyspace_named(name)?.keyspace.id)
    }
}
