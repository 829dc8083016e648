//! `/kv-atomic`: atomic batches in JSON.
//!
//! A binary key or value is given as base64 under `key_base64` or `value_base64`, as in the
//! responses of `/kv`. Versions are strings or numbers.

use axum::{body::Body, extract::State, response::IntoResponse};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::header;
use raft_kv_common::bounds::Bound;
use raft_kv_service::{
    AtomicReply, AtomicRequest, Compare, Condition, Consistency, Expected, IncrementTerms,
    Operation, OperationReply, PutTerms, Versioned,
};
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::HttpMethod::Post;

use super::{
    Answer, AtKv, body,
    error::ApiError,
    json,
    kv::ttl_ms,
    once::WriteId,
    routes::Routes,
    scan::{Text, text_or_base64},
};

/// An operation or a condition has fewer JSON values than this.
const VALUES_PER_OPERATION: usize = 8;

#[derive(utoipa::OpenApi)]
#[openapi(paths(atomic))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Post, "/kv-atomic", atomic)
}

/// Conditions and operations on any keys of a keyspace. Bytes that are not UTF-8 go into
/// `key_base64` and `value_base64`.
#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct AtomicBatch {
    #[serde(default)]
    compares: Vec<AtomicCompare>,
    operations: Vec<AtomicOperation>,
}

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct AtomicCompare {
    key: Option<String>,
    key_base64: Option<String>,
    version: Option<VersionNumber>,
    exists: Option<bool>,
}

/// A version: a number, or a decimal string for clients without 64-bit integers.
#[derive(Deserialize, utoipa::ToSchema)]
#[serde(untagged, expecting = "a version in digits, such as 7 or \"7\", is expected")]
enum VersionNumber {
    Number(u64),
    Text(String),
}

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
enum AtomicOperation {
    Put(AtomicPut),
    Get(AtomicKey),
    Delete(AtomicKey),
    Increment(AtomicIncrement),
}

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct AtomicPut {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    ttl: Option<String>,
    /// A live key keeps its deadline. It excludes `ttl`.
    #[serde(default)]
    keep_ttl: bool,
}

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct AtomicKey {
    key: Option<String>,
    key_base64: Option<String>,
}

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct AtomicIncrement {
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(default, deserialize_with = "json::whole")]
    by: Option<i64>,
    /// The TTL of the key, if the increment creates it.
    ttl: Option<String>,
}

/// The answer to an atomic batch: `results` if all conditions held, otherwise `failed`.
#[derive(Serialize, utoipa::ToSchema)]
struct AtomicAnswer {
    #[serde(skip_serializing_if = "Option::is_none")]
    failed: Option<FailedCompare>,
    held: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    results: Option<Vec<AtomicResult>>,
}

/// A condition that did not hold.
#[derive(Serialize, utoipa::ToSchema)]
struct FailedCompare {
    /// Its zero-based index.
    compare: u32,
    /// The version of its key; `0` if the key does not exist.
    version: String,
}

/// The result of one operation. A put has `version`, a delete `existed`, an increment `value` and
/// `version`, a get `found` and what it found.
#[derive(Default, Serialize, utoipa::ToSchema)]
struct AtomicResult {
    #[serde(skip_serializing_if = "Option::is_none")]
    existed: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    found: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
}

/// Runs all operations if all conditions hold, and otherwise none.
#[utoipa::path(
    post, path = "/kv-atomic", tag = "kv",
    params(WriteId),
    request_body = AtomicBatch,
    responses((status = 200, body = AtomicAnswer))
)]
async fn atomic(State(kv): AtKv, token: WriteId, body: Body) -> Answer {
    let limits = kv.admission().limits();
    // Base64 takes a third more, escapes within JSON up to six times as much.
    let limit = 6 * (limits.key_bytes + limits.value_bytes);
    let body = body::read(body, "request", limit, Some(Bound::ValueBytes)).await?;
    let body = json::utf8(&body)?;
    let most = limits.batch_operations;
    if count_values(body.as_bytes()) / VALUES_PER_OPERATION > most {
        let message = format!(
            "the request has too many operations and conditions, the limit is {most} together"
        );
        return Err(ApiError::bad_request(Bound::BatchOperations.refusal(&message)));
    }
    let asked: AtomicBatch = json::parse(&body)?;
    let compares = asked.compares.into_iter().enumerate();
    let compares = compares.map(|(place, c)| compare(c).map_err(|e| e.at("compare", place)));
    let operations = asked.operations.into_iter().enumerate();
    let operations =
        operations.map(|(place, o)| operation(o).map_err(|e| e.at("operation", place)));
    let request = AtomicRequest {
        compares: compares.collect::<Result<_, _>>()?,
        operations: operations.collect::<Result<_, _>>()?,
    };
    let options = token.options_of_many(kv.router(), request.keys())?;
    let answer = match kv.atomic(request, options).await? {
        AtomicReply::Held(replies) => {
            let results = Some(replies.into_iter().map(result).collect());
            AtomicAnswer { failed: None, held: true, results }
        }
        AtomicReply::Failed { compare, version } => {
            let failed = Some(FailedCompare { compare, version: version.to_string() });
            AtomicAnswer { failed, held: false, results: None }
        }
    };
    let text = serde_json::to_vec(&answer).expect("strings and lists always serialize");
    let text = kv.admission().answers().hold(Bytes::from(text));
    Ok(([(header::CONTENT_TYPE, "application/json")], text).into_response())
}

/// Estimates the number of values in a JSON text. Each takes many times its length once parsed.
fn count_values(text: &[u8]) -> usize {
    let (mut count, mut is_string, mut is_escaped) = (0, false, false);
    for byte in text {
        match *byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_string = !is_string,
            b',' | b'[' | b'{' if !is_string => count += 1,
            _ => {}
        }
    }
    count
}

fn compare(asked: AtomicCompare) -> Result<Compare, ApiError> {
    let key = bytes("key", asked.key, asked.key_base64)?;
    let condition = match (asked.version, asked.exists) {
        (Some(version), None) => Condition::Version(number(version)?),
        (None, Some(true)) => Condition::Exists,
        (None, Some(false)) => Condition::Version(0),
        _ => return Err(ApiError::bad_request("it needs either `version` or `exists`")),
    };
    Ok(Compare { key, condition })
}

fn operation(asked: AtomicOperation) -> Result<Operation, ApiError> {
    let once = None;
    Ok(match asked {
        AtomicOperation::Put(put) => {
            let ttl_ms = put.ttl.map(|ttl| ttl_ms(&ttl)).transpose()?;
            Operation::Put {
                key: bytes("key", put.key, put.key_base64)?,
                value: bytes("value", put.value, put.value_base64)?,
                terms: PutTerms { expected: Expected::Any, ttl_ms, keep_ttl: put.keep_ttl },
                once,
            }
        }
        AtomicOperation::Get(AtomicKey { key, key_base64 }) => {
            let key = bytes("key", key, key_base64)?;
            Operation::Get { key, consistency: Consistency::Linearizable }
        }
        AtomicOperation::Delete(AtomicKey { key, key_base64 }) => {
            let key = bytes("key", key, key_base64)?;
            Operation::Delete { key, expected: Expected::Any, once }
        }
        AtomicOperation::Increment(AtomicIncrement { key, key_base64, by, ttl }) => {
            let key = bytes("key", key, key_base64)?;
            let ttl_ms = ttl.map(|ttl| ttl_ms(&ttl)).transpose()?;
            let terms = IncrementTerms { delta: by.unwrap_or(1), ttl_ms };
            Operation::Increment { key, terms, once }
        }
    })
}

fn result(reply: OperationReply) -> AtomicResult {
    let none = AtomicResult::default();
    match reply {
        OperationReply::Put(version) => AtomicResult { version: Some(version.to_string()), ..none },
        OperationReply::Get(None) => AtomicResult { found: Some(false), ..none },
        OperationReply::Get(Some(Versioned { value, version, ttl_ms })) => {
            let (value, value_base64) = text_or_base64(value);
            let version = Some(version.to_string());
            AtomicResult { found: Some(true), ttl_ms, value, value_base64, version, ..none }
        }
        OperationReply::Delete(existed) => AtomicResult { existed: Some(existed), ..none },
        OperationReply::Increment(number) => {
            let (value, version) = (number.value.to_string(), number.version.to_string());
            AtomicResult { value: Some(value.into()), version: Some(version), ..none }
        }
    }
}

/// Bytes that are given as text or as base64.
pub(super) fn bytes(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Bytes, ApiError> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => match BASE64_STANDARD.decode(base64) {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) => {
                Err(ApiError::bad_request(format!("`{name}_base64` is not base64: {error}")))
            }
        },
        _ => Err(ApiError::bad_request(format!("it needs either `{name}` or `{name}_base64`"))),
    }
}

fn number(version: VersionNumber) -> Result<u64, ApiError> {
    match version {
        VersionNumber::Number(version) => Ok(version),
        VersionNumber::Text(text) => {
            text.parse().map_err(|_| ApiError::bad_request(format!("{text:?} is not a version")))
        }
    }
}
