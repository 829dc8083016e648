//! One user's credentials and roles.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use raft_kv_users::{Grants, Roles, TokenHash, User};

/// A token counts this much towards the limit, whatever its times are: about its size in an export.
const TOKEN_BYTES: usize = 96;

/// A user of the cluster. Its lists of names and prefixes are sorted, and have no duplicates.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct ClusterUser {
    /// The newest last. An expired one stays until the user gets a new one.
    #[prost(message, repeated, tag = "1")]
    pub tokens: Vec<UserToken>,
    /// The common names of client certificates.
    #[prost(string, repeated, tag = "2")]
    pub certificates: Vec<String>,
    #[prost(bool, tag = "3")]
    pub monitor: bool,
    #[prost(bool, tag = "4")]
    pub backup: bool,
    #[prost(bool, tag = "5")]
    pub admin: bool,
    /// The keyspace of requests that name none; empty for `default`.
    #[prost(string, tag = "6")]
    pub home: String,
    /// By the keyspaces' names, `default` among them.
    #[prost(btree_map = "string, message", tag = "7")]
    pub keyspaces: BTreeMap<String, KeyspaceRoles>,
    /// Its roles in deleted keyspaces. They allow nothing, and wait for a restore. From level 6 on.
    #[prost(btree_map = "string, message", tag = "8")]
    pub ended: BTreeMap<String, KeyspaceRoles>,
}

/// A user's roles in one keyspace.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct KeyspaceRoles {
    #[prost(string, repeated, tag = "1")]
    pub read: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub write: Vec<String>,
    #[prost(bool, tag = "3")]
    pub backup: bool,
    #[prost(bool, tag = "4")]
    pub admin: bool,
}

/// A token on record. Times are in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct UserToken {
    /// Counts the tokens of its user from 1. It tells nothing about the token.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// SHA-256 of its text.
    #[prost(bytes = "bytes", tag = "2")]
    pub hash: Bytes,
    #[prost(uint64, tag = "3")]
    pub created_ms: u64,
    /// 0 for never.
    #[prost(uint64, tag = "4")]
    pub expires_ms: u64,
}

impl UserToken {
    /// None if the hash is malformed.
    pub fn token_hash(&self) -> Option<TokenHash> {
        <[u8; 32]>::try_from(&self.hash[..]).ok().map(TokenHash::from)
    }

    /// Whether it has not expired.
    pub fn is_valid_at(&self, now_ms: u64) -> bool {
        now_ms < self.end_ms()
    }

    /// Its expiry, or the end of time.
    pub fn end_ms(&self) -> u64 {
        if self.expires_ms == 0 { u64::MAX } else { self.expires_ms }
    }
}

impl ClusterUser {
    /// Its roles and certificate names, as a file has them. The tokens are left out.
    pub fn to_file_user(&self) -> User {
        let grants = |(name, roles): (&String, &KeyspaceRoles)| {
            let [read, write] =
                [&roles.read, &roles.write].map(|all| all.iter().cloned().collect());
            (name.clone(), Grants { read, write, backup: roles.backup, admin: roles.admin })
        };
        User {
            certificates: self.certificates.iter().cloned().collect(),
            monitor: self.monitor,
            backup: self.backup,
            admin: self.admin,
            home: Some(self.home.clone()).filter(|home| !home.is_empty()),
            keyspaces: self.keyspaces.iter().map(grants).collect(),
            ..User::default()
        }
    }

    /// Its roles, prepared for checks.
    pub fn roles(&self) -> Roles {
        Roles::of(&self.to_file_user()).with_deleted(self.ended.keys().cloned())
    }

    /// Its rights that can be revoked: also the roles that a restore would bring back.
    pub fn revocable(&self) -> User {
        let mut user = self.without_tokens();
        user.grant(&ClusterUser { keyspaces: self.ended.clone(), ..Self::default() });
        user.to_file_user()
    }

    /// Its token with a hash.
    pub fn token(&self, hash: &[u8]) -> Option<&UserToken> {
        self.tokens.iter().find(|token| token.hash == hash)
    }

    /// Its roles and certificate names, with the lists in order.
    pub(super) fn without_tokens(&self) -> Self {
        let mut user = ClusterUser::default();
        user.grant(self);
        user
    }

    /// Adds another's roles and certificate names, and takes its home if it has one.
    pub(super) fn grant(&mut self, more: &Self) {
        add(&mut self.certificates, &more.certificates);
        self.monitor |= more.monitor;
        self.backup |= more.backup;
        self.admin |= more.admin;
        if !more.home.is_empty() {
            self.home.clone_from(&more.home);
        }
        for (keyspace, more) in &more.keyspaces {
            let roles = self.keyspaces.entry(keyspace.clone()).or_default();
            add(&mut roles.read, &more.read);
            add(&mut roles.write, &more.write);
            roles.backup |= more.backup;
            roles.admin |= more.admin;
        }
    }

    /// The inverse of [`ClusterUser::grant`].
    pub(super) fn revoke(&mut self, less: &Self) {
        let less = less.without_tokens();
        remove(&mut self.certificates, &less.certificates);
        self.monitor &= !less.monitor;
        self.backup &= !less.backup;
        self.admin &= !less.admin;
        if self.home == less.home {
            self.home.clear();
        }
        for (keyspace, less) in &less.keyspaces {
            for held in [&mut self.keyspaces, &mut self.ended] {
                let Some(roles) = held.get_mut(keyspace) else { continue };
                remove(&mut roles.read, &less.read);
                remove(&mut roles.write, &less.write);
                roles.backup &= !less.backup;
                roles.admin &= !less.admin;
                if *roles == KeyspaceRoles::default() {
                    held.remove(keyspace);
                }
            }
        }
    }

    /// A certificate name does not count: meta cannot know whether a valid certificate has it.
    pub(super) fn is_lasting_admin(&self) -> bool {
        self.admin && self.tokens.iter().any(|token| token.expires_ms == 0)
    }

    pub(super) fn counted_bytes(&self) -> usize {
        let tokens = prost::encoding::message::encoded_len_repeated(1, &self.tokens);
        self.encoded_len() - tokens + self.tokens.len() * TOKEN_BYTES
    }
}

fn add(list: &mut Vec<String>, more: &[String]) {
    list.extend_from_slice(more);
    list.sort_unstable();
    list.dedup();
}

fn remove(list: &mut Vec<String>, sorted: &[String]) {
    list.retain(|item| sorted.binary_search(item).is_err());
}
