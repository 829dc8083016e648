//! The classification of a request. No later part of the entrance decides by a path.
//!
//! A route that is not listed here needs the role `admin` and is subject to all limits. An unlisted admin
//! call is audited as a change.

use http::{HeaderMap, Method, Request, header};
use percent_encoding::percent_decode_str;
use raft_kv_etcd::{Method as EtcdMethod, Path as EtcdPath};
use raft_kv_interface::generate::protobuf::PACKAGE_PREFIX;
use raft_kv_users::Role;

use super::probe::etcd_path;

const GRPC_TYPE: &[u8] = b"application/grpc";

/// The properties of a request that the layers decide by.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Class {
    /// Whether the caller expects gRPC's errors. Only this depends on the content type.
    pub(super) is_grpc: bool,
    pub(super) is_head: bool,
    pub(super) need: Need,
    /// Whether an end user's token can stand in for `need`.
    pub(super) takes_end_users: bool,
    /// Whether it may be a call of a batch. Its `need` is then that of the batch.
    pub(super) fits_batch: bool,
    /// Set for the frequent calls whose answer is complete when it begins.
    pub(super) answers_once: bool,
    /// Whether its handler calls the node in the caller's name.
    pub(super) acts_for_caller: bool,
    pub(super) scope: Scope,
    pub(super) kind: Kind,
    pub(super) framing: Framing,
    pub(super) audit: Option<Audit>,
    pub(super) trace: Option<Trace>,
    /// Set for etcd's API, whose clients have their own credentials and errors.
    pub(super) etcd: Option<EtcdPath>,
}

/// The authorization that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// Health probes, the console's files, webhooks, and the peer protocol, which knows nodes by their certificates.
    Nothing,
    /// Any user; for a keyspace other than `default`, one of its users or a monitor.
    User,
    /// A user with this role on the whole cluster.
    Role(Role),
    /// A user with this role in the request's keyspace. `Read` stands for the paths whose keys the
    /// service checks.
    RoleInKeyspace(Role),
}

/// Whether a request acts on one keyspace, which the entrance then selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Cluster,
    Keyspace,
    /// A named keyspace is ignored, so that unauthenticated callers cannot probe for keyspaces.
    Any,
}

/// Selects the limits that apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Ordinary,
    /// The long-lived stream on which clients pipeline requests.
    Pipeline,
    /// Carries ordinary requests over HTTP.
    Batch,
    /// A stream of events.
    Watch,
    /// A query that waits for a change.
    Wait,
    /// Its credential is a signature of its body.
    Webhook,
    /// A request for the routing table.
    Routing,
    /// Orchestrators ask for these without a certificate.
    Probe,
    Metrics,
    HealthCheck,
    HealthWatch,
    /// The protocol between nodes.
    Node,
}

/// The structure of a body. The path decides it, whatever the content type says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    Bytes,
    OneMessage,
    /// A gRPC stream, whose client may wait for an answer before it ends the body.
    Messages,
}

/// The kinds of admin calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audit {
    /// Logged only on a node with users.
    Read,
    /// As a read, but logged on any node if its handler describes it.
    Poll,
    Change,
    /// Its outcome is known only at the end of its answer.
    Stream,
}

/// The source of a span's name.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trace {
    GrpcMethod,
    Route(&'static str),
}

impl Class {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let (method, query) = (request.method(), request.uri().query());
        let unlisted = Class {
            is_grpc: is_grpc(request.headers()),
            is_head: method == Method::HEAD,
            need: Need::Role(Role::Admin),
            takes_end_users: false,
            fits_batch: false,
            answers_once: false,
            acts_for_caller: false,
            scope: Scope::Cluster,
            kind: Kind::Ordinary,
            framing: Framing::Bytes,
            audit: None,
            trace: None,
            etcd: None,
        };
        if let Some((_, path)) = split_keyspace(request.uri().path()) {
            if let Some(path) = EtcdPath::of(path) {
                return unlisted.etcd(path);
            }
            if path == "/openapi.json" {
                return unlisted.role_in_keyspace(Role::Read);
            }
            let class =
                segments(path).map(|(first, rest)| unlisted.http(method, first, rest, query));
            let class = class.filter(|class| class.scope == Scope::Keyspace).unwrap_or(unlisted);
            return Class { fits_batch: false, ..class };
        }
        if let Some(path) = etcd_path(request) {
            return unlisted.etcd(path);
        }
        let Some((first, rest)) = segments(request.uri().path()) else { return unlisted };
        if first.starts_with("raftkv.v1.") {
            Class { framing: Framing::OneMessage, ..unlisted }.grpc(first, rest)
        } else if first.starts_with(PACKAGE_PREFIX) {
            Class { framing: Framing::OneMessage, ..unlisted }
                .grpc("raftkv.v1.Objects", Some("Call"))
        } else if first.starts_with("grpc.") {
            Class { framing: Framing::Messages, ..unlisted }.grpc(first, rest)
        } else {
            unlisted.http(method, first, rest, query)
        }
    }

    /// Whether this must be answered under any client load, so that a busy node does not look dead.
    pub(super) fn is_of_operator(self) -> bool {
        matches!(self.kind, Kind::Probe | Kind::Metrics)
    }

    /// Whether it calls gRPC's health service. etcd's login has the kind of a health check too.
    pub(super) fn is_grpc_health(self) -> bool {
        matches!(self.kind, Kind::HealthCheck | Kind::HealthWatch) && self.etcd.is_none()
    }

    /// Whether its body may be idle indefinitely between messages.
    pub(super) fn rests(self) -> bool {
        self.framing == Framing::Messages && matches!(self.kind, Kind::Pipeline | Kind::Watch)
    }

    /// Whether it is a short call for data, which a saturated node may refuse.
    pub(super) fn may_be_shed(self) -> bool {
        self.kind == Kind::Ordinary
            && self.need == Need::RoleInKeyspace(Role::Read)
            && self.audit.is_none()
            && self.etcd.and_then(EtcdPath::method) != Some(EtcdMethod::LeaseRevoke)
    }

    pub(super) fn renews_leases(self) -> bool {
        self.etcd.and_then(EtcdPath::method) == Some(EtcdMethod::LeaseKeepAlive)
    }

    fn etcd(self, path: EtcdPath) -> Self {
        let (framing, trace) = match path {
            EtcdPath::Grpc(Some(method)) if !method.takes_stream() => {
                (Framing::OneMessage, Trace::GrpcMethod)
            }
            EtcdPath::Grpc(_) => (Framing::Messages, Trace::GrpcMethod),
            _ => (Framing::Bytes, Trace::Route("/v3/{call}")),
        };
        let class = Class { framing, etcd: Some(path), ..self };
        let open = |kind| Class { kind, need: Need::Nothing, scope: Scope::Any, ..class };
        match (path, path.method()) {
            (EtcdPath::Version | EtcdPath::Health | EtcdPath::Checks, _) => open(Kind::Probe),
            (EtcdPath::Metrics, _) => {
                Class { kind: Kind::Metrics, need: Need::User, ..class }.in_keyspace()
            }
            // Its credentials are in the body, so it gets the tight limits of health checks.
            (_, Some(EtcdMethod::Authenticate)) => open(Kind::HealthCheck).in_keyspace(),
            (_, Some(EtcdMethod::Snapshot)) => class.lasting(Kind::Watch).audited(Audit::Stream),
            (_, Some(method)) if method.is_stream() => class.lasting(Kind::Watch),
            (_, Some(method)) if method.waits() => class.lasting(Kind::Wait),
            (_, Some(method)) => {
                let audit = method.changes_users().then_some(Audit::Change);
                Class { trace: Some(trace), audit, ..class }.single_call()
            }
            (_, None) => Class { need: Need::User, scope: Scope::Any, ..class },
        }
    }

    fn http(self, method: &Method, first: &str, rest: Option<&str>, query: Option<&str>) -> Self {
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        let is_known = is_read || matches!(*method, Method::PUT | Method::POST | Method::DELETE);
        let traced = |route| Class { trace: is_known.then_some(Trace::Route(route)), ..self };
        let call = |route| Class { fits_batch: true, ..traced(route) }.single_call();
        match (first, rest) {
            ("batch", None) => Class { takes_end_users: true, ..self }.lasting(Kind::Batch),
            ("kv", Some(_)) => call("/kv/{key}"),
            ("kv", None) => traced("/kv").role_in_keyspace(Role::Read),
            ("kv-atomic", None) => call("/kv-atomic"),
            ("transact", None) => call("/transact"),
            ("apply", Some(_)) => call("/apply/{key}"),
            ("objects", None) => traced("/objects").role_in_keyspace(Role::Read),
            ("objects", Some(path)) => {
                let class = traced("/objects/{key}").role_in_keyspace(Role::Read);
                match path.split('/').count() {
                    1 if method == Method::DELETE => {
                        class.role_in_keyspace(Role::Admin).audited(Audit::Change)
                    }
                    2 => Class { takes_end_users: true, ..call("/objects/{key}") },
                    3 if is_read && query.is_some_and(is_long_poll) => self.lasting(Kind::Wait),
                    _ => class,
                }
            }
            ("workflows", None) => traced("/workflows").role_in_keyspace(Role::Read),
            ("workflows", Some("retry")) => traced("/workflows/retry").role_in_keyspace(Role::Read),
            ("live", None) => {
                Class { takes_end_users: true, ..traced("/live") }.lasting(Kind::Watch)
            }
            ("webhooks", Some(name)) if !name.contains('/') => {
                Class { kind: Kind::Webhook, need: Need::Nothing, ..self }.in_keyspace()
            }
            ("watch", None) => traced("/watch").lasting(Kind::Watch),
            ("query", Some(_)) if query.is_some_and(is_long_poll) => self.lasting(Kind::Wait),
            ("query", Some(_)) => call("/query/{key}"),
            ("healthz" | "readyz", None) => {
                Class { kind: Kind::Probe, need: Need::Nothing, ..self }
            }
            ("metrics", None) => Class { kind: Kind::Metrics, ..self }.role(Role::Monitor),
            ("status", None) => self.role(Role::Monitor),
            ("openapi.json", None) => Class { need: Need::User, ..self },
            ("slots", None) => Class { need: Need::User, ..self }.in_keyspace(),
            ("whoami", None) => Class { need: Need::User, ..self },
            ("console", _) if is_read => Class { need: Need::Nothing, ..self },
            ("outbox", _) => traced("/outbox").role_in_keyspace(Role::Admin).audited(if is_read {
                Audit::Read
            } else {
                Audit::Change
            }),
            ("admin", Some("plugin-log" | "timer")) if is_read => {
                traced("/admin/{call}").role_in_keyspace(Role::Admin).audited(Audit::Read)
            }
            ("admin", Some("recorded-calls")) => {
                traced("/admin/{call}").role_in_keyspace(Role::Admin).audited(Audit::Poll)
            }
            ("admin", Some("timer/retry" | "timer/drop")) if !is_read => {
                traced("/admin/{call}").role_in_keyspace(Role::Admin).audited(Audit::Change)
            }
            ("admin", Some("history")) if is_read => {
                traced("/admin/{call}").role_in_keyspace(Role::Backup).audited(Audit::Read)
            }
            ("admin", Some("history/preview")) if !is_read => {
                traced("/admin/{call}").role_in_keyspace(Role::Backup).audited(Audit::Change)
            }
            ("admin", Some("history/restore")) => {
                Class { acts_for_caller: !is_read, ..traced("/admin/{call}") }
                    .in_keyspace()
                    .audited(if is_read { Audit::Read } else { Audit::Change })
            }
            ("admin", Some("auth/users")) if is_read => {
                traced("/admin/{call}").role(Role::Backup).audited(Audit::Change)
            }
            ("admin", Some("shard")) if !is_read => {
                traced("/admin/{call}").in_keyspace().audited(Audit::Change)
            }
            ("admin", Some(call)) if method == Method::POST && is_switch(call) => {
                traced("/admin/{call}").role_in_keyspace(Role::Admin).audited(Audit::Change)
            }
            ("admin", Some(call)) => traced("/admin/{call}")
                .role(if is_read && is_view(call) { Role::Monitor } else { Role::Admin })
                .audited(if is_read { Audit::Read } else { Audit::Change }),
            _ => self,
        }
    }

    fn grpc(self, service: &str, method: Option<&str>) -> Self {
        let Some(method) = method else { return self };
        let traced = Class { trace: Some(Trace::GrpcMethod), ..self };
        let open = |kind| Class { kind, need: Need::Nothing, framing: Framing::OneMessage, ..self };
        match (service, method) {
            ("raftkv.v1.Kv", "Put" | "Get" | "Delete" | "Increment" | "Atomic" | "Batch")
            | ("raftkv.v1.StateMachine", "Apply" | "Query")
            | ("raftkv.v1.Transactions", "Transact" | "TransactExact")
            | ("raftkv.v1.Objects", "Call") => traced.single_call(),
            ("raftkv.v1.Kv", "Scan")
            | (
                "raftkv.v1.Workflows",
                "List" | "Show" | "ShowFrom" | "Cancel" | "Retry" | "RetryHeld",
            )
            | ("raftkv.v1.Objects", "List" | "Show" | "Describe") => {
                traced.role_in_keyspace(Role::Read)
            }
            ("raftkv.v1.StateMachine", "Pipeline") => {
                Class { kind: Kind::Pipeline, framing: Framing::Messages, ..self }
                    .role_in_keyspace(Role::Read)
            }
            ("raftkv.v1.Kv" | "raftkv.v1.StateMachine", "Watch")
            | ("raftkv.v1.Live", "Subscribe") => traced.lasting(Kind::Watch),
            ("raftkv.v1.StateMachine" | "raftkv.v1.Workflows", "Wait") => self.lasting(Kind::Wait),
            ("raftkv.v1.StateMachine", "Routing") => {
                Class { kind: Kind::Routing, need: Need::User, ..traced }.in_keyspace()
            }
            ("raftkv.v1.Objects", "Delete" | "Restore") => {
                traced.role_in_keyspace(Role::Admin).audited(Audit::Change)
            }
            ("raftkv.v1.Kv" | "raftkv.v1.StateMachine" | "raftkv.v1.Objects", _) => traced,
            (
                "raftkv.v1.Admin",
                "Status" | "Cluster" | "ListKeyspaces" | "GetLeaderZone" | "ListGrants"
                | "ListPlugins" | "Operation" | "Faults" | "PreviewRemoval",
            ) => traced.role(Role::Monitor).audited(Audit::Read),
            ("raftkv.v1.Admin", "LogLevel" | "Checksum") => traced.audited(Audit::Read),
            ("raftkv.v1.Outbox", "Backlogs") | ("raftkv.v1.SlotLocks", "List") => {
                traced.role(Role::Monitor).audited(Audit::Read)
            }
            ("raftkv.v1.Timers" | "raftkv.v1.Outbox", "Retry" | "Remove") => {
                traced.role_in_keyspace(Role::Admin).audited(Audit::Change)
            }
            ("raftkv.v1.RecordedCalls", "Poll") => {
                traced.role_in_keyspace(Role::Admin).audited(Audit::Poll)
            }
            ("raftkv.v1.Admin", "PluginLogs")
            | ("raftkv.v1.Timers" | "raftkv.v1.Outbox" | "raftkv.v1.CallLog", "List") => {
                traced.role_in_keyspace(Role::Admin).audited(Audit::Read)
            }
            ("raftkv.v1.Cuts", "Renew" | "Release") => {
                traced.role_in_keyspace(Role::Backup).audited(Audit::Read)
            }
            ("raftkv.v1.Admin" | "raftkv.v1.Cuts", "ReadShard") => {
                traced.role_in_keyspace(Role::Backup).audited(Audit::Stream)
            }
            ("raftkv.v1.Admin", "DownloadPlugin") | ("raftkv.v1.Cuts", "TakeCut") => {
                traced.role_in_keyspace(Role::Backup).audited(Audit::Change)
            }
            (
                "raftkv.v1.Admin",
                "ActivatePlugin" | "RollBackPlugin" | "TryRollBackPlugin" | "PreviewActivation"
                | "PreviewRollback",
            ) => traced.role_in_keyspace(Role::Admin).audited(Audit::Change),
            (
                "raftkv.v1.Admin",
                "CreateShard" | "RestoreShard" | "RestoreRows" | "ReplaceKeyspace",
            ) => traced.in_keyspace().audited(Audit::Change),
            // These name a keyspace that may be deleted, so the service checks the role.
            ("raftkv.v1.History", "List") => {
                Class { need: Need::User, ..traced }.audited(Audit::Read)
            }
            ("raftkv.v1.History", "Mark" | "Open" | "DownloadModule") => {
                Class { need: Need::User, ..traced }.audited(Audit::Change)
            }
            ("raftkv.v1.History", "Follow") => {
                Class { need: Need::User, ..traced }.audited(Audit::Stream)
            }
            ("raftkv.v1.History", "Reach") => traced.role(Role::Monitor).audited(Audit::Read),
            ("raftkv.v1.Users", "WhoAmI") => Class { need: Need::User, ..self },
            ("raftkv.v1.Users", "List") => traced.audited(Audit::Read),
            ("raftkv.v1.Users", "Confirm") => traced.role(Role::Monitor).audited(Audit::Read),
            ("raftkv.v1.Users", "Export") => traced.role(Role::Backup).audited(Audit::Change),
            ("raftkv.v1.Admin" | "raftkv.v1.Users" | "raftkv.v1.History", _) => {
                traced.audited(Audit::Change)
            }
            ("raftkv.v1.Raft", _) => open(Kind::Node),
            ("grpc.health.v1.Health", "Check") => open(Kind::HealthCheck),
            ("grpc.health.v1.Health", "Watch") => open(Kind::HealthWatch),
            (
                "grpc.reflection.v1.ServerReflection" | "grpc.reflection.v1alpha.ServerReflection",
                "ServerReflectionInfo",
            ) => Class { need: Need::User, ..self },
            _ => self,
        }
    }

    fn role(self, role: Role) -> Self {
        Class { need: Need::Role(role), ..self }
    }

    fn in_keyspace(self) -> Self {
        Class { scope: Scope::Keyspace, ..self }
    }

    fn role_in_keyspace(self, role: Role) -> Self {
        Class { need: Need::RoleInKeyspace(role), ..self }.in_keyspace()
    }

    fn single_call(self) -> Self {
        Class { answers_once: true, ..self }.role_in_keyspace(Role::Read)
    }

    fn lasting(self, kind: Kind) -> Self {
        Class { kind, ..self }.role_in_keyspace(Role::Read)
    }

    fn audited(self, audit: Audit) -> Self {
        Class { audit: Some(audit), ..self }
    }
}

/// Whether these are the headers of a gRPC call whose messages can be protobuf. Clients name their
/// protobuf codecs freely, so any subtype but `+json` counts. gRPC-Web is another protocol.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE);
    let parts = content_type.and_then(|kind| kind.as_bytes().split_at_checked(GRPC_TYPE.len()));
    let Some((kind, rest)) = parts else { return false };
    let subtype = rest.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii_end();
    kind.eq_ignore_ascii_case(GRPC_TYPE)
        && matches!(subtype, [] | [b'+', ..])
        && !subtype.eq_ignore_ascii_case(b"+json")
}

/// Whether a path is that of a plugin's gRPC service.
pub(crate) fn is_plugin_service(path: &str) -> bool {
    path.strip_prefix('/').is_some_and(|service| service.starts_with(PACKAGE_PREFIX))
}

/// Whether a route is also served below `/ks/{keyspace}`.
pub(crate) fn acts_on_keyspace(method: &str, path: &str) -> bool {
    let request = Request::builder().method(method).uri(path).body(());
    request.is_ok_and(|request| Class::of(&request).scope == Scope::Keyspace)
}

/// The name in a path that begins with `/ks/{keyspace}/`, and the path behind it.
pub(super) fn split_keyspace(path: &str) -> Option<(&str, &str)> {
    let rest = path.strip_prefix("/ks/")?;
    Some(rest.split_at(rest.find('/')?))
}

/// Whether a query string asks to wait.
fn is_long_poll(query: &str) -> bool {
    let mut names = query.split('&').filter_map(|pair| pair.split('=').next());
    names.any(|name| {
        matches!(&*percent_decode_str(name).decode_utf8_lossy(), "after_index" | "wait")
    })
}

/// Whether a path below `/admin/` activates a plugin or rolls it back.
fn is_switch(path: &str) -> bool {
    let call = path.strip_prefix("plugin/").and_then(|rest| rest.split_once('/'));
    matches!(call, Some((_, "activate" | "rollback")))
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
            "cluster"
                | "activity"
                | "outbox"
                | "locks"
                | "auth"
                | "balancer"
                | "level"
                | "keyspace"
                | "shard"
                | "node"
                | "operation"
                | "plugin"
        ),
        Some(("keyspace", item)) => {
            matches!(item.split_once('/'), None | Some((_, "leader-zone" | "grants")))
        }
        Some(("node", item)) => {
            matches!(item.split_once('/'), None | Some((_, "history" | "removal")))
        }
        Some(("shard" | "operation" | "plugin", item)) => !item.contains('/'),
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(path: &str) -> Class {
        // Only a target that is an authority has an empty path.
        let target = if path.is_empty() { "localhost:1" } else { path };
        Class::of(&Request::get(target).body(()).unwrap())
    }

    #[test]
    fn nodes_are_known_by_what_they_ask_for() {
        assert_eq!(of("/raftkv.v1.Raft/Order").kind, Kind::Node);
        for path in ["/raftkv.v1.Kv/Get", "/kv/raftkv.v1.Raft/", "/raftkv.v1.Raft", "/", ""] {
            assert_ne!(of(path).kind, Kind::Node, "{path}");
        }
    }

    #[test]
    fn a_long_poll_is_recognised_however_its_parameters_are_written() {
        for path in ["/query/k?wait=1s", "/ks/a/query/?stale=false&%61fter_index=1"] {
            assert_eq!(of(path).kind, Kind::Wait, "{path}");
        }
        for path in ["/query/wait", "/query/k?stale=wait", "/admin/operation/1?wait=1s"] {
            assert_eq!(of(path).kind, Kind::Ordinary, "{path}");
        }
    }

    #[test]
    fn a_path_that_is_not_listed_needs_the_admin_role() {
        for path in [
            "",
            "*",
            "/",
            "/new",
            "/ks/a/healthz",
            "/ks/a/raftkv.v1.Raft/Join",
            "/ks/a/ks/b/kv/c",
            "//healthz",
            "/healthz/../metrics",
            "/%68ealthz",
            "/admin/backup",
            "/admin/shard/a/data",
            "/raftkv.v1.Admin/Backup",
            "/raftkv.v1.Kv/New",
            "/raftkv.v1.Raft",
            "/raftkv.v1.Rafts/Join",
        ] {
            assert_eq!(of(path).need, Need::Role(Role::Admin), "{path}");
        }
    }
}
