//! `/kv/{key}`: raw bytes in and out, keys percent-encoded in the path.

use axum::{
    Json,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use raft_kv_client::duration;
use raft_kv_common::bounds::Bound;
use raft_kv_service::{
    AtomicReply, AtomicRequest, Compare, Condition, Expected, IncrementTerms, KvFront, Operation,
    OperationReply, PutTerms, ServiceError, WriteOptions,
};
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::HttpMethod::{Delete, Get, Post, Put};

use super::{
    Answer, AtKv,
    body::{self, RawBytes},
    condition::{Precondition, entity_tag, is_unmodified, mismatch},
    error::{ApiError, ErrorBody},
    extract::{Freshness, KEY_HEADER, Key, call_of, parameters},
    once::WriteId,
    routes::Routes,
};

/// Carries the version of the value in the body.
const VERSION_HEADER: HeaderName = HeaderName::from_static("raftkv-version");
/// Carries the remaining TTL in milliseconds, if the key has one.
const TTL_HEADER: HeaderName = HeaderName::from_static("raftkv-ttl-ms");

#[derive(utoipa::OpenApi)]
#[openapi(paths(get_key, put_key, delete_key, increment))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/kv/{key}", get_key)
        .serve(Put, "/kv/{key}", put_key)
        .serve(Delete, "/kv/{key}", delete_key)
        .serve(Post, "/kv/{key}/increment", increment)
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Expiry {
    /// The key expires after this time: a whole number with `ms`, `s`, `m`, `h` or `d`.
    #[param(pattern = "^[0-9]+(ms|s|m|h|d)$")]
    ttl: Option<String>,
    /// A live key keeps its deadline; a new key gets none. It excludes `ttl`.
    #[serde(default)]
    keep_ttl: bool,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Step {
    /// The number to add; 1 by default.
    by: Option<i64>,
    /// If the increment creates the key, the key expires after this time, such as `30s`. A live key
    /// keeps its deadline.
    #[param(pattern = "^[0-9]+(ms|s|m|h|d)$")]
    ttl: Option<String>,
}

/// The answer to a put.
#[derive(Serialize, utoipa::ToSchema)]
struct Written {
    /// The new version: a 64-bit number, as a string.
    version: String,
}

/// The answer to a delete.
#[derive(Serialize, utoipa::ToSchema)]
struct Deleted {
    existed: bool,
}

/// The answer to an increment. Both are 64-bit numbers, as strings.
#[derive(Serialize, utoipa::ToSchema)]
struct Incremented {
    value: String,
    version: String,
}

/// A time to live, such as `30s`, in milliseconds.
pub(super) fn ttl_ms(text: &str) -> Result<u64, ApiError> {
    match duration::parse(text) {
        Ok(ttl) if ttl.is_zero() => {
            Err(ApiError::bad_request("ttl has to be above 0, such as 30s"))
        }
        Ok(ttl) => Ok(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
        Err(error) => Err(ApiError::bad_request(format!("ttl: {error}"))),
    }
}

/// Reads a key.
#[utoipa::path(
    get, path = "/kv/{key}", tag = "kv",
    params(
        Key,
        Freshness,
        ("If-None-Match" = Option<String>, Header, description = "304 if the key has this `ETag`."),
        ("If-Match" = Option<String>, Header, description = "412 unless the key has this `ETag`."),
    ),
    responses(
        (status = 200, body = RawBytes, content_type = "application/octet-stream", headers(
            ("ETag" = String, description = "The version, in quotes."),
            ("raftkv-version" = String, description = "The version."),
            ("raftkv-ttl-ms" = u64, description = "Milliseconds until the key expires, if it does.")
        )),
        (status = 304, description = "The client has this version."),
        (status = 404, description = "The key does not exist.", body = ErrorBody),
    )
)]
async fn get_key(State(kv): AtKv, Key(key): Key, request: Request) -> Answer {
    let (head, _) = request.into_parts();
    let consistency = Freshness::of(&head.uri)?;
    let Some(found) = kv.get(&key, consistency, call_of(&head.extensions)).await? else {
        return Err(ApiError::new(StatusCode::NOT_FOUND, "not_found", "the key does not exist"));
    };
    let mut response = match is_unmodified(&head.headers, found.version)? {
        true => StatusCode::NOT_MODIFIED.into_response(),
        false => RawBytes(found.value).into_response(),
    };
    let headers = response.headers_mut();
    headers.insert(header::ETAG, entity_tag(found.version));
    headers.insert(VERSION_HEADER, HeaderValue::from(found.version));
    if let Some(ttl_ms) = found.ttl_ms {
        headers.insert(TTL_HEADER, HeaderValue::from(ttl_ms));
    }
    Ok(response)
}

/// Sets a key to the bytes of the body.
#[utoipa::path(
    put, path = "/kv/{key}", tag = "kv",
    params(Key, Expiry, Precondition, WriteId),
    request_body(content = RawBytes, content_type = "application/octet-stream"),
    responses(
        (status = 200, body = Written, headers(
            ("ETag" = String, description = "The new version, in quotes.")
        )),
        (status = 412, description = "The condition does not hold.", body = ErrorBody),
    )
)]
async fn put_key(
    State(kv): AtKv,
    Key(key): Key,
    uri: Uri,
    Precondition(condition): Precondition,
    token: WriteId,
    body: Body,
) -> Answer {
    let Expiry { ttl, keep_ttl } = parameters(&uri)?;
    let ttl_ms = ttl.as_deref().map(ttl_ms).transpose()?;
    let limit = kv.admission().limits().value_bytes;
    let value = body::read(body, "value", limit, Some(Bound::ValueBytes)).await?;
    let options = token.options(kv.router(), &key)?;
    let terms = PutTerms { expected: expected(condition), ttl_ms, keep_ttl };
    let version = if condition == Some(Condition::Exists) {
        let put = Operation::Put { key: key.clone(), value, terms, once: None };
        match Box::pin(if_exists(&kv, key, put, options)).await? {
            Some(OperationReply::Put(version)) => version,
            _ => return Err(ServiceError::Internal("a put gave no version".to_owned()).into()),
        }
    } else {
        kv.put(&key, &value, terms, options).await?
    };
    Ok(with_tag(version, Written { version: version.to_string() }))
}

/// Removes a key.
#[utoipa::path(
    delete, path = "/kv/{key}", tag = "kv",
    params(Key, Precondition, WriteId),
    responses(
        (status = 200, body = Deleted),
        (status = 412, description = "The condition does not hold.", body = ErrorBody),
    )
)]
async fn delete_key(
    State(kv): AtKv,
    Key(key): Key,
    Precondition(condition): Precondition,
    token: WriteId,
) -> Answer {
    let options = token.options(kv.router(), &key)?;
    let existed = if condition == Some(Condition::Exists) {
        let delete = Operation::Delete { key: key.clone(), expected: Expected::Any, once: None };
        Box::pin(if_exists(&kv, key, delete, options)).await?;
        true
    } else {
        kv.delete(&key, expected(condition), options).await?
    };
    Ok(Json(Deleted { existed }).into_response())
}

/// Adds to the decimal number that is a key's value. A missing key counts as 0.
///
/// With the key in `raftkv-key`, the path is `/kv/increment`.
#[utoipa::path(
    post, path = "/kv/{key}/increment", tag = "kv",
    params(Key, Step, WriteId),
    responses((status = 200, body = Incremented))
)]
async fn increment(State(kv): AtKv, token: WriteId, request: Request) -> Answer {
    let (head, _) = request.into_parts();
    let Some(path) = incremented_path(head.uri.path(), &head.headers) else {
        let message = "POST works only with /kv/{key}/increment, or with /kv/increment and the \
                       header raftkv-key: PUT sets a key";
        let error = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message);
        return Ok(([(header::ALLOW, "GET,HEAD,PUT,DELETE")], error).into_response());
    };
    let Key(key) = Key::at(path, &head.headers)?;
    let Step { by, ttl } = parameters(&head.uri)?;
    let ttl_ms = ttl.as_deref().map(ttl_ms).transpose()?;
    let terms = IncrementTerms { delta: by.unwrap_or(1), ttl_ms };
    let options = token.options(kv.router(), &key)?;
    let number = kv.increment(&key, terms, options).await?;
    let (value, version) = (number.value.to_string(), number.version.to_string());
    Ok(with_tag(number.version, Incremented { value, version }))
}

/// The encoded key in the path of an increment. Nothing else is posted below `/kv/`, so a key that
/// ends in `/increment` works with all other methods, and is incremented by a path that ends so twice.
fn incremented_path<'a>(path: &'a str, headers: &HeaderMap) -> Option<&'a str> {
    match path.strip_prefix("/kv/")? {
        "increment" if headers.contains_key(KEY_HEADER) => Some(""),
        path => path.strip_suffix("/increment"),
    }
}

fn expected(condition: Option<Condition>) -> Expected {
    match condition {
        Some(Condition::Version(version)) => Expected::Version(version),
        Some(Condition::Exists) | None => Expected::Any,
    }
}

/// Runs a write only if its key exists. Only an atomic batch has that condition.
async fn if_exists(
    kv: &KvFront,
    key: Bytes,
    write: Operation,
    options: WriteOptions,
) -> Result<Option<OperationReply>, ApiError> {
    let compares = vec![Compare { key, condition: Condition::Exists }];
    match kv.atomic(AtomicRequest { compares, operations: vec![write] }, options).await? {
        AtomicReply::Held(mut replies) => Ok(replies.pop()),
        AtomicReply::Failed { .. } => Err(mismatch("the key does not exist")),
    }
}

fn with_tag(version: u64, body: impl Serialize) -> Response {
    ([(header::ETAG, entity_tag(version))], Json(body)).into_response()
}
