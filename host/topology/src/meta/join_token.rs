//! Join tokens: each admits one data folder under one node id, once.
//!
//! Meta knows only a token's hash. Invariants:
//! - A node id has one token at most: a new one replaces it.
//! - A token is spent by the command that records the node, or not at all.
//! - A spent token admits only a repetition of that command, which changes nothing.

use bytes::Bytes;
use prost::Message;

use super::{
    command::{MetaError, PutNode},
    node::FolderId,
    state::MetaState,
};

/// Tokens that have not expired, spent or not. Every node's copy of meta has them all.
pub const MAX_JOIN_TOKENS: usize = 1024;

/// A token on record.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct JoinToken {
    /// SHA-256 of its text.
    #[prost(bytes = "bytes", tag = "1")]
    pub hash: Bytes,
    /// By meta's replicated time, in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub expires_ms: u64,
    /// Whether a node has joined with it.
    #[prost(bool, tag = "3")]
    pub is_spent: bool,
    /// The number of that node's data folder.
    #[prost(uint64, tag = "4")]
    pub folder: u64,
}

/// See [`Change::PutJoinToken`](super::Change::PutJoinToken).
#[derive(Clone, PartialEq, Message)]
pub struct PutJoinToken {
    /// The id that it admits.
    #[prost(string, tag = "1")]
    pub node: String,
    /// SHA-256 of its text.
    #[prost(bytes = "bytes", tag = "2")]
    pub hash: Bytes,
    /// Counted from the time of the command's entry.
    #[prost(uint64, tag = "3")]
    pub valid_for_ms: u64,
}

/// See [`Change::SpendJoinToken`](super::Change::SpendJoinToken).
#[derive(Clone, PartialEq, Message)]
pub struct SpendJoinToken {
    /// The node that joins.
    #[prost(message, required, tag = "1")]
    pub put: PutNode,
    /// SHA-256 of the token that it has shown.
    #[prost(bytes = "bytes", tag = "2")]
    pub hash: Bytes,
}

impl PutJoinToken {
    pub(super) fn apply(self, state: &mut MetaState, now_ms: u64) -> Result<bool, MetaError> {
        let PutJoinToken { node, hash, valid_for_ms } = self;
        if state.join_tokens.get(&node).is_some_and(|known| known.hash == hash) {
            // A repeated command must not make a spent token new.
            return Ok(false);
        }
        let others = state.join_tokens.iter().filter(|(id, _)| **id != node);
        if others.filter(|(_, token)| now_ms < token.expires_ms).count() >= MAX_JOIN_TOKENS {
            return Err(MetaError::Conflict(format!(
                "the cluster has {MAX_JOIN_TOKENS} join tokens, and keeps no more: wait until some \
                 have expired"
            )));
        }
        let expires_ms = now_ms.saturating_add(valid_for_ms);
        state.join_tokens.insert(node, JoinToken { hash, expires_ms, ..JoinToken::default() });
        Ok(true)
    }
}

impl SpendJoinToken {
    /// Checks the token against a state at replicated time `now_ms`.
    ///
    /// # Errors
    /// If it is not the token of this node id, has expired, or was spent on another join.
    pub fn check(&self, state: &MetaState, now_ms: u64) -> Result<(), MetaError> {
        let PutNode { node, address, folder, .. } = &self.put;
        let is_on_record = state.nodes.get(node).is_some_and(|known| {
            known.folder == FolderId::from_wire(*folder) && known.address == *address
        });
        let fault = match state.join_tokens.get(node).filter(|token| token.hash == self.hash) {
            None => "is not known: it is mistyped, has expired, was replaced, or is for another id",
            Some(token) if token.is_spent && !(token.folder == *folder && is_on_record) => {
                "was already used"
            }
            Some(token) if now_ms >= token.expires_ms => "has expired",
            Some(_) => return Ok(()),
        };
        Err(MetaError::Conflict(format!(
            "the join token of node {node} {fault}; make a new one with `raft-kv-client node token \
             {node}`"
        )))
    }

    pub(super) fn apply(self, state: &mut MetaState, now_ms: u64) -> Result<bool, MetaError> {
        self.check(state, now_ms)?;
        let (node, folder) = (self.put.node.clone(), self.put.folder);
        let is_news = state.put_node(self.put)?;
        let token = state.join_tokens.get_mut(&node).expect("the token was checked");
        token.folder = folder;
        Ok(!std::mem::replace(&mut token.is_spent, true) || is_news)
    }
}

/// Removes the tokens that have expired.
pub(super) fn remove_expired(state: &mut MetaState, now_ms: u64) {
    state.join_tokens.retain(|_, token| now_ms < token.expires_ms);
}
