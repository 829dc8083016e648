//! Finds a keyspace that the routing table lacks. Another node may just have created it, so only
//! meta can say that it does not exist.

use std::time::Duration;

use raft_kv_topology::meta::KeyspaceState;
use tokio::time::timeout;

use super::RequestRouter;
use crate::{KeyspaceId, ServiceError};

/// How long binding a client waits for meta before it uses the local table. Shards must serve
/// without meta.
const BINDING_PATIENCE: Duration = Duration::from_millis(750);

impl RequestRouter {
    /// The keyspace that serves under a name now. It must have the `expected` id, if there is one.
    pub async fn find_keyspace(
        &self,
        name: &str,
        expected: Option<KeyspaceId>,
    ) -> Result<KeyspaceId, ServiceError> {
        self.meta_client.catch_up_with_meta().await?;
        let state = self.meta.copy().keyspace_named(name).map(|entry| entry.state);
        let message = match (self.routing.keyspace_named(name), expected, state) {
            (Some(id), Some(expected), _) if id != expected => format!(
                "the request is for the keyspace with id {}, and keyspace {name} has id {}: it was \
                 deleted and created again, or is another one",
                expected.0, id.0
            ),
            (Some(id), ..) => return Ok(id),
            (.., Ok(KeyspaceState::Deleting)) => format!("keyspace {name} is being deleted"),
            (.., Ok(_)) => format!("keyspace {name} is still being created: wait for that"),
            (.., Err(_)) => {
                format!("there is no keyspace {name}: `raft-kv-client keyspace list` shows all")
            }
        };
        self.admission.admitted(Err(ServiceError::NoKeyspace { name: name.to_owned(), message }))
    }

    /// Confirms the keyspace for a new client, whose name this node knows as `known`. The binding
    /// lasts, so a node that missed a deletion must not make it from its own table.
    pub async fn confirm_keyspace(
        &self,
        name: &str,
        known: KeyspaceId,
    ) -> Result<KeyspaceId, ServiceError> {
        _ = timeout(BINDING_PATIENCE, self.meta_client.ask_meta()).await;
        match self.routing.keyspace_named(name) {
            Some(id) if id == known => Ok(id),
            _ => self.find_keyspace(name, None).await,
        }
    }
}
