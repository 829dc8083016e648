//! The JSON of the calls for users. It has the fields of the messages in `users.proto`.

use std::collections::BTreeMap;

use raft_kv_proto::{message, v1};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::api::http::json;

#[derive(Default, Deserialize, Serialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct UserRoles {
    monitor: bool,
    backup: bool,
    admin: bool,
    /// The keyspace of requests that select none. It grants nothing.
    home: Option<String>,
    /// By the keyspaces' names, `default` among them.
    keyspaces: BTreeMap<String, RolesInKeyspace>,
}

#[derive(Default, Deserialize, Serialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct RolesInKeyspace {
    /// Prefixes of keys. The empty one covers all.
    read: Vec<String>,
    write: Vec<String>,
    backup: bool,
    admin: bool,
}

#[derive(Default, Deserialize, Serialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct UserToken {
    /// Counts the tokens of its user from 1.
    id: u32,
    /// `sha256:` and the SHA-256 of the token's text in hex. Only in exports and imports.
    #[serde(skip_serializing_if = "String::is_empty")]
    hash: String,
    created_unix_ms: u64,
    /// Null for never.
    expires_unix_ms: Option<u64>,
}

#[derive(Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ClusterUser {
    name: String,
    #[serde(default)]
    roles: UserRoles,
    /// The common names of client certificates.
    #[serde(default)]
    certificates: Vec<String>,
    /// The newest last.
    #[serde(default)]
    tokens: Vec<UserToken>,
}

#[derive(Serialize, ToSchema)]
struct AuthSettings {
    /// Whether nodes without a users file check users too.
    required: bool,
    /// A node refuses the cluster's users once its copy may be this old; 0 for no limit.
    max_age_ms: u64,
}

/// Which nodes have stored a change and enforce it, for open streams too.
#[derive(Serialize, ToSchema)]
pub(in crate::api::http::admin) struct Confirmation {
    /// The version of the cluster's state that the nodes were asked for.
    version: u64,
    confirmed: Vec<String>,
    /// These may still allow what the change revoked. They apply it when they catch up.
    unconfirmed: Vec<UnconfirmedNode>,
    /// Those of `confirmed` that check no users, and so serve anyone.
    open: Vec<String>,
}

#[derive(Serialize, ToSchema)]
struct UnconfirmedNode {
    node_id: String,
    reason: String,
    /// Always false.
    is_older_release: bool,
}

#[derive(Serialize, ToSchema)]
pub(super) struct UserList {
    users: Vec<ClusterUser>,
    /// The names of removed users, which the nodes ignore in their files.
    removed: Vec<String>,
    settings: AuthSettings,
    /// Meta did not answer, so this is the node's own copy, which may lack changes.
    may_be_stale: bool,
}

#[derive(Serialize, ToSchema)]
pub(super) struct UserChange {
    /// The user as it is now; null if it is removed.
    user: Option<ClusterUser>,
    /// False if the user was already as requested.
    changed: bool,
    confirmation: Confirmation,
}

#[derive(Serialize, ToSchema)]
pub(super) struct AuthStatus {
    settings: AuthSettings,
    confirmation: Confirmation,
}

/// The users' names, by what the import does to them.
#[derive(Serialize, ToSchema)]
pub(super) struct ImportedUsers {
    added: Vec<String>,
    replaced: Vec<String>,
    /// They had been removed.
    brought_back: Vec<String>,
    unchanged: Vec<String>,
    /// The tokens that the import makes valid, or valid for longer. Any of them may have been revoked.
    tokens: Vec<ImportedToken>,
    /// Null after a dry run.
    confirmation: Option<Confirmation>,
}

#[derive(Serialize, ToSchema)]
struct ImportedToken {
    user: String,
    token: UserToken,
}

// A `default` of the whole struct would put an object's default into the schema, which client generators refuse.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewUser {
    #[serde(default)]
    roles: UserRoles,
    #[serde(default)]
    certificates: Vec<String>,
    /// `sha256:` and the SHA-256 of a random token's text in hex. Without it the user has no token.
    token_hash: Option<String>,
    /// The token's lifetime. By default it never expires.
    #[serde(default, deserialize_with = "json::whole")]
    valid_for_ms: Option<u64>,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RoleChange {
    #[serde(default)]
    roles: UserRoles,
    #[serde(default)]
    certificates: Vec<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewToken {
    /// `sha256:` and the SHA-256 of a random token's text in hex.
    token_hash: String,
    /// Its lifetime; by default that of the user's newest token.
    #[serde(default, deserialize_with = "json::whole")]
    valid_for_ms: Option<u64>,
    /// The other tokens expire after this long at the latest.
    #[serde(default, deserialize_with = "json::whole")]
    overlap_ms: Option<u64>,
    /// The other tokens stay as they are.
    #[serde(default)]
    keep_old: bool,
    /// The token has no limit. It excludes `valid_for_ms`.
    #[serde(default)]
    never_expires: bool,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ConfigureAuth {
    /// While it is true, the cluster needs an admin with a token that never expires.
    required: Option<bool>,
    /// At least 1,000, or 0 for no limit. A cluster begins with 15 minutes.
    #[serde(deserialize_with = "json::whole")]
    max_age_ms: Option<u64>,
    /// Turn `required` on although a node cannot be reached.
    force: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportUsers {
    users: Vec<ClusterUser>,
    /// Names to record as removed, unless the cluster has such a user.
    #[serde(default)]
    removed: Vec<String>,
    /// Without it, the import is refused if one of its users was removed, or differs from the cluster's.
    #[serde(default)]
    replace: bool,
    /// Only report what the import would do.
    #[serde(default)]
    dry_run: bool,
}

fn all<A, B: From<A>>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(B::from).collect()
}

impl From<UserRoles> for v1::UserRoles {
    fn from(UserRoles { monitor, backup, admin, home, keyspaces }: UserRoles) -> Self {
        let in_keyspace = |(name, RolesInKeyspace { read, write, backup, admin })| {
            (name, message!(v1::KeyspaceRoles { read, write, backup, admin }))
        };
        let keyspaces = keyspaces.into_iter().map(in_keyspace).collect();
        message!(v1::UserRoles {
            monitor,
            backup,
            admin,
            home: home.unwrap_or_default(),
            keyspaces
        })
    }
}

impl From<v1::UserRoles> for UserRoles {
    fn from(v1::UserRoles { monitor, backup, admin, home, keyspaces, .. }: v1::UserRoles) -> Self {
        let in_keyspace = |(name, v1::KeyspaceRoles { read, write, backup, admin, .. })| {
            (name, RolesInKeyspace { read, write, backup, admin })
        };
        let keyspaces = keyspaces.into_iter().map(in_keyspace).collect();
        let home = Some(home).filter(|home| !home.is_empty());
        UserRoles { monitor, backup, admin, home, keyspaces }
    }
}

impl From<UserToken> for v1::UserToken {
    fn from(UserToken { id, hash, created_unix_ms, expires_unix_ms }: UserToken) -> Self {
        let expires_unix_ms = expires_unix_ms.unwrap_or(0);
        message!(v1::UserToken { id, hash, created_unix_ms, expires_unix_ms })
    }
}

impl From<v1::UserToken> for UserToken {
    fn from(token: v1::UserToken) -> Self {
        let v1::UserToken { id, hash, created_unix_ms, expires_unix_ms, .. } = token;
        let expires_unix_ms = Some(expires_unix_ms).filter(|time| *time != 0);
        UserToken { id, hash, created_unix_ms, expires_unix_ms }
    }
}

impl From<ClusterUser> for v1::ClusterUser {
    fn from(ClusterUser { name, roles, certificates, tokens }: ClusterUser) -> Self {
        let roles = Some(roles.into());
        message!(v1::ClusterUser { name, roles, certificates, tokens: all(tokens) })
    }
}

impl From<v1::ClusterUser> for ClusterUser {
    fn from(v1::ClusterUser { name, roles, certificates, tokens, .. }: v1::ClusterUser) -> Self {
        let roles = roles.unwrap_or_default().into();
        ClusterUser { name, roles, certificates, tokens: all(tokens) }
    }
}

impl From<Option<v1::AuthSettings>> for AuthSettings {
    fn from(settings: Option<v1::AuthSettings>) -> Self {
        let v1::AuthSettings { required, max_age_ms, .. } = settings.unwrap_or_default();
        AuthSettings { required, max_age_ms }
    }
}

impl From<v1::Confirmation> for Confirmation {
    fn from(confirmation: v1::Confirmation) -> Self {
        let v1::Confirmation { version, confirmed, unconfirmed, open, .. } = confirmation;
        let node = |v1::UnconfirmedNode { node_id, reason, is_older_release, .. }| {
            UnconfirmedNode { node_id, reason, is_older_release }
        };
        let unconfirmed = unconfirmed.into_iter().map(node).collect();
        Confirmation { version, confirmed, unconfirmed, open }
    }
}

impl From<v1::UserList> for UserList {
    fn from(v1::UserList { users, removed, settings, may_be_stale, .. }: v1::UserList) -> Self {
        UserList { users: all(users), removed, settings: settings.into(), may_be_stale }
    }
}

impl From<v1::UserChange> for UserChange {
    fn from(v1::UserChange { user, changed, confirmation, .. }: v1::UserChange) -> Self {
        let confirmation = confirmation.unwrap_or_default().into();
        UserChange { user: user.map(Into::into), changed, confirmation }
    }
}

impl From<v1::AuthStatus> for AuthStatus {
    fn from(v1::AuthStatus { settings, confirmation, .. }: v1::AuthStatus) -> Self {
        let confirmation = confirmation.unwrap_or_default().into();
        AuthStatus { settings: settings.into(), confirmation }
    }
}

impl From<v1::ImportUsersResponse> for ImportedUsers {
    fn from(report: v1::ImportUsersResponse) -> Self {
        let v1::ImportUsersResponse { added, replaced, brought_back, unchanged, .. } = report;
        let token = |v1::ImportedToken { user, token, .. }| ImportedToken {
            user,
            token: token.unwrap_or_default().into(),
        };
        let tokens = report.tokens.into_iter().map(token).collect();
        let confirmation = report.confirmation.map(Into::into);
        ImportedUsers { added, replaced, brought_back, unchanged, tokens, confirmation }
    }
}

impl NewUser {
    pub(super) fn into_request(self, name: String) -> v1::AddUserRequest {
        message!(v1::AddUserRequest {
            name,
            roles: Some(self.roles.into()),
            certificates: self.certificates,
            token_hash: self.token_hash.unwrap_or_default(),
            valid_for_ms: self.valid_for_ms.unwrap_or(0),
        })
    }
}

impl RoleChange {
    pub(super) fn into_request(self, name: String) -> v1::ChangeUserRequest {
        let RoleChange { roles, certificates } = self;
        message!(v1::ChangeUserRequest { name, roles: Some(roles.into()), certificates })
    }
}

impl NewToken {
    pub(super) fn into_request(self, name: String) -> v1::RotateTokenRequest {
        message!(v1::RotateTokenRequest {
            name,
            token_hash: self.token_hash,
            valid_for_ms: self.valid_for_ms.unwrap_or(0),
            overlap_ms: self.overlap_ms.unwrap_or(0),
            keep_old: self.keep_old,
            never_expires: self.never_expires,
        })
    }
}

impl From<ConfigureAuth> for v1::ConfigureAuthRequest {
    fn from(ConfigureAuth { required, max_age_ms, force }: ConfigureAuth) -> Self {
        message!(v1::ConfigureAuthRequest { required, max_age_ms, force })
    }
}

impl From<ImportUsers> for v1::ImportUsersRequest {
    fn from(ImportUsers { users, removed, replace, dry_run }: ImportUsers) -> Self {
        message!(v1::ImportUsersRequest { users: all(users), removed, replace, dry_run })
    }
}
