//! Join tokens.

use std::{fmt, time::Duration};

use raft_kv_proto::{message, v1};

use super::Admin;
use crate::{
    error::{Error, Result},
    rpc::admin,
};

/// A token with which a node can join once. `Debug` does not show the secret.
#[derive(Clone)]
#[non_exhaustive]
pub struct JoinToken {
    /// The value for `raft-kv --join-token`. The cluster keeps only its hash.
    pub secret: String,
    /// The time until it expires.
    pub valid_for: Duration,
    /// The id is that of a member. A node that joins with the token takes its place, and its
    /// replicas are rebuilt.
    pub replaces_member: bool,
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("JoinToken")
            .field("valid_for", &self.valid_for)
            .field("replaces_member", &self.replaces_member)
            .finish_non_exhaustive()
    }
}

impl Admin {
    /// Makes a token with which a node of this id can join once within `valid_for`, which is at most
    /// 7 days. It replaces the id's earlier token.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the cluster has too many tokens.
    pub async fn create_join_token(&self, node: &str, valid_for: Duration) -> Result<JoinToken> {
        // 0 would select the node's default.
        let valid_for_ms = u64::try_from(valid_for.as_millis()).unwrap_or(u64::MAX).max(1);
        let request =
            message!(v1::CreateJoinTokenRequest { node_id: node.to_owned(), valid_for_ms });
        let create =
            |channel, request| async move { admin(channel).create_join_token(request).await };
        let made = match self.once(request.clone(), create).await {
            // The first secret was lost with its answer, so nobody has the token that this replaces.
            Err(Error::AnswerNotKept { .. }) => self.once(request, create).await?,
            made => made?,
        };
        Ok(JoinToken {
            secret: made.token,
            valid_for: Duration::from_millis(made.valid_for_ms),
            replaces_member: made.replaces_member,
        })
    }
}
