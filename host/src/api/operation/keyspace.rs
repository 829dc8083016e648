//! The parts of the calls for keyspaces that gRPC and HTTP share.

use raft_kv_proto::{keyspace::EventMode, v1};
use raft_kv_service::{AdminFront, ServiceError};
use raft_kv_storage::Allowance;
use raft_kv_topology::meta::{CreateKeyspaceRequest, Quota, Request};

use crate::ingress::{Auth, audit};

/// A warning names at most this many users.
const MOST_USERS: usize = 20;

/// Ends the pause after a restore, and says whether the keyspace was paused.
pub(in crate::api) async fn resume(admin: &AdminFront, name: &str) -> Result<bool, ServiceError> {
    let resuming = Box::pin(admin.backups.resume_keyspace(name));
    admin.once("resume keyspace", &[name.as_bytes()], resuming).await
}

/// The request in a message. The service fills in the defaults and the nodes.
pub(in crate::api) fn creation(
    message: v1::CreateKeyspaceRequest,
) -> Result<Request, ServiceError> {
    let v1::CreateKeyspaceRequest { fuel, memory_bytes, max_rate, max_bytes, .. } = message;
    Ok(Request::CreateKeyspace(CreateKeyspaceRequest {
        name: message.keyspace,
        plugin: message.plugin,
        version: message.version,
        slots: message.slots,
        shards: message.shards,
        nodes: Vec::new(),
        allowance: Allowance { fuel, memory_bytes, ..Allowance::default() },
        config: message.config,
        quota: Quota { max_rate, max_bytes },
        events: event_mode(message.events.as_deref())?.unwrap_or_default(),
        continues: if message.keep_access { u64::MAX } else { message.restored_group },
    }))
}

fn event_mode(name: Option<&str>) -> Result<Option<EventMode>, ServiceError> {
    let invalid =
        |message: String| ServiceError::invalid("events", "values, keys or off", &message);
    name.map(str::parse).transpose().map_err(invalid)
}

/// The warnings for a new keyspace.
pub(in crate::api) fn warnings(
    admin: &AdminFront,
    auth: &Auth,
    message: &v1::CreateKeyspaceRequest,
) -> Vec<String> {
    let version = match &*message.version {
        "" => admin.keyspaces.unused_version_warning(&message.keyspace, &message.plugin),
        version => admin.keyspaces.version_warning(&message.plugin, version),
    };
    version.into_iter().chain(roles_warning(auth, &message.keyspace)).collect()
}

/// Roles may precede their keyspace, or be left from one that was deleted below level 6.
fn roles_warning(auth: &Auth, name: &str) -> Option<String> {
    let mut users = auth.users_of_keyspace(name);
    if users.is_empty() {
        return None;
    }
    if users.len() > MOST_USERS {
        let more = users.split_off(MOST_USERS).len();
        users.push(format!("and {more} more"));
    }
    Some(format!(
        "these users already have roles in keyspace {name}: {}; if the roles were meant for an \
         earlier keyspace of this name, revoke them",
        users.join(", ")
    ))
}

/// Changes the settings that are given.
pub(in crate::api) async fn set_quota(
    admin: &AdminFront,
    message: v1::SetKeyspaceQuotaRequest,
) -> Result<(), ServiceError> {
    let v1::SetKeyspaceQuotaRequest { keyspace, max_rate, max_bytes, events, .. } = message;
    let events = event_mode(events.as_deref())?;
    let mode = events.map_or("unchanged", EventMode::name);
    let [rate, bytes] = [max_rate, max_bytes]
        .map(|quota| quota.map_or("unchanged".to_owned(), |most| most.to_string()));
    audit::describe(&format!(
        "keyspace {keyspace}, max_rate {rate}, max_bytes {bytes}, events {mode}"
    ));
    admin.keyspaces.set_quota(&keyspace, max_rate, max_bytes, events).await
}

/// Sets or clears the zone that a keyspace prefers for its leaders.
pub(in crate::api) async fn prefer_zone(
    admin: &AdminFront,
    keyspace: &str,
    zone: Option<&str>,
) -> Result<(), ServiceError> {
    audit::describe(&format!("keyspace {keyspace}, leader zone {}", zone.unwrap_or("cleared")));
    admin.keyspaces.set_leader_zone(keyspace, zone).await
}

/// Adds or removes a grant.
pub(in crate::api) async fn set_grant(
    admin: &AdminFront,
    request: &v1::GrantRequest,
    is_granted: bool,
) -> Result<v1::GrantsResponse, ServiceError> {
    let verb = if is_granted { "grant" } else { "revoke" };
    let (kind, name) = match request.endpoint.is_empty() {
        true => ("keyspace", &request.to),
        false => ("endpoint", &request.endpoint),
    };
    audit::describe(&format!("keyspace {}, {verb} {kind} {name}", request.keyspace));
    admin.keyspaces.set_grant(request, is_granted).await
}
