//! The header `Idempotency-Key`, which is also metadata of gRPC's admin calls.

use axum::extract::Request;
use http::{HeaderMap, HeaderName};
use raft_kv_service::{Caller, ServiceError, request_id_of};

const HEADER: HeaderName = HeaderName::from_static("idempotency-key");
const MAX_KEY_BYTES: usize = 255;

pub(super) fn key_in(headers: &HeaderMap) -> Result<Option<&str>, ServiceError> {
    let mut values = headers.get_all(HEADER).iter();
    let Some(value) = values.next() else { return Ok(None) };
    match value.to_str() {
        Ok(key) if (1..=MAX_KEY_BYTES).contains(&key.len()) && values.next().is_none() => {
            Ok(Some(key))
        }
        _ => {
            let limit = format!("1 to {MAX_KEY_BYTES} characters");
            let message =
                format!("Idempotency-Key has to have {limit} of ASCII, and must not be repeated");
            Err(ServiceError::invalid("idempotency-key", &limit, &message))
        }
    }
}

/// The request id of an admin call; 0 without the header.
pub(super) fn request_id(request: &Request) -> Result<u64, ServiceError> {
    let caller = request.extensions().get::<Caller>().copied();
    Ok(key_in(request.headers())?.map_or(0, |key| request_id_of(key, caller)))
}
