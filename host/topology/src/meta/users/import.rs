//! Imports: the users of a file or a backup, in one command.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;

use super::{ClusterUser, UserToken, Users};
use crate::meta::{MetaError, begin::conflict};

/// The users that a refusal names.
const MAX_NAMED: usize = 10;

/// Adds users and tombstones. The other users stay.
#[derive(Clone, PartialEq, Message)]
pub struct ImportUsers {
    /// Meta fills in the ids and creation times of tokens that have none.
    #[prost(btree_map = "string, message", tag = "1")]
    pub users: BTreeMap<String, ClusterUser>,
    /// These get a tombstone, unless the cluster has such a user.
    #[prost(string, repeated, tag = "2")]
    pub removed: Vec<String>,
    /// Whether it may undo changes of the cluster's users.
    #[prost(bool, tag = "3")]
    pub replace: bool,
    /// The version of the users that its report was made for. It is refused at any other.
    #[prost(uint64, optional, tag = "4")]
    pub tried_at: Option<u64>,
}

/// What an import does to one of its users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ImportEffect {
    Unchanged = 0,
    Added = 1,
    Replaced = 2,
    /// It had been removed.
    BroughtBack = 3,
}

impl Users {
    /// What the import of a user would do.
    pub fn effect_of_import(&self, name: &str, user: &ClusterUser) -> ImportEffect {
        fn tokens(user: &ClusterUser) -> BTreeSet<(&[u8], u64)> {
            user.tokens.iter().map(|token| (&token.hash[..], token.expires_ms)).collect()
        }
        let is_same = |known: &ClusterUser| {
            tokens(known) == tokens(user) && known.without_tokens() == user.without_tokens()
        };
        match self.get(name) {
            Some(known) if is_same(known) => ImportEffect::Unchanged,
            Some(_) => ImportEffect::Replaced,
            None if self.rules(name) => ImportEffect::BroughtBack,
            None => ImportEffect::Added,
        }
    }

    pub(super) fn import(&mut self, import: &ImportUsers, now_ms: u64) -> Result<(), MetaError> {
        if import.tried_at.is_some_and(|version| version != self.version) {
            let message = "nothing was imported, because the users changed meanwhile: try again";
            return conflict(message.to_owned());
        }
        let mut undone = Vec::new();
        for (name, user) in &import.users {
            match self.effect_of_import(name, user) {
                ImportEffect::Unchanged => continue,
                ImportEffect::Added => {}
                ImportEffect::Replaced => undone.push(format!("{name} differs")),
                ImportEffect::BroughtBack => undone.push(format!("{name} was removed")),
            }
            self.put_imported(name, user, now_ms);
        }
        if !undone.is_empty() && !import.replace {
            if undone.len() > MAX_NAMED {
                let more = undone.split_off(MAX_NAMED).len();
                undone.push(format!("and {more} more"));
            }
            return conflict(format!(
                "nothing was imported, because that would undo changes of the cluster's users \
                 ({}): leave them out, or import with --replace (in the API, `replace`)",
                undone.join(", ")
            ));
        }
        let version = self.version;
        for name in &import.removed {
            if !self.rules(name) {
                let row = self.row_mut(name);
                (row.was_imported, row.removed_after) = (true, version);
            }
        }
        Ok(())
    }

    /// A known token keeps its id. Another keeps the id that it comes with, unless that was given before.
    fn put_imported(&mut self, name: &str, imported: &ClusterUser, now_ms: u64) {
        let row = self.row_mut(name);
        let (known, mut user) = (row.user.take().unwrap_or_default(), imported.without_tokens());
        for token in &imported.tokens {
            let kept = known.token(&token.hash).cloned().unwrap_or_else(|| {
                row.last_token = token.id.max(row.last_token.saturating_add(1));
                let created_ms = if token.created_ms == 0 { now_ms } else { token.created_ms };
                // A slice would keep the whole command in memory.
                let hash = Bytes::copy_from_slice(&token.hash);
                UserToken { id: row.last_token, hash, created_ms, expires_ms: 0 }
            });
            user.tokens.push(UserToken { expires_ms: token.expires_ms, ..kept });
        }
        (row.user, row.was_imported, row.removed_after) = (Some(user), true, 0);
    }
}
