//! The service's errors as etcd's. Clients compare the texts that begin with `etcdserver:` letter by letter.

use raft_kv_plugin_etcd::protocol::Refusal;
use raft_kv_service::{FailureKind, ServiceError};
use tonic::{Code, Status};

/// The status for an error of the service. One that etcd does not have keeps its own text.
pub fn status_of(error: ServiceError) -> Status {
    use ServiceError as E;
    match error {
        E::Plugin { kind: FailureKind::Failed, code, message } => {
            Status::new(Code::from_i32(code.max(1).cast_signed()), message)
        }
        E::Plugin { kind: FailureKind::OutOfFuel | FailureKind::MemoryLimit, .. } => {
            Status::resource_exhausted(format!(
                "{error}; nothing was changed: use smaller ranges, or raise the keyspace's limits"
            ))
        }
        E::NotLeader { .. } => no_leader(),
        E::ShardUnavailable { .. }
        | E::StaleRouting { .. }
        | E::Frozen { .. }
        | E::NotOpen { .. }
        | E::AnswerNotKept
        | E::OutcomeUnknown { .. } => timed_out(),
        E::KeyspaceFull { .. } | E::DiskFull { .. } => {
            Status::resource_exhausted(Refusal::NoSpace.status().1)
        }
        _ if error.is_overload() => too_many_requests(),
        E::ResourceExhausted { .. } | E::CallerLimit { .. } => {
            Status::resource_exhausted(error.to_string())
        }
        E::Unauthenticated { .. } => Status::unauthenticated("etcdserver: invalid auth token"),
        E::PermissionDenied { .. } => permission_denied(),
        E::InvalidArgument { message, .. } => Status::invalid_argument(message),
        E::NoKeyspace { message, .. } | E::Conflict { message } => {
            Status::failed_precondition(message)
        }
        _ => Status::internal(error.to_string()),
    }
}

/// Reports an exceeded limit as `Unavailable`: etcd's Go client reopens a stream only after that code.
pub fn for_stream(status: Status) -> Status {
    match status.code() {
        Code::ResourceExhausted => Status::unavailable(status.message()),
        _ => status,
    }
}

/// The request has no credentials, and the node has users.
pub fn no_user() -> Status {
    Status::invalid_argument("etcdserver: user name is empty")
}

/// The request exceeds [`MAX_REQUEST_BYTES`](crate::MAX_REQUEST_BYTES).
pub fn too_large() -> Status {
    Status::invalid_argument("etcdserver: request is too large")
}

/// The method is not served.
pub fn unimplemented() -> Status {
    Status::unimplemented(
        "RaftKV does not serve this part of etcd's API: docs/etcd.md lists the replacements",
    )
}

/// The node stops. Clients resume a stream on another node.
pub fn stopping() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

/// The body of a call has ended before its request.
pub fn no_message() -> Status {
    Status::invalid_argument("the call has no message")
}

pub(crate) fn too_many_requests() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

pub(crate) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// A write may or may not have taken effect.
pub(crate) fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

pub(crate) fn permission_denied() -> Status {
    Status::permission_denied("etcdserver: permission denied")
}

pub(crate) fn malformed(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(format!("the request is malformed: {:.200}", error.to_string()))
}

/// A reply that the plugin `etcd` would not have given.
pub(crate) fn foreign_reply() -> Status {
    Status::internal("the keyspace's plugin does not answer like the plugin etcd")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overload_is_the_error_that_clients_of_etcd_know() {
        let status = status_of(ServiceError::overload());
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert_eq!(status.message(), "etcdserver: too many requests");
    }
}
