//! The service's errors as gRPC statuses: the one place where they are mapped.

use std::sync::OnceLock;

use axum::response::Response;
use http::HeaderMap;
use raft_kv_common::bounds::Bound;
use raft_kv_proto::{
    message, status_with_detail,
    v1::{self, ErrorDetail, OperationError, error_detail::Detail, plugin_error::Kind},
};
use raft_kv_service::{FailureKind, MAX_MODULE_BYTES, ServiceError};
use tonic::{Code, Status};

/// Less than the work that an overloaded line holds, so that it does not run empty meanwhile.
const OVERLOAD_RETRY_MS: u64 = 100;

/// The status of a failed call.
pub(crate) fn status_of(error: ServiceError) -> Status {
    let message = error.to_string();
    let (code, detail) = code_and_detail(error);
    status_with_detail(code, message, detail)
}

/// The gRPC answer for overload. It is encoded once, because a saturated node gives it to most calls.
pub(super) fn overloaded(error: &ServiceError) -> Response {
    static HEADERS: OnceLock<HeaderMap> = OnceLock::new();
    let encode = || status_of(error.clone()).into_http::<()>().into_parts().0.headers;
    let mut response = Response::default();
    *response.headers_mut() = HEADERS.get_or_init(encode).clone();
    response
}

/// The failure of one operation among many.
pub(crate) fn operation_error(error: ServiceError) -> OperationError {
    let message = error.to_string();
    let (code, detail) = code_and_detail(error);
    let detail = Some(message!(ErrorDetail { detail: Some(detail) }));
    message!(OperationError { code: code as i32, message, detail })
}

/// The status of a message that is too long to be decoded.
pub(crate) fn oversized_message(limit: usize) -> Status {
    oversized(Bound::RequestBytes, limit)
}

/// The same for a limit that belongs to another bound.
pub(crate) fn oversized(bound: Bound, limit: usize) -> Status {
    let (field, limit) = ("request", format!("at most {limit} bytes"));
    let message = format!("the message is too long: {limit} are allowed");
    status_of(ServiceError::invalid(field, &limit, &bound.refusal(&message)))
}

/// The status of an upload that is too long to be decoded.
pub(crate) fn oversized_module() -> Status {
    let limit = format!("at most {MAX_MODULE_BYTES} bytes");
    let message = format!("the module is too long: {limit} are allowed");
    status_of(ServiceError::invalid("module", &limit, &Bound::ModuleBytes.refusal(&message)))
}

/// The status of a node that does not serve now, and has not begun the request.
pub(crate) fn node_unavailable(reason: String) -> Status {
    let detail = Detail::NodeUnavailable(message!(v1::NodeUnavailable { reason: reason.clone() }));
    status_with_detail(Code::Unavailable, reason, detail)
}

/// The status of a scan whose client has stopped reading.
pub(crate) fn scan_interrupted() -> Status {
    let message = "the scan was not read in time: continue from the cursor of the last page";
    let detail = Detail::ScanInterrupted(v1::ScanInterrupted::default());
    status_with_detail(Code::Aborted, Bound::Silence.refusal(message), detail)
}

/// The status of a call to a method that does not exist.
pub(crate) fn unknown_method() -> Status {
    let message = "the node does not have this method: reflection lists the ones it has";
    status_with_detail(
        Code::Unimplemented,
        message,
        Detail::Unsupported(v1::Unsupported::default()),
    )
}

/// Adds a detail to an error in these headers or trailers that has none, as tonic's own errors do.
pub(crate) fn complete(headers: &mut HeaderMap) {
    let has_failed = headers.get("grpc-status").is_some_and(|code| code != "0");
    if has_failed
        && !headers.contains_key("grpc-status-details-bin")
        && let Some(status) = Status::from_header_map(headers)
    {
        overwrite(headers, &with_detail_of_code(&status));
    }
}

/// Replaces the status of a message above the decoder's limit. That is an invalid argument to our
/// users; tonic calls it out of range, which no handler behind tonic answers.
pub(crate) fn name_oversized(headers: &mut HeaderMap, named: impl FnOnce() -> Status) {
    let code = headers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()));
    if code == Some(Code::OutOfRange) {
        overwrite(headers, &named());
    }
}

fn overwrite(headers: &mut HeaderMap, status: &Status) {
    // The code is added first, and cannot fail.
    if let Err(error) = status.add_header(headers) {
        tracing::debug!("cannot describe an error: {error}");
    }
}

/// The same status with the detail that its code implies.
fn with_detail_of_code(status: &Status) -> Status {
    let text = || status.message().to_owned();
    let detail = match status.code() {
        Code::Unimplemented if status.message().is_empty() => return unknown_method(),
        Code::Unimplemented => Detail::Unsupported(v1::Unsupported::default()),
        Code::InvalidArgument => {
            let field = "request".to_owned();
            Detail::InvalidArgument(message!(v1::InvalidArgument {
                field,
                limit: text(),
                unix_ms: 0
            }))
        }
        Code::Unauthenticated => Detail::Unauthenticated(v1::Unauthenticated::default()),
        Code::NotFound => Detail::NotFound(v1::NotFound::default()),
        Code::FailedPrecondition => Detail::Conflict(message!(v1::Conflict { message: text() })),
        Code::ResourceExhausted => Detail::ResourceExhausted(message!(v1::ResourceExhausted {
            resource: text(),
            retry_after_ms: 0
        })),
        // The call may or may not have taken effect.
        Code::DeadlineExceeded | Code::Unavailable | Code::Cancelled => {
            Detail::OutcomeUnknown(message!(v1::OutcomeUnknown { reason: text() }))
        }
        _ => Detail::InternalError(v1::InternalError::default()),
    };
    status_with_detail(status.code(), text(), detail)
}

fn code_and_detail(error: ServiceError) -> (Code, Detail) {
    let pause_ms = if error.is_overload() { OVERLOAD_RETRY_MS } else { 0 };
    match error {
        ServiceError::InvalidArgument { field, limit, .. } => {
            let detail = message!(v1::InvalidArgument { field, limit, unix_ms: 0 });
            (Code::InvalidArgument, Detail::InvalidArgument(detail))
        }
        ServiceError::NotOpen { unix_ms, is_over } => not_open(unix_ms, is_over),
        ServiceError::NotLeader { shard, leader, .. } => {
            let (leader, address) = leader.unwrap_or_default();
            let detail = message!(v1::NotLeader { shard, leader, address });
            (Code::Unavailable, Detail::NotLeader(detail))
        }
        ServiceError::ShardUnavailable { shard, reason } => {
            let detail = message!(v1::ShardUnavailable { shard, reason });
            (Code::Unavailable, Detail::ShardUnavailable(detail))
        }
        ServiceError::StaleRouting { version, owner, leader, .. } => {
            let (leader, address) = leader.unwrap_or_default();
            let detail = message!(v1::StaleRouting { version, shard: owner, leader, address });
            (Code::Unavailable, Detail::StaleRouting(detail))
        }
        ServiceError::Frozen { shard } => {
            let reason = "it is frozen, or a transaction has locked the slot".to_owned();
            let detail = message!(v1::ShardUnavailable { shard, reason });
            (Code::Unavailable, Detail::ShardUnavailable(detail))
        }
        ServiceError::Unauthenticated { .. } => {
            (Code::Unauthenticated, Detail::Unauthenticated(v1::Unauthenticated::default()))
        }
        ServiceError::PermissionDenied { user, role, .. } => {
            let detail =
                message!(v1::PermissionDenied { user: user.to_owned(), role: role.to_string() });
            (Code::PermissionDenied, Detail::PermissionDenied(detail))
        }
        ServiceError::NotFound { what, name } => {
            (Code::NotFound, Detail::NotFound(message!(v1::NotFound { what, name })))
        }
        ServiceError::NoKeyspace { name, .. } => (
            Code::NotFound,
            Detail::NotFound(message!(v1::NotFound { what: "keyspace".to_owned(), name })),
        ),
        ServiceError::KeyspaceFull { .. } => exhausted("keyspace-bytes".to_owned(), 0),
        ServiceError::Compacted { shard } => {
            (Code::OutOfRange, Detail::Compacted(message!(v1::Compacted { shard })))
        }
        ServiceError::Conflict { message } | ServiceError::NoEvents(message) => {
            (Code::FailedPrecondition, Detail::Conflict(message!(v1::Conflict { message })))
        }
        ServiceError::Plugin { kind, code, message } => {
            let status = match kind {
                // Not `Aborted`, which generic clients retry.
                FailureKind::Failed => Code::FailedPrecondition,
                _ => Code::Internal,
            };
            let detail =
                message!(v1::PluginError { kind: plugin_kind(kind) as i32, code, message });
            (status, Detail::PluginError(detail))
        }
        ServiceError::ResourceExhausted { resource, .. } => exhausted(resource, pause_ms),
        ServiceError::CallerLimit { limit: resource, name, retry_after_ms } => {
            let limit = name.to_owned();
            let detail = message!(v1::ResourceExhausted { resource, retry_after_ms, limit });
            (Code::ResourceExhausted, Detail::ResourceExhausted(detail))
        }
        ServiceError::DiskFull { node, .. } => exhausted(format!("disk of node {node}"), 0),
        ServiceError::OtherPlugin { shard, plugin } | ServiceError::NoObjects { shard, plugin } => {
            (
                Code::FailedPrecondition,
                Detail::OtherPlugin(message!(v1::OtherPlugin { shard, plugin })),
            )
        }
        ServiceError::AnswerNotKept => {
            (Code::DataLoss, Detail::AnswerNotKept(v1::AnswerNotKept::default()))
        }
        ServiceError::OutcomeUnknown { reason } => (
            Code::DeadlineExceeded,
            Detail::OutcomeUnknown(message!(v1::OutcomeUnknown { reason })),
        ),
        ServiceError::Internal(_) => {
            (Code::Internal, Detail::InternalError(v1::InternalError::default()))
        }
    }
}

fn not_open(unix_ms: u64, is_over: bool) -> (Code, Detail) {
    let limit = if is_over { "a time not yet passed" } else { "a time within the next hour" };
    let (field, limit) = ("not_after_ms".to_owned(), limit.to_owned());
    (
        Code::InvalidArgument,
        Detail::InvalidArgument(message!(v1::InvalidArgument { field, limit, unix_ms })),
    )
}

fn exhausted(resource: String, retry_after_ms: u64) -> (Code, Detail) {
    let detail = message!(v1::ResourceExhausted { resource, retry_after_ms });
    (Code::ResourceExhausted, Detail::ResourceExhausted(detail))
}

fn plugin_kind(kind: FailureKind) -> Kind {
    match kind {
        FailureKind::Failed => Kind::Failed,
        FailureKind::Panic => Kind::Panic,
        FailureKind::Trap => Kind::Trap,
        FailureKind::OutOfFuel => Kind::OutOfFuel,
        FailureKind::MemoryLimit => Kind::MemoryLimit,
        FailureKind::CallDepth => Kind::CallDepth,
        FailureKind::BadCall => Kind::BadCall,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_without_a_detail_gets_one_and_keeps_its_code_and_message() {
        for code in (0..=16).map(Code::from_i32) {
            let mut headers = HeaderMap::new();
            Status::new(code, "why").add_header(&mut headers).unwrap();
            complete(&mut headers);
            let status = Status::from_header_map(&headers).unwrap();
            assert_eq!((status.code(), status.message()), (code, "why"));
            assert_eq!(raft_kv_proto::detail_of(&status).is_some(), code != Code::Ok, "{code:?}");
        }
    }

    #[test]
    fn a_refusal_for_lack_of_room_is_retryable_and_names_its_bound() {
        for (bound, name) in
            [(Bound::ProposalBytes, "(proposal-bytes)"), (Bound::LongReads, "(long-reads)")]
        {
            let status = status_of(ServiceError::of_bound(bound));
            assert_eq!(status.code(), Code::ResourceExhausted);
            assert!(status.message().contains(name), "{status:?}");
            let detail = raft_kv_proto::detail_of(&status);
            assert!(matches!(detail, Some(Detail::ResourceExhausted(_))), "{detail:?}");
        }
    }
}
