//! Converts users between their messages and meta's form, and checks the form of what callers send.

use bytes::Bytes;
use raft_kv_proto::{keyspace::check_keyspace_name, message, v1};
use raft_kv_topology::meta::{AuthSettings, ClusterUser, KeyspaceRoles, UserToken};
use raft_kv_users::{TokenHash, check_user_name, without_tokens};

use super::Result;
use crate::ServiceError;

const HASH_FORM: &str = "\"sha256:\" and 64 hexadecimal digits";

pub(super) fn check_name(name: &str) -> Result<()> {
    check_user_name(name).map_err(|rule| ServiceError::invalid("name", "a user's name", &rule))
}

/// The error does not quote the text, which may be a token.
pub(super) fn hash(field: &str, text: &str) -> Result<Bytes> {
    let fault = match TokenHash::try_from(text.to_owned()) {
        Ok(hash) if [&b""[..], b"\n"].iter().any(|empty| hash == TokenHash::of(empty)) => {
            "is that of an empty token: make the token from 32 random bytes".to_owned()
        }
        Ok(hash) => return Ok(Bytes::copy_from_slice(&<[u8; 32]>::from(hash))),
        Err(_) => format!("has to be the SHA-256 of the token's text, as {HASH_FORM}"),
    };
    Err(ServiceError::invalid(field, HASH_FORM, &format!("{field} {fault}")))
}

/// A user without tokens.
pub(super) fn roles(
    roles: Option<v1::UserRoles>,
    certificates: Vec<String>,
) -> Result<ClusterUser> {
    let v1::UserRoles { monitor, backup, admin, home, keyspaces, .. } = roles.unwrap_or_default();
    for name in keyspaces.keys().chain(Some(&home).filter(|home| !home.is_empty())) {
        check_keyspace_name(name).map_err(|rule| {
            ServiceError::invalid("roles", "the names of keyspaces", &without_tokens(&rule))
        })?;
    }
    if certificates.iter().any(String::is_empty) {
        let message = "a certificate name is empty";
        return Err(ServiceError::invalid("certificates", "common names", message));
    }
    let in_keyspace = |(name, v1::KeyspaceRoles { read, write, backup, admin, .. })| {
        (name, message!(KeyspaceRoles { read, write, backup, admin }))
    };
    let keyspaces = keyspaces.into_iter().map(in_keyspace).collect();
    Ok(message!(ClusterUser { certificates, monitor, backup, admin, home, keyspaces }))
}

pub(super) fn user(name: &str, user: &ClusterUser, with_hashes: bool) -> v1::ClusterUser {
    let ClusterUser { tokens, certificates, monitor, backup, admin, home, keyspaces, .. } =
        user.clone();
    let in_keyspace = |(name, KeyspaceRoles { read, write, backup, admin, .. })| {
        (name, message!(v1::KeyspaceRoles { read, write, backup, admin }))
    };
    let keyspaces = keyspaces.into_iter().map(in_keyspace).collect();
    message!(v1::ClusterUser {
        name: name.to_owned(),
        roles: Some(message!(v1::UserRoles { monitor, backup, admin, home, keyspaces })),
        certificates,
        tokens: tokens.iter().map(|one| token(one, with_hashes)).collect(),
    })
}

pub(super) fn token(token: &UserToken, with_hash: bool) -> v1::UserToken {
    message!(v1::UserToken {
        id: token.id,
        hash: token.token_hash().filter(|_| with_hash).map(String::from).unwrap_or_default(),
        created_unix_ms: token.created_ms,
        expires_unix_ms: token.expires_ms,
    })
}

pub(super) fn settings(settings: AuthSettings) -> v1::AuthSettings {
    let max_age_ms = settings.age_limit_ms().unwrap_or(0);
    message!(v1::AuthSettings { required: settings.required, max_age_ms })
}
