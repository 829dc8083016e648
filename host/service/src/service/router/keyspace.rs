//! Finds a keyspace that the routing table lacks. Another node may just have created it, so only
//! meta can say that it does not exist.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};

use super::RequestRouter;
use crate::{
    meta::{Change, KeyspaceState, META_NAME, Observe},
    service::{KeyspaceId, ServiceError},
};

/// Minimum interval between lookups in meta. Each costs an entry in its log.
const INTERVAL: Duration = Duration::from_millis(50);

/// How long binding a client waits for meta before it uses the local table. Shards must serve
/// without meta.
const BINDING_PATIENCE: Duration = Duration::from_millis(750);

/// The last lookup in meta. It serves all requests that arrived before it began.
#[derive(Default)]
pub(super) struct Question {
    asked: Option<Instant>,
    is_answered: bool,
}

impl RequestRouter {
    /// The keyspace that serves under a name now. It must have the `expected` id, if there is one.
    pub async fn find_keyspace(
        &self,
        name: &str,
        expected: Option<KeyspaceId>,
    ) -> Result<KeyspaceId, ServiceError> {
        self.catch_up_with_meta().await?;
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
        _ = timeout(BINDING_PATIENCE, self.ask_meta()).await;
        match self.routing.keyspace_named(name) {
            Some(id) if id == known => Ok(id),
            _ => self.find_keyspace(name, None).await,
        }
    }

    /// Brings every change that meta has acknowledged into this node's copy and routing table.
    pub(in crate::service) async fn catch_up_with_meta(&self) -> Result<(), ServiceError> {
        if timeout(self.admission.limits.timeout, self.ask_meta()).await == Ok(true) {
            return Ok(());
        }
        let reason = "this node cannot learn which keyspaces exist: try another node".to_owned();
        Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason })
    }

    async fn ask_meta(&self) -> bool {
        let arrived = Instant::now();
        let mut last = self.question.lock().await;
        match last.asked {
            Some(asked) if last.is_answered && asked > arrived => return true,
            Some(asked) => sleep_until(asked + INTERVAL).await,
            None => {}
        }
        *last = Question { asked: Some(Instant::now()), is_answered: false };
        // It changes nothing, and its reply has meta's version.
        let reply = self.tell_meta_persistently(Change::Observe(Observe::default())).await;
        last.is_answered = reply.is_ok_and(|reply| self.meta.copy().version >= reply.version);
        self.routing.update_table();
        last.is_answered
    }
}
