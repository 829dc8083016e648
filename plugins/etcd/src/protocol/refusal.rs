//! The plugin's failures. Clients compare etcd's texts letter by letter, so those must not change.

use raft_kv_sdk::Failure;

const INVALID_ARGUMENT: u32 = 3;
const NOT_FOUND: u32 = 5;
const RESOURCE_EXHAUSTED: u32 = 8;
const FAILED_PRECONDITION: u32 = 9;
const OUT_OF_RANGE: u32 = 11;

/// Why a request is refused. As a [`Failure`], it has the gRPC status code and the message for the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Compacted,
    FutureRevision,
    EmptyKey,
    KeyNotFound,
    ValueProvided,
    LeaseProvided,
    InvalidSort,
    DuplicateKey,
    TooManyOperations,
    LeaseNotFound,
    LeaseExists,
    TtlTooLarge,
    NoSpace,
    /// This and the following are not etcd's.
    KeyTooLong,
    LeaseFull,
    TooManyAlarms,
    Malformed,
}

impl Refusal {
    /// The gRPC status code and the message.
    pub fn status(self) -> (u32, &'static str) {
        match self {
            Self::Compacted => {
                (OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")
            }
            Self::FutureRevision => {
                (OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision")
            }
            Self::EmptyKey => (INVALID_ARGUMENT, "etcdserver: key is not provided"),
            Self::KeyNotFound => (INVALID_ARGUMENT, "etcdserver: key not found"),
            Self::ValueProvided => (INVALID_ARGUMENT, "etcdserver: value is provided"),
            Self::LeaseProvided => (INVALID_ARGUMENT, "etcdserver: lease is provided"),
            Self::InvalidSort => (INVALID_ARGUMENT, "etcdserver: invalid sort option"),
            Self::DuplicateKey => {
                (INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request")
            }
            Self::TooManyOperations => {
                (INVALID_ARGUMENT, "etcdserver: too many operations in txn request")
            }
            Self::LeaseNotFound => (NOT_FOUND, "etcdserver: requested lease not found"),
            Self::LeaseExists => (FAILED_PRECONDITION, "etcdserver: lease already exists"),
            Self::TtlTooLarge => (OUT_OF_RANGE, "etcdserver: too large lease TTL"),
            Self::NoSpace => (RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded"),
            Self::TooManyAlarms => (RESOURCE_EXHAUSTED, "there are 64 alarms: disarm some first"),
            Self::KeyTooLong => (INVALID_ARGUMENT, "a key or a range's end is longer than 64 KiB"),
            Self::LeaseFull => (
                RESOURCE_EXHAUSTED,
                "the lease has as many keys as one command can delete: use another lease, or \
                 raise the keyspace's fuel",
            ),
            Self::Malformed => (
                INVALID_ARGUMENT,
                "this is not a request of the plugin etcd: use a client of etcd, such as etcdctl",
            ),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let (code, message) = refusal.status();
        Failure::new(code, message)
    }
}
