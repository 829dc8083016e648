//! Errors for clients of etcd, in gRPC or in the JSON of its gateway.

use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use raft_kv_etcd::json;
use tonic::Status;

/// The answer to a call of etcd's API that has failed.
pub(crate) fn etcd_refusal(status: Status, is_json: bool) -> Response {
    if !is_json {
        return status.into_http();
    }
    let (code, body) = json::error(&status);
    let code = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (code, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
