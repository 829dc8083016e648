//! `/transact`: transactions in JSON.

use axum::{body::Body, extract::State};
use bytes::Bytes;
use raft_kv_service::{Action, NamedCall, Transactions};
use raft_kv_topology::transaction::MAX_REQUEST_BYTES;
use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};
use serde_json::value::RawValue;
use utoipa::openapi::path::HttpMethod::Post;

use super::{
    Answer, Fronts,
    atomic::bytes,
    body,
    error::ApiError,
    extract::shortened,
    json, objects,
    once::WriteId,
    routes::Routes,
    scan::{Text, text_or_base64},
};

#[derive(utoipa::OpenApi)]
#[openapi(paths(transact))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Post, "/transact", transact)
}

/// 1 to 128 calls in one keyspace. Each sees the effects of the earlier ones.
#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct Transaction {
    calls: Vec<TransactionCall>,
}

/// Counts the calls without taking memory for them.
#[derive(Deserialize)]
struct Outline {
    #[serde(default)]
    calls: Vec<IgnoredAny>,
}

/// A key with a `method`, a `command` or a `query`. Bytes that are not UTF-8 go into the fields
/// that end in `_base64`.
#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct TransactionCall {
    key: Option<String>,
    key_base64: Option<String>,
    method: Option<String>,
    /// The method's arguments by name.
    #[schema(value_type = Option<Object>)]
    arguments: Option<Box<RawValue>>,
    command: Option<String>,
    command_base64: Option<String>,
    query: Option<String>,
    query_base64: Option<String>,
    /// The call fails unless its answer begins with this, which must not be empty.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    expect: Option<String>,
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    expect_base64: Option<String>,
    /// The call fails unless its answer equals this, which may be empty.
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    expect_exact: Option<String>,
    #[serde(default, deserialize_with = "not_null")]
    #[schema(nullable = false)]
    expect_exact_base64: Option<String>,
    /// If given, it must be the keyspace of the request.
    keyspace: Option<String>,
}

/// A missing value must not make a call unconditional.
fn not_null<'de, D: Deserializer<'de>>(value: D) -> Result<Option<String>, D::Error> {
    String::deserialize(value).map(Some)
}

/// The answer to a transaction that has committed.
#[derive(Serialize, utoipa::ToSchema)]
struct TransactionAnswer {
    /// For each call: a method's result, or else an object with `response` or `response_base64`.
    #[schema(value_type = Vec<Value>)]
    results: Vec<CallResult>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum CallResult {
    Json(Box<RawValue>),
    Bytes {
        #[serde(skip_serializing_if = "Option::is_none")]
        response: Option<Text>,
        #[serde(skip_serializing_if = "Option::is_none")]
        response_base64: Option<String>,
    },
}

/// Runs calls on any keys together or not at all. If one fails, the error is its own, with its
/// position in `call`.
#[utoipa::path(
    post, path = "/transact", tag = "objects",
    params(WriteId),
    request_body = Transaction,
    responses((status = 200, body = TransactionAnswer))
)]
async fn transact(State(Fronts(parts)): State<Fronts>, token: WriteId, body: Body) -> Answer {
    let calls = {
        // Escapes within JSON take up to six times as much.
        let body = body::read(body, "transaction", 6 * MAX_REQUEST_BYTES, None).await?;
        let table = parts.routing.table();
        calls_in(&json::utf8(&body)?, &table.keyspace(token.call().keyspace)?.name)?
    };
    let options = token.options_of_many(&parts.router, calls.iter().map(NamedCall::key))?;
    let answers = parts.objects.transact(&calls, options).await.map_err(|failed| {
        let error = match failed.call.and_then(|place| calls.get(place)?.method()) {
            Some(_) => ApiError::of_objects(failed.error),
            None => ApiError::of_any_plugin(failed.error),
        };
        error.in_call(failed.call)
    })?;
    let results = calls.iter().zip(answers).map(|(call, answer)| result(call, answer)).collect();
    let text = serde_json::to_vec(&TransactionAnswer { results });
    let text = text.expect("strings and lists always serialize");
    objects::json(parts.admission.answers().hold(text.into()))
}

fn calls_in(body: &str, keyspace: &str) -> Result<Vec<NamedCall>, ApiError> {
    let count = json::parse::<Outline>(body)?.calls.len();
    if count > 0 {
        Transactions::check_size(count, 0)?;
    }
    let calls = json::parse::<Transaction>(body)?.calls.into_iter().enumerate();
    calls.map(|(place, one)| call(one, keyspace).map_err(|e| e.in_call(Some(place)))).collect()
}

fn call(asked: TransactionCall, keyspace: &str) -> Result<NamedCall, ApiError> {
    if let Some(other) = asked.keyspace.filter(|named| named != keyspace) {
        return Err(ApiError::bad_request(format!(
            "a transaction stays in one keyspace, here {keyspace}: send a message to reach {:?}",
            shortened(&other)
        )));
    }
    let command = optional("command", asked.command, asked.command_base64)?;
    let query = optional("query", asked.query, asked.query_base64)?;
    let arguments = asked.arguments.map(|json| Bytes::copy_from_slice(json.get().as_bytes()));
    let action = match (asked.method, arguments, command, query) {
        (Some(name), arguments, None, None) => Action::Method(name, arguments.unwrap_or_default()),
        (None, None, Some(command), None) => Action::Command(command),
        (None, None, None, Some(query)) => Action::Query(query),
        _ => {
            let message = "a call has one of `method` with its `arguments`, `command` and `query`";
            return Err(ApiError::bad_request(message));
        }
    };
    let exact = optional("expect_exact", asked.expect_exact, asked.expect_exact_base64)?;
    let expect = optional("expect", asked.expect, asked.expect_base64)?;
    Ok(NamedCall::new(bytes("key", asked.key, asked.key_base64)?, action, expect)
        .expecting_exactly(exact))
}

fn optional(
    name: &str,
    text: Option<String>,
    base64: Option<String>,
) -> Result<Option<Bytes>, ApiError> {
    (text.is_some() || base64.is_some()).then(|| bytes(name, text, base64)).transpose()
}

/// The transaction has committed, so a method's answer that is not JSON is given as bytes.
fn result(call: &NamedCall, answer: Bytes) -> CallResult {
    if call.method().is_some()
        && let Ok(json) = serde_json::from_slice(&answer)
    {
        return CallResult::Json(json);
    }
    let (response, response_base64) = text_or_base64(answer);
    CallResult::Bytes { response, response_base64 }
}
