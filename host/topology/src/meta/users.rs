//! The cluster's users, and the settings of authentication.
//!
//! Meta knows only the hashes of tokens. Invariants:
//! - no two users share a token or a certificate name;
//! - while authentication is required, an admin has a token that never expires;
//! - a removed user leaves a tombstone, so that the nodes go on ignoring its name in their files;
//! - the limits refuse only changes that add something.

mod change;
mod import;
mod names;
mod user;

use std::{collections::BTreeMap, sync::Arc};

use prost::Message;

use super::{
    MetaError, MetaState,
    begin::conflict,
    table::{diff, is_same},
};

pub use change::{AddUser, Configure, EditUser, RevokeToken, Rotate, UserCommand};
pub use import::{ImportEffect, ImportUsers};
pub(super) use names::UsedName;
pub use user::{ClusterUser, KeyspaceRoles, UserToken};

/// The most users, the most tombstones, and the most names of deleted keyspaces that are remembered.
pub const MAX_USERS: usize = 10_000;
/// All users, encoded. Every node has a copy, and an export has to fit gRPC's usual 4 MiB.
pub const MAX_USERS_BYTES: usize = 2 << 20;
/// The most tokens of one user.
pub const MAX_USER_TOKENS: usize = 16;

/// How the nodes check users.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct AuthSettings {
    /// Whether nodes without a users file check users too.
    #[prost(bool, tag = "1")]
    pub required: bool,
    /// A node refuses the cluster's users once its copy may be this old; 0 for the default.
    #[prost(uint64, tag = "2")]
    pub max_age_ms: u64,
}

impl AuthSettings {
    /// The `max_age_ms` that lifts the limit. A node of 0.3.0 takes it for a limit that is never reached.
    pub const NO_MAX_AGE: u64 = 1 << 48;
    /// It outlasts a restart of meta's nodes, during which shards are meant to go on serving.
    const DEFAULT_MAX_AGE_MS: u64 = 15 * 60_000;

    /// The limit on the age of a copy, if there is one.
    pub fn age_limit_ms(self) -> Option<u64> {
        match self.max_age_ms {
            0 => Some(Self::DEFAULT_MAX_AGE_MS),
            Self::NO_MAX_AGE => None,
            given => Some(given),
        }
    }
}

/// When users or their settings were last changed, or a grant was last revoked.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct AccessChange {
    /// The first version of the state that has the change; 0 if there was none since level 5.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// By meta's replicated time.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

/// A user or its tombstone, as it is stored and sent.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct UserRow {
    #[prost(message, optional, tag = "1")]
    user: Option<ClusterUser>,
    /// No token of this name ever had a higher id.
    #[prost(uint32, tag = "2")]
    last_token: u32,
    /// The name came with an import, so files probably have it.
    #[prost(bool, tag = "3")]
    was_imported: bool,
    /// The version of the users before its removal.
    #[prost(uint64, tag = "4")]
    removed_after: u64,
}

/// All users of a cluster. Clones share them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    pub(super) version: u64,
    pub(super) settings: AuthSettings,
    rows: Arc<BTreeMap<String, Arc<UserRow>>>,
    /// By the names of keyspaces. They do not count towards `version`.
    pub(super) used_names: Arc<BTreeMap<String, UsedName>>,
}

impl Users {
    /// The version of the cluster's state at the last change of a user or a setting; 0 if there was none.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The settings.
    pub fn settings(&self) -> AuthSettings {
        self.settings
    }

    /// A user by its name.
    pub fn get(&self, name: &str) -> Option<&ClusterUser> {
        self.rows.get(name)?.user.as_ref()
    }

    /// The users, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &ClusterUser)> {
        self.rows.iter().filter_map(|(name, row)| Some((name.as_str(), row.user.as_ref()?)))
    }

    /// The lifetime of a user's last token: 0 for no limit, or if the user never had a token. None if that
    /// token was revoked, since an overlap may have shortened the earlier ones.
    pub fn token_lifetime_ms(&self, name: &str) -> Option<u64> {
        let last_token = self.rows.get(name)?.last_token;
        match self.get(name)?.tokens.last() {
            Some(token) if token.expires_ms == 0 => Some(0),
            Some(token) if token.id == last_token => {
                token.expires_ms.checked_sub(token.created_ms).filter(|ms| *ms > 0)
            }
            _ => (last_token == 0).then_some(0),
        }
    }

    /// The names that have a tombstone, in order.
    pub fn removed(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().filter(|(_, row)| row.user.is_none()).map(|(name, _)| name.as_str())
    }

    /// Whether the cluster has a user of this name, or has removed one.
    pub fn rules(&self, name: &str) -> bool {
        self.rows.contains_key(name)
    }

    pub(super) fn stored(&self) -> BTreeMap<String, UserRow> {
        self.rows.iter().map(|(name, row)| (name.clone(), UserRow::clone(row))).collect()
    }

    pub(super) fn from_stored(
        version: u64,
        settings: AuthSettings,
        rows: BTreeMap<String, UserRow>,
    ) -> Self {
        let rows = rows.into_iter().map(|(name, row)| (name, Arc::new(row))).collect();
        Users { version, settings, rows: Arc::new(rows), used_names: Arc::default() }
    }

    /// Calls `changed` with each row that differs from `before`, and with none for a dropped one.
    pub(super) fn diff(&self, before: &Self, mut changed: impl FnMut(&String, Option<&UserRow>)) {
        if !Arc::ptr_eq(&self.rows, &before.rows) {
            diff(&before.rows, &self.rows, is_same, |name, row| {
                changed(name, row.map(Arc::as_ref));
            });
        }
    }

    /// Takes the settings and the rows that a delta puts.
    pub(super) fn merge(&mut self, put: &Self) {
        (self.version, self.settings) = (put.version, put.settings);
        for (name, row) in put.rows.iter() {
            Arc::make_mut(&mut self.rows).insert(name.clone(), Arc::clone(row));
        }
        for (name, used) in put.used_names.iter() {
            Arc::make_mut(&mut self.used_names).insert(name.clone(), *used);
        }
    }

    pub(super) fn drop_row(&mut self, name: &str) {
        Arc::make_mut(&mut self.rows).remove(name);
    }

    pub(super) fn drop_used_name(&mut self, name: &str) {
        Arc::make_mut(&mut self.used_names).remove(name);
    }

    /// A user's row. Inserts an empty one for a new name.
    fn row_mut(&mut self, name: &str) -> &mut UserRow {
        Arc::make_mut(Arc::make_mut(&mut self.rows).entry(name.to_owned()).or_default())
    }

    /// Drops the tombstones beyond the limit: the oldest, and those of imported names last.
    fn trim_tombstones(&mut self) {
        let tombstones = self.rows.iter().filter(|(_, row)| row.user.is_none());
        let mut ranked: Vec<_> =
            tombstones.map(|(name, row)| (row.was_imported, row.removed_after, name)).collect();
        let surplus = ranked.len().saturating_sub(MAX_USERS);
        if surplus > 0 {
            ranked.sort_unstable();
            let names: Vec<String> = ranked[..surplus].iter().map(|row| row.2.clone()).collect();
            for name in names {
                self.drop_row(&name);
            }
        }
    }

    fn check_credentials(&self) -> Result<(), MetaError> {
        let (mut tokens, mut certificates) = (BTreeMap::new(), BTreeMap::new());
        for (name, user) in self.iter() {
            for token in &user.tokens {
                if let Some(other) = tokens.insert(&token.hash, name) {
                    return conflict(format!(
                        "the users {other} and {name} would have the same token: make a new one"
                    ));
                }
            }
            for certificate in &user.certificates {
                if let Some(other) = certificates.insert(certificate, name) {
                    return conflict(format!(
                        "the users {other} and {name} would both have the certificate name \
                         {certificate:?}"
                    ));
                }
            }
        }
        if self.settings.required && !self.iter().any(|(_, user)| user.is_lasting_admin()) {
            return conflict(
                "a cluster that requires authentication needs an admin with a token that never \
                 expires, and this change would leave none: add one first"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn is_too_large(&self) -> bool {
        let bytes = self.iter().map(|(name, user)| name.len() + user.counted_bytes());
        bytes.sum::<usize>() > MAX_USERS_BYTES
    }

    fn check_limits(&self) -> Result<(), MetaError> {
        if let Some((name, _)) = self.iter().find(|(_, user)| user.tokens.len() > MAX_USER_TOKENS) {
            return conflict(format!(
                "user {name} would have more than {MAX_USER_TOKENS} tokens, which is the limit: \
                 revoke one first"
            ));
        }
        if self.iter().count() > MAX_USERS {
            return conflict(format!(
                "the cluster would have more than {MAX_USERS} users, which is the limit: remove \
                 one first"
            ));
        }
        if self.is_too_large() {
            return conflict(format!(
                "the users would take more than {} MiB, which is the limit: remove users, tokens \
                 or roles first",
                MAX_USERS_BYTES >> 20
            ));
        }
        Ok(())
    }
}

impl MetaState {
    /// The cluster's users.
    pub fn users(&self) -> &Users {
        &self.keyspaces.cluster_users
    }

    /// The last change that every node has to enforce.
    pub fn last_access_change(&self) -> AccessChange {
        self.keyspaces.access_change
    }

    /// Notes that the command being applied is such a change.
    pub(super) fn note_access_change(&mut self, at_ms: u64) {
        let version = self.version.saturating_add(1);
        self.keyspaces.access_change = AccessChange { version, at_ms };
    }

    /// Replaces the users with those of an earlier state.
    pub fn keep_users(&mut self, users: &Users) {
        self.keyspaces.cluster_users = users.clone();
    }
}
