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
    Authenticate,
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
pub(crate) const METHODS: [Row; 16] = [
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
    row(Method::Authenticate, ("Auth/Authenticate", "auth/authenticate"), ["AuthenticateRequest", "AuthenticateResponse"]),
];

impl Method {
    /// Whether its requests and responses are streams.
    pub fn is_stream(self) -> bool {
        matches!(self, Method::Watch | Method::LeaseKeepAlive)
    }

    pub(crate) fn row(self) -> &'static Row {
        &METHODS[self as usize]
    }
}

impl Path {
    /// None if the path is not etcd's.
    pub fn of(path: &str) -> Option<Self> {
        let find = |test: &dyn Fn(&Row) -> bool| METHODS.iter().find(|row| test(row));
        if let Some(name) = path.strip_prefix("/etcdserverpb.") {
            return Some(Path::Grpc(find(&|row| row.grpc == name).map(|row| row.method)));
        }
        if let Some(name) = path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/")) {
            // Older clients have the leases below `kv/`.
            let name = if name.starts_with("kv/lease/") { &name["kv/".len()..] } else { name };
            return Some(Path::Json(find(&|row| row.json == name).map(|row| row.method)));
        }
        match path {
            "/version" => Some(Path::Version),
            "/health" => Some(Path::Health),
            _ if path.starts_with("/v3lockpb.") || path.starts_with("/v3electionpb.") => {
                Some(Path::Grpc(None))
            }
            _ => None,
        }
    }

    /// The method, if it is served.
    pub fn method(self) -> Option<Method> {
        match self {
            Path::Grpc(method) | Path::Json(method) => method,
            Path::Version | Path::Health => None,
        }
    }
}
