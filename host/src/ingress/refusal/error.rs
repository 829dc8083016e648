//! The service's errors as HTTP answers: the one place where they are mapped.

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use raft_kv_plugin_kv::protocol::failure;
use raft_kv_service::{FailureKind, ServiceError};
use serde::Serialize;

/// Seconds after which a request that met a busy or unavailable shard is worth repeating.
const RETRY_AFTER: u32 = 1;

/// An error answer: `{"error": {"code", "message"}}`.
#[derive(Debug)]
pub(crate) struct ApiError {
    status: StatusCode,
    code: &'static str,
    message: String,
    plugin_code: Option<u32>,
    name: Option<String>,
    call: Option<usize>,
    /// Seconds for `Retry-After`, if the status has one.
    retry_after: u32,
}

/// The body of every error.
#[derive(Serialize, utoipa::ToSchema)]
pub(crate) struct ErrorBody {
    error: ErrorFields,
}

#[derive(Serialize, utoipa::ToSchema)]
struct ErrorFields {
    /// Names the kind of error for programs, such as `not_found`.
    code: &'static str,
    /// Explains it for people. The wording can change.
    message: String,
    /// The plugin's own code, if the plugin refused the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    plugin_code: Option<u32>,
    /// The name of the error that an object's method has returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The position of the call that made a transaction fail, from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    call: Option<usize>,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        ApiError {
            status,
            code,
            message: message.into(),
            plugin_code: None,
            name: None,
            call: None,
            retry_after: RETRY_AFTER,
        }
    }

    /// The error of a command or query whose plugin need not be the key-value store, so that the
    /// plugin's codes have no known meaning.
    pub(crate) fn of_any_plugin(error: ServiceError) -> Self {
        let error = ApiError::from(error);
        match error.plugin_code {
            Some(_) => ApiError { status: StatusCode::CONFLICT, code: "plugin_error", ..error },
            None => error,
        }
    }

    /// The error of a call on objects. A refusal that is no method's own is a fault of the plugin.
    pub(crate) fn of_objects(error: ServiceError) -> Self {
        let (plain, status) = (ApiError::from(error.clone()), StatusCode::INTERNAL_SERVER_ERROR);
        match error.object_error() {
            Some(refusal) => ApiError {
                status: StatusCode::from_u16(refusal.status).unwrap_or(status),
                code: "object_error",
                message: refusal.message.to_owned(),
                name: Some(refusal.name.to_owned()),
                ..plain
            },
            None if plain.plugin_code.is_some() => {
                ApiError { status, code: "plugin_error", ..plain }
            }
            None => plain,
        }
    }

    /// The bytes of the last answer on an HTTP/1 connection.
    pub(crate) fn into_last_http1_answer(self) -> Bytes {
        let status = self.status;
        let body = serde_json::to_string(&self.into_body()).expect("strings always serialize");
        let length = body.len();
        Bytes::from(format!(
            "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncache-control: no-store\r\n\
             content-length: {length}\r\nconnection: close\r\n\r\n{body}"
        ))
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    pub(crate) fn into_body(self) -> ErrorBody {
        let ApiError { code, message, plugin_code, name, call, .. } = self;
        ErrorBody { error: ErrorFields { code, message, plugin_code, name, call } }
    }

    /// Prefixes the message with the part of the request that failed.
    pub(crate) fn at(mut self, part: &str, place: usize) -> Self {
        self.message = format!("{part} {place}: {}", self.message);
        self
    }

    /// Names the call of a transaction that failed.
    pub(crate) fn in_call(self, call: Option<usize>) -> Self {
        ApiError { call, ..self }
    }

    /// The error for a malformed request.
    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        ApiError::new(StatusCode::BAD_REQUEST, "invalid_argument", message)
    }
}

impl From<ServiceError> for ApiError {
    fn from(error: ServiceError) -> Self {
        let (status, code) = match &error {
            ServiceError::InvalidArgument { field, .. } if field == "value" => {
                (StatusCode::PAYLOAD_TOO_LARGE, "invalid_argument")
            }
            // Over HTTP, `Idempotency-Key` and `once` make sessions, and the node sets their times.
            ServiceError::InvalidArgument { field, .. } if field == "sequence" => {
                let message = "the Idempotency-Key was used for another write of this key, or the \
                               number in `once` was used or acknowledged before";
                let status = StatusCode::UNPROCESSABLE_ENTITY;
                return ApiError::new(status, "idempotency_key_reused", message);
            }
            ServiceError::InvalidArgument { field, .. } if field == "request_id" => {
                (StatusCode::UNPROCESSABLE_ENTITY, "idempotency_key_reused")
            }
            ServiceError::NotOpen { .. } => {
                let message = "the Idempotency-Key cannot be recorded, because the shard's time is \
                               far from this node's: if that lasts, check the clocks, and set the \
                               shard's time with POST /admin/shard/{id}/set-time";
                let status = StatusCode::SERVICE_UNAVAILABLE;
                return ApiError::new(status, "shard_unavailable", message);
            }
            ServiceError::InvalidArgument { .. } => (StatusCode::BAD_REQUEST, "invalid_argument"),
            ServiceError::NotLeader { .. } => (StatusCode::SERVICE_UNAVAILABLE, "not_leader"),
            ServiceError::ShardUnavailable { .. } | ServiceError::Frozen { .. } => {
                (StatusCode::SERVICE_UNAVAILABLE, "shard_unavailable")
            }
            ServiceError::StaleRouting { .. } => (StatusCode::SERVICE_UNAVAILABLE, "stale_routing"),
            ServiceError::Unauthenticated { .. } => (StatusCode::UNAUTHORIZED, "unauthenticated"),
            ServiceError::PermissionDenied { .. } => (StatusCode::FORBIDDEN, "permission_denied"),
            ServiceError::NotFound { .. } => (StatusCode::NOT_FOUND, "not_found"),
            ServiceError::NoKeyspace { .. } => (StatusCode::NOT_FOUND, "unknown_keyspace"),
            ServiceError::KeyspaceFull { .. } => {
                (StatusCode::INSUFFICIENT_STORAGE, "quota_exceeded")
            }
            ServiceError::Conflict { .. } => (StatusCode::CONFLICT, "conflict"),
            ServiceError::Plugin { kind: FailureKind::Failed, code, .. } => match *code {
                failure::VERSION_MISMATCH => (StatusCode::PRECONDITION_FAILED, "version_mismatch"),
                _ => (StatusCode::CONFLICT, "plugin_error"),
            },
            ServiceError::Plugin { .. } => (StatusCode::INTERNAL_SERVER_ERROR, "plugin_error"),
            ServiceError::OtherPlugin { .. } | ServiceError::NoObjects { .. } => {
                (StatusCode::CONFLICT, "other_plugin")
            }
            ServiceError::ResourceExhausted { .. } | ServiceError::CallerLimit { .. } => {
                (StatusCode::TOO_MANY_REQUESTS, "resource_exhausted")
            }
            ServiceError::DiskFull { .. } => {
                (StatusCode::INSUFFICIENT_STORAGE, "resource_exhausted")
            }
            ServiceError::Compacted { .. } => (StatusCode::GONE, "compacted"),
            ServiceError::NoEvents(_) => (StatusCode::CONFLICT, "no_events"),
            ServiceError::AnswerNotKept => (StatusCode::GONE, "answer_not_kept"),
            ServiceError::OutcomeUnknown { .. } => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown"),
            ServiceError::Internal(_) => (StatusCode::INTERNAL_SERVER_ERROR, "internal"),
        };
        let plugin_code = match &error {
            ServiceError::Plugin { kind: FailureKind::Failed, code, .. } => Some(*code),
            _ => None,
        };
        let retry_after = retry_after(&error);
        ApiError { plugin_code, retry_after, ..ApiError::new(status, code, error.to_string()) }
    }
}

fn retry_after(error: &ServiceError) -> u32 {
    let ServiceError::CallerLimit { retry_after_ms, .. } = error else { return RETRY_AFTER };
    u32::try_from(retry_after_ms.div_ceil(1000)).unwrap_or(u32::MAX)
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (status, retry_after) = (self.status, self.retry_after);
        // A plugin's refusal is recorded, so the same request would get it again.
        let is_transient = self.plugin_code.is_none()
            && matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
        let mut response = (status, Json(self.into_body())).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if is_transient {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(retry_after));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
