//! The calls for users that gRPC and HTTP share. Each describes itself for the audit log, without hashes.

use std::collections::BTreeMap;

use raft_kv_proto::v1;
use raft_kv_service::{AdminFront, ServiceError};

use crate::ingress::audit;

type Result<T> = std::result::Result<T, ServiceError>;

/// More users do not fit into a line.
const MOST_NAMED: usize = 128;

pub(in crate::api) async fn add(
    admin: &AdminFront,
    request: v1::AddUserRequest,
) -> Result<v1::UserChange> {
    let token = (!request.token_hash.is_empty()).then(|| token(request.valid_for_ms));
    let mut parts = roles(request.roles.as_ref(), &request.certificates);
    parts.splice(..0, token);
    audit::describe(&format!("add user {}: {}", request.name, parts.join(", ")));
    admin.users.add(request).await
}

pub(in crate::api) async fn set_roles(
    admin: &AdminFront,
    request: v1::ChangeUserRequest,
    is_granted: bool,
) -> Result<v1::UserChange> {
    let verb = if is_granted { "grant to" } else { "revoke from" };
    let parts = roles(request.roles.as_ref(), &request.certificates);
    audit::describe(&format!("{verb} user {}: {}", request.name, parts.join(", ")));
    admin.users.set_roles(request, is_granted).await
}

pub(in crate::api) async fn rotate(
    admin: &AdminFront,
    request: v1::RotateTokenRequest,
) -> Result<v1::UserChange> {
    let old = match request.overlap_ms {
        _ if request.keep_old => "stay".to_owned(),
        0 => "end now".to_owned(),
        overlap_ms => format!("end within {overlap_ms} ms"),
    };
    let new = match request.never_expires {
        true => "a token that never expires".to_owned(),
        false => token(request.valid_for_ms),
    };
    audit::describe(&format!("rotate user {}: {new}, the old ones {old}", request.name));
    admin.users.rotate(request).await
}

pub(in crate::api) async fn revoke_token(
    admin: &AdminFront,
    request: v1::RevokeTokenRequest,
) -> Result<v1::UserChange> {
    let tokens = match request.all_but_newest {
        true => "all tokens but the newest".to_owned(),
        false => format!("token {}", request.id),
    };
    audit::describe(&format!("revoke from user {}: {tokens}", request.name));
    admin.users.revoke_token(request).await
}

pub(in crate::api) async fn remove(admin: &AdminFront, name: &str) -> Result<v1::UserChange> {
    audit::describe(&format!("remove user {name}"));
    admin.users.remove(name).await
}

pub(in crate::api) async fn import(
    admin: &AdminFront,
    request: v1::ImportUsersRequest,
) -> Result<v1::ImportUsersResponse> {
    let names: Vec<&str> = request.users.iter().take(MOST_NAMED).map(|user| &*user.name).collect();
    audit::describe(&format!(
        "import {} users and {} removed names{}{}: {}",
        request.users.len(),
        request.removed.len(),
        if request.replace { ", replace" } else { "" },
        if request.dry_run { ", dry run" } else { "" },
        names.join(", ")
    ));
    admin.users.import(request).await
}

pub(in crate::api) async fn export(admin: &AdminFront) -> v1::UserList {
    let list = admin.users.list(true).await;
    audit::describe(&format!("export {} users", list.users.len()));
    list
}

pub(in crate::api) async fn configure(
    admin: &AdminFront,
    request: v1::ConfigureAuthRequest,
) -> Result<v1::AuthStatus> {
    let required = request.required.map(|required| format!("required {required}"));
    let max_age = request.max_age_ms.map(|age| format!("max_age_ms {age}"));
    let force = request.force.then(|| "force".to_owned());
    let parts: Vec<String> = [required, max_age, force].into_iter().flatten().collect();
    audit::describe(&parts.join(", "));
    admin.users.configure(request).await
}

fn token(valid_for_ms: u64) -> String {
    match valid_for_ms {
        0 => "a token".to_owned(),
        _ => format!("a token for {valid_for_ms} ms"),
    }
}

/// The widest come first, because a long line is cut.
fn roles(roles: Option<&v1::UserRoles>, certificates: &[String]) -> Vec<String> {
    let none = v1::UserRoles::default();
    let roles = roles.unwrap_or(&none);
    let flags = [("admin", roles.admin), ("backup", roles.backup), ("monitor", roles.monitor)];
    let mut parts: Vec<String> =
        flags.into_iter().filter(|(_, has)| *has).map(|(role, _)| role.to_owned()).collect();
    parts.extend(certificates.iter().map(|name| format!("certificate {name:?}")));
    let keyspaces: BTreeMap<_, _> = roles.keyspaces.iter().collect();
    for (name, roles) in &keyspaces {
        parts.extend(roles.admin.then(|| format!("admin in {name}")));
        parts.extend(roles.backup.then(|| format!("backup in {name}")));
    }
    for (name, roles) in keyspaces {
        let prefixes = [("write", &roles.write), ("read", &roles.read)];
        for (role, prefixes) in prefixes.into_iter().filter(|(_, all)| !all.is_empty()) {
            parts.push(format!("{role} {prefixes:?} in {name}"));
        }
    }
    parts.extend((!roles.home.is_empty()).then(|| format!("home {}", roles.home)));
    parts
}
