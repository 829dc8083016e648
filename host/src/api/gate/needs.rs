//! The role that each path needs. A path that is not listed here needs `admin`.

use http::Method;
use raft_kv_users::Role;

use crate::api::places::is_of_node;

/// What the gate demands of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// A health probe.
    Nothing,
    /// The peer protocol, which knows nodes by their certificates and has no users.
    Node,
    /// Any user.
    User,
    /// A user with this role. `Read` stands for the paths whose keys the service checks.
    Role(Role),
}

pub(super) fn of(method: &Method, path: &str) -> Need {
    let Some((first, rest)) = segments(path) else { return Need::Role(Role::Admin) };
    let is_get = matches!(*method, Method::GET | Method::HEAD);
    match (first, rest) {
        ("kv", _) | ("apply" | "query", Some(_)) | ("kv-atomic", None) => Need::Role(Role::Read),
        (
            "raftkv.v1.Kv",
            Some("Put" | "Get" | "Delete" | "Increment" | "Atomic" | "Scan" | "Batch"),
        )
        | ("raftkv.v1.StateMachine", Some("Apply" | "Query" | "Pipeline")) => {
            Need::Role(Role::Read)
        }
        ("healthz" | "readyz", None) | ("grpc.health.v1.Health", Some("Check" | "Watch")) => {
            Need::Nothing
        }
        ("raftkv.v1.StateMachine", Some("Routing"))
        | ("openapi.json", None)
        | (
            "grpc.reflection.v1.ServerReflection" | "grpc.reflection.v1alpha.ServerReflection",
            Some("ServerReflectionInfo"),
        ) => Need::User,
        ("status" | "metrics", None)
        | ("raftkv.v1.Admin", Some("Status" | "Cluster" | "ListPlugins" | "Operation")) => {
            Need::Role(Role::Monitor)
        }
        ("admin", Some(rest)) if is_get && is_view(rest) => Need::Role(Role::Monitor),
        _ if is_of_node(path) => Need::Node,
        _ => Need::Role(Role::Admin),
    }
}

/// A path's first segment, and the rest if there is a slash behind it.
fn segments(path: &str) -> Option<(&str, Option<&str>)> {
    let path = path.strip_prefix('/')?;
    Some(path.split_once('/').map_or((path, None), |(first, rest)| (first, Some(rest))))
}

/// Whether a path below `/admin/` is a list of the cluster's state, or one item of it.
fn is_view(path: &str) -> bool {
    match path.split_once('/') {
        None => matches!(
            path,
            "cluster" | "balancer" | "level" | "shard" | "node" | "operation" | "plugin"
        ),
        Some(("shard" | "node" | "operation" | "plugin", item)) => !item.contains('/'),
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_is_not_listed_needs_the_admin_role() {
        for path in [
            "",
            "*",
            "/",
            "/new",
            "//healthz",
            "/healthz/../metrics",
            "/%68ealthz",
            "/admin/backup",
            "/admin/shard/a/data",
            "/raftkv.v1.Admin/Backup",
            "/raftkv.v1.Kv/Watch",
            "/raftkv.v1.Raft",
            "/raftkv.v1.Rafts/Join",
        ] {
            assert_eq!(of(&Method::GET, path), Need::Role(Role::Admin), "{path}");
        }
    }
}
