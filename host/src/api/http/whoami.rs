//! `GET /whoami`: the caller's own roles, so that a program can offer only what they allow.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use http::request::Parts;
use raft_kv_proto::keyspace::DEFAULT_KEYSPACE;
use raft_kv_service::Caller;
use raft_kv_users::{Grants, Role};
use serde::Serialize;
use utoipa::openapi::path::HttpMethod::Get;

use super::{extract::call_of, routes::Routes};
use crate::ingress::Standing;

#[derive(utoipa::OpenApi)]
#[openapi(paths(whoami))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Get, "/whoami", whoami)
}

/// A caller and its roles. A role that another includes is listed too.
#[derive(Serialize, utoipa::ToSchema)]
pub(super) struct Whoami {
    /// Null on a node without users, where every caller is an admin.
    user: Option<&'static str>,
    /// The node that answers.
    node: String,
    /// Where the user is defined: `cluster` or `file`.
    source: Option<&'static str>,
    /// When the caller's token expires; null for never.
    expires_unix_ms: Option<u64>,
    /// The keyspace of requests that select none.
    home: String,
    monitor: bool,
    backup: bool,
    admin: bool,
    /// Roles in single keyspaces, beside those on the whole cluster.
    keyspaces: BTreeMap<String, KeyspaceRoles>,
}

#[derive(Serialize, utoipa::ToSchema)]
struct KeyspaceRoles {
    /// The prefixes of the keys that the user may read.
    read: BTreeSet<String>,
    /// The prefixes of the keys that the user may write.
    write: BTreeSet<String>,
    backup: bool,
    admin: bool,
}

/// The caller's name and roles.
#[utoipa::path(get, path = "/whoami", tag = "node", responses((status = 200, body = Whoami)))]
pub(super) async fn whoami(head: Parts) -> Json<Whoami> {
    let caller = call_of(&head.extensions).caller;
    let standing = head.extensions.get::<Standing>();
    let roles = caller.map(Caller::roles);
    let has = |role| roles.as_ref().is_none_or(|roles| roles.allow_everywhere(role));
    let in_keyspace = |(name, Grants { mut read, mut write, backup, admin }): (&str, _)| {
        if admin {
            (read, write) = ([String::new()].into(), [String::new()].into());
        }
        (name.to_owned(), KeyspaceRoles { read, write, backup: backup || admin, admin })
    };
    Json(Whoami {
        user: caller.map(Caller::name),
        node: standing.map(|standing| standing.node.to_string()).unwrap_or_default(),
        source: standing.and_then(|standing| Some(standing.source?.name())),
        expires_unix_ms: standing.and_then(|standing| standing.expires_ms),
        home: caller.and_then(Caller::home).as_deref().unwrap_or(DEFAULT_KEYSPACE).to_owned(),
        monitor: has(Role::Monitor),
        backup: has(Role::Backup),
        admin: has(Role::Admin),
        keyspaces: roles.iter().flat_map(|roles| roles.grants()).map(in_keyspace).collect(),
    })
}
