//! Join tokens: making one, and the proof that a joining node has to show.

use std::time::Duration;

use bytes::Bytes;
use raft_kv_topology::meta::{
    Change, META_NAME, PutJoinToken, PutNode, SpendJoinToken, check_node_id,
};
use rand::Rng;
use serde::Serialize;
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use super::JoinFront;
use crate::{ServiceError, meta_client::AdminCall};

const DEFAULT_VALIDITY: Duration = Duration::from_secs(3600);
const LONGEST_VALIDITY: Duration = Duration::from_secs(7 * 86_400);
/// Distinguishes a join token from a user's token, for people and secret scanners.
const PREFIX: &str = "rkvjoin_";
/// Time allowed for a node to learn of a token just created on another node.
const KNOWN_WITHIN: Duration = Duration::from_secs(2);

/// A new join token.
#[derive(Serialize, utoipa::ToSchema)]
pub struct NewJoinToken {
    /// The secret for `raft-kv --join-token`. The cluster keeps only its hash.
    pub token: String,
    /// The time until it expires.
    pub valid_for_ms: u64,
    /// The id is that of a member. A node that joins with the token takes its place.
    pub replaces_member: bool,
}

/// The proof of a node that asks to join, and whether it needs one.
pub struct JoinProof<'a> {
    /// The node id in its certificate, if it has one of the peers' CA.
    pub certified_id: Option<&'a str>,
    /// Whether this node refuses a join without a certificate or a token.
    pub is_required: bool,
}

fn hash_of(token: &str) -> Bytes {
    Bytes::copy_from_slice(&Sha256::digest(token.trim()))
}

impl JoinFront {
    /// Makes a token with which a node of this id can join once, by default within an hour.
    ///
    /// # Errors
    /// If the id or the time is invalid, or the cluster has too many tokens.
    /// A retry leaves the first token valid, and gets [`ServiceError::AnswerNotKept`].
    pub async fn create_join_token(
        &self,
        node: String,
        valid_for: Option<Duration>,
    ) -> Result<NewJoinToken, ServiceError> {
        check_node_id(&node).map_err(|message| {
            ServiceError::invalid("node_id", "an id", &format!("node_id {message}"))
        })?;
        let valid_for = valid_for.unwrap_or(DEFAULT_VALIDITY);
        if !(Duration::from_millis(1)..=LONGEST_VALIDITY).contains(&valid_for) {
            let message = "a join token has to be valid for at least 1ms and at most 7d";
            return Err(ServiceError::invalid("valid_for", "1ms to 7d", message));
        }
        let mut secret = [0; 32];
        // The thread's generator is cryptographic, and seeded by the system.
        rand::rng().fill_bytes(&mut secret);
        let token = format!("{PREFIX}{}", hex::encode(secret));
        let replaces_member = self.meta.copy().nodes.get(&node).is_some_and(|n| n.folder.is_some());
        let valid_for_ms = valid_for.as_millis() as u64;
        let call = AdminCall::new(
            &self.meta_client,
            "join token",
            &[node.as_bytes(), &valid_for_ms.to_le_bytes()],
        );
        let hash = hash_of(&token);
        let put = Change::PutJoinToken(PutJoinToken { node, hash: hash.clone(), valid_for_ms });
        let (_, first_hash) = call.commit(Ok((put, hash.clone()))).await?;
        if first_hash != hash {
            return Err(ServiceError::AnswerNotKept);
        }
        Ok(NewJoinToken { token, valid_for_ms, replaces_member })
    }

    /// The command that records a joining node, if its certificate or token admits it. An empty token is none.
    pub(super) async fn admit_node(
        &self,
        put: PutNode,
        token: &str,
        proof: JoinProof<'_>,
    ) -> Result<Change, ServiceError> {
        let node = &put.node;
        // This only chooses the proof. The copy may lag, so meta decides whether a certificate suffices.
        let was_removed = put.joins && self.meta.copy().removed_nodes.contains_key(node);
        let message = match proof.certified_id {
            Some(id) if id != node => {
                format!("node {node} has the certificate of node {id}: give it its own")
            }
            Some(_) if token.is_empty() || !was_removed => {
                return Ok(Change::PutNode(PutNode { by_certificate: true, ..put }));
            }
            _ if !token.is_empty() => {
                let spend = SpendJoinToken { put, hash: hash_of(token) };
                self.check_join_token(&spend).await?;
                return Ok(Change::SpendJoinToken(spend));
            }
            _ if !proof.is_required => return Ok(Change::PutNode(put)),
            _ => format!(
                "node {node} requires a join token or a node's certificate to join this cluster: make \
                 a token with `raft-kv-client node token {node}`, and start the node with --join-token"
            ),
        };
        Err(ServiceError::Conflict { message })
    }

    /// Checks a token against this node's copy of meta, so that a stranger adds nothing to meta's log.
    /// Meta checks it again, and by its own time.
    async fn check_join_token(&self, spend: &SpendJoinToken) -> Result<(), ServiceError> {
        let mut copies = self.meta.subscribe();
        let node = &spend.put.node;
        let known = copies
            .wait_for(|copy| copy.join_tokens.get(node).is_some_and(|t| t.hash == spend.hash));
        if timeout(KNOWN_WITHIN, known).await.is_err() && !self.meta.has_heard_of_changes() {
            let reason = "this node has not heard of the cluster's join tokens yet".to_owned();
            return Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason });
        }
        Ok(spend.check(&self.meta.copy(), 0)?)
    }
}
