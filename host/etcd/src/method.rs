//! The methods that are served, and their paths in gRPC and in the JSON gateway.

/// A method of etcd's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Range,
    Put,
    DeleteRange,
    Txn,
    Compact,
    Watch,
    LeaseGrant,
    LeaseRevoke,
    LeaseKeepAlive,
    LeaseTimeToLive,
    LeaseLeases,
    MemberList,
    Alarm,
    Status,
    Defragment,
    Hash,
    HashKv,
    Snapshot,
    Authenticate,
    AuthEnable,
    AuthDisable,
    AuthStatus,
    UserAdd,
    UserGet,
    UserList,
    UserDelete,
    UserChangePassword,
    UserGrantRole,
    UserRevokeRole,
    RoleAdd,
    RoleGet,
    RoleList,
    RoleDelete,
    RoleGrantPermission,
    RoleRevokePermission,
    Lock,
    Unlock,
    Campaign,
    Proclaim,
    Leader,
    Observe,
    Resign,
}

/// A path that belongs to etcd's API. Without a method, it is one that is not served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    Grpc(Option<Method>),
    Json(Option<Method>),
    /// `/version`.
    Version,
    /// `/health`.
    Health,
    /// `/livez`, `/readyz` and the paths below them. Only a bound port has these as etcd's.
    Checks,
    /// `/metrics`, likewise.
    Metrics,
}

pub(crate) struct Row {
    pub method: Method,
    pub grpc: &'static str,
    json: &'static str,
    /// The names of its request and response in `etcd.proto`.
    pub messages: [&'static str; 2],
}

const fn row(
    method: Method,
    (grpc, json): (&'static str, &'static str),
    messages: [&'static str; 2],
) -> Row {
    Row { method, grpc, json, messages }
}

/// In the order of [`Method`].
#[rustfmt::skip]
pub(crate) const METHODS: [Row; 42] = [
    row(Method::Range, ("KV/Range", "kv/range"), ["RangeRequest", "RangeResponse"]),
    row(Method::Put, ("KV/Put", "kv/put"), ["PutRequest", "PutResponse"]),
    row(Method::DeleteRange, ("KV/DeleteRange", "kv/deleterange"), ["DeleteRangeRequest", "DeleteRangeResponse"]),
    row(Method::Txn, ("KV/Txn", "kv/txn"), ["TxnRequest", "TxnResponse"]),
    row(Method::Compact, ("KV/Compact", "kv/compaction"), ["CompactionRequest", "HeaderResponse"]),
    row(Method::Watch, ("Watch/Watch", "watch"), ["WatchRequest", "WatchResponse"]),
    row(Method::LeaseGrant, ("Lease/LeaseGrant", "lease/grant"), ["LeaseGrantRequest", "LeaseResponse"]),
    row(Method::LeaseRevoke, ("Lease/LeaseRevoke", "lease/revoke"), ["LeaseRequest", "HeaderResponse"]),
    row(Method::LeaseKeepAlive, ("Lease/LeaseKeepAlive", "lease/keepalive"), ["LeaseRequest", "LeaseResponse"]),
    row(Method::LeaseTimeToLive, ("Lease/LeaseTimeToLive", "lease/timetolive"), ["LeaseRequest", "LeaseTimeToLiveResponse"]),
    row(Method::LeaseLeases, ("Lease/LeaseLeases", "lease/leases"), ["Empty", "LeaseLeasesResponse"]),
    row(Method::MemberList, ("Cluster/MemberList", "cluster/member/list"), ["Empty", "MemberListResponse"]),
    row(Method::Alarm, ("Maintenance/Alarm", "maintenance/alarm"), ["AlarmRequest", "AlarmResponse"]),
    row(Method::Status, ("Maintenance/Status", "maintenance/status"), ["Empty", "StatusResponse"]),
    row(Method::Defragment, ("Maintenance/Defragment", "maintenance/defragment"), ["Empty", "HeaderResponse"]),
    row(Method::Hash, ("Maintenance/Hash", "maintenance/hash"), ["Empty", "HashResponse"]),
    row(Method::HashKv, ("Maintenance/HashKV", "maintenance/hashkv"), ["HashKVRequest", "HashKVResponse"]),
    row(Method::Snapshot, ("Maintenance/Snapshot", "maintenance/snapshot"), ["Empty", "SnapshotResponse"]),
    row(Method::Authenticate, ("Auth/Authenticate", "auth/authenticate"), ["AuthenticateRequest", "AuthenticateResponse"]),
    row(Method::AuthEnable, ("Auth/AuthEnable", "auth/enable"), ["Empty", "HeaderResponse"]),
    row(Method::AuthDisable, ("Auth/AuthDisable", "auth/disable"), ["Empty", "HeaderResponse"]),
    row(Method::AuthStatus, ("Auth/AuthStatus", "auth/status"), ["Empty", "AuthStatusResponse"]),
    row(Method::UserAdd, ("Auth/UserAdd", "auth/user/add"), ["AuthUserAddRequest", "HeaderResponse"]),
    row(Method::UserGet, ("Auth/UserGet", "auth/user/get"), ["AuthUserGetRequest", "AuthUserGetResponse"]),
    row(Method::UserList, ("Auth/UserList", "auth/user/list"), ["Empty", "AuthUserListResponse"]),
    row(Method::UserDelete, ("Auth/UserDelete", "auth/user/delete"), ["AuthUserDeleteRequest", "HeaderResponse"]),
    row(Method::UserChangePassword, ("Auth/UserChangePassword", "auth/user/changepw"), ["AuthUserChangePasswordRequest", "HeaderResponse"]),
    row(Method::UserGrantRole, ("Auth/UserGrantRole", "auth/user/grant"), ["AuthUserGrantRoleRequest", "HeaderResponse"]),
    row(Method::UserRevokeRole, ("Auth/UserRevokeRole", "auth/user/revoke"), ["AuthUserRevokeRoleRequest", "HeaderResponse"]),
    row(Method::RoleAdd, ("Auth/RoleAdd", "auth/role/add"), ["AuthRoleAddRequest", "HeaderResponse"]),
    row(Method::RoleGet, ("Auth/RoleGet", "auth/role/get"), ["AuthRoleGetRequest", "AuthRoleGetResponse"]),
    row(Method::RoleList, ("Auth/RoleList", "auth/role/list"), ["Empty", "AuthRoleListResponse"]),
    row(Method::RoleDelete, ("Auth/RoleDelete", "auth/role/delete"), ["AuthRoleDeleteRequest", "HeaderResponse"]),
    row(Method::RoleGrantPermission, ("Auth/RoleGrantPermission", "auth/role/grant"), ["AuthRoleGrantPermissionRequest", "HeaderResponse"]),
    row(Method::RoleRevokePermission, ("Auth/RoleRevokePermission", "auth/role/revoke"), ["AuthRoleRevokePermissionRequest", "HeaderResponse"]),
    row(Method::Lock, ("Lock/Lock", "lock/lock"), ["LockRequest", "LockResponse"]),
    row(Method::Unlock, ("Lock/Unlock", "lock/unlock"), ["UnlockRequest", "HeaderResponse"]),
    row(Method::Campaign, ("Election/Campaign", "election/campaign"), ["CampaignRequest", "CampaignResponse"]),
    row(Method::Proclaim, ("Election/Proclaim", "election/proclaim"), ["ProclaimRequest", "HeaderResponse"]),
    row(Method::Leader, ("Election/Leader", "election/leader"), ["LeaderRequest", "LeaderResponse"]),
    row(Method::Observe, ("Election/Observe", "election/observe"), ["LeaderRequest", "LeaderResponse"]),
    row(Method::Resign, ("Election/Resign", "election/resign"), ["ResignRequest", "HeaderResponse"]),
];

impl Method {
    /// Whether its responses are a stream.
    pub fn is_stream(self) -> bool {
        matches!(self, Method::Watch | Method::LeaseKeepAlive | Method::Snapshot | Method::Observe)
    }

    /// Whether its requests are a stream too.
    pub fn takes_stream(self) -> bool {
        matches!(self, Method::Watch | Method::LeaseKeepAlive)
    }

    /// Whether its one response waits for other clients.
    pub fn waits(self) -> bool {
        matches!(self, Method::Lock | Method::Campaign)
    }

    /// Whether it can last for as long as its client likes.
    pub(crate) fn is_lasting(self) -> bool {
        self.is_stream() || self.waits()
    }

    /// Whether it changes etcd's users or roles, or turns them on or off.
    pub fn changes_users(self) -> bool {
        let Row { grpc, messages: [_, response], .. } = self.row();
        grpc.starts_with("Auth/") && *response == "HeaderResponse"
    }

    /// Whether it belongs to the service `Lock` or `Election`.
    pub(crate) fn is_recipe(self) -> bool {
        self.package() != "etcdserverpb"
    }

    /// The protobuf package of its service.
    pub(crate) fn package(self) -> &'static str {
        use Method as M;
        match self {
            M::Lock | M::Unlock => "v3lockpb",
            M::Campaign | M::Proclaim | M::Leader | M::Observe | M::Resign => "v3electionpb",
            _ => "etcdserverpb",
        }
    }

    pub(crate) fn row(self) -> &'static Row {
        &METHODS[self as usize]
    }
}

impl Path {
    /// The probe that a path stands for on a bound port.
    pub fn of_probe(path: &str) -> Option<Self> {
        match path {
            "/health" => Some(Path::Health),
            "/metrics" => Some(Path::Metrics),
            _ => matches!(path.split('/').nth(1), Some("livez" | "readyz")).then_some(Path::Checks),
        }
    }

    /// None if the path is not etcd's.
    pub fn of(path: &str) -> Option<Self> {
        let find = |test: &dyn Fn(&Row) -> bool| METHODS.iter().find(|row| test(row));
        for package in ["etcdserverpb", "v3lockpb", "v3electionpb"] {
            let rest = path.strip_prefix('/').and_then(|rest| rest.strip_prefix(package));
            if let Some(name) = rest.and_then(|rest| rest.strip_prefix('.')) {
                let row = find(&|row| row.grpc == name && row.method.package() == package);
                return Some(Path::Grpc(row.map(|row| row.method)));
            }
        }
        if let Some(name) = path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/")) {
            // Older clients have the leases below `kv/`.
            let name = if name.starts_with("kv/lease/") { &name["kv/".len()..] } else { name };
            return Some(Path::Json(find(&|row| row.json == name).map(|row| row.method)));
        }
        match path {
            "/version" => Some(Path::Version),
            "/health" => Some(Path::Health),
            _ => None,
        }
    }

    /// The method, if it is served.
    pub fn method(self) -> Option<Method> {
        match self {
            Path::Grpc(method) | Path::Json(method) => method,
            Path::Version | Path::Health | Path::Checks | Path::Metrics => None,
        }
    }
}
