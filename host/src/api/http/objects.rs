//! `/objects`: the methods, the list and the states of a keyspace's objects, and their OpenAPI.

use axum::{body::Body, extract::State, response::IntoResponse};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts};
use raft_kv_common::bounds::Bound;
use raft_kv_interface::Kind;
use raft_kv_service::{
    CallOptions, Consistency, Described, ListRequest, MethodCall, ShowRequest, Visitor,
    WriteOptions,
};
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::{
    HttpMethod::{Delete, Get, Post},
    Parameter, ParameterIn,
};

use super::{
    Answer, Fronts, blocking, body,
    error::{ApiError, ErrorBody},
    extract::{
        Freshness, KEY_HEADER, Key, body_limit, call_of, decode, parameters, query_pairs,
        text_parameter,
    },
    once::WriteId,
    routes::Routes,
    scan::{CURSOR_HEADER, KeyRange, bytes_parameter, cursor_of},
};
use crate::api::audit;

/// The path whose `GET` takes a method's arguments as its query.
pub(super) const METHOD_PATH: &str = "/objects/{object}/{method}";

#[derive(utoipa::OpenApi)]
#[openapi(paths(list, show, delete_object, call, read))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/objects", list)
        .serve(Get, "/objects/{object}", show)
        .serve(Delete, "/objects/{object}", delete_object)
        .serve(Post, METHOD_PATH, call)
        .serve(Get, METHOD_PATH, read)
}

/// The key and the method in a path.
pub(super) struct Target {
    key: Bytes,
    method: String,
}

impl Target {
    fn of(head: &Parts) -> Result<Self, ApiError> {
        let mut segments = head.uri.path().split('/').skip(2);
        let key = key_in(segments.next().unwrap_or_default(), &head.headers)?;
        let method = decode(segments.next().unwrap_or_default(), "method")?;
        Ok(Target { key, method: String::from_utf8_lossy(&method).into_owned() })
    }
}

pub(super) fn key_in(segment: &str, headers: &HeaderMap) -> Result<Bytes, ApiError> {
    let is_in_header = segment == "-" && headers.contains_key(KEY_HEADER);
    Ok(Key::at(if is_in_header { "" } else { segment }, headers)?.0)
}

fn visitor_of(head: &Parts) -> Option<Visitor> {
    head.extensions.get().cloned().map(Visitor::User)
}

impl utoipa::IntoParams for Target {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let in_header =
            "The percent-encoded key, if the path has `-`: for long keys, `.` and `..`.";
        vec![
            text_parameter("object", ParameterIn::Path, "The key: UTF-8, percent-encoded."),
            text_parameter("raftkv-key", ParameterIn::Header, in_header),
        ]
    }
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Limit {
    /// Maximum number of keys or table rows; 100 by default, and capped at 10,000.
    #[param(minimum = 1)]
    limit: Option<u64>,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct OneTable {
    /// Shows only this table.
    table: Option<String>,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct OfType {
    /// The object type; by default the plugin's main type.
    #[serde(rename = "type")]
    object_type: Option<String>,
}

/// A page of keys. It can be short and still have a cursor.
#[derive(Serialize, utoipa::ToSchema)]
struct ObjectKeys {
    keys: Vec<String>,
    /// Continues the list; null on the last page.
    cursor: Option<String>,
}

/// Lists the keys of the objects, in order.
#[utoipa::path(
    get, path = "/objects", tag = "objects",
    params(KeyRange, Limit, Freshness, OfType),
    responses((status = 200, body = ObjectKeys))
)]
async fn list(State(Fronts(parts)): State<Fronts>, head: Parts) -> Answer {
    let (KeyRange { prefix, after }, Limit { limit }) =
        (KeyRange::of(&head)?, parameters(&head.uri)?);
    let (consistency, call) = (Freshness::of(&head.uri)?, call_of(&head.extensions));
    let request = ListRequest { prefix: &prefix, after: &after, limit, consistency };
    let OfType { object_type } = parameters(&head.uri)?;
    let page = parts
        .objects
        .list_of(object_type.as_deref(), request, call)
        .await
        .map_err(ApiError::of_objects)?;
    let last = page.keys.last().filter(|_| page.more);
    let cursor = last.map(|key| cursor_of(call.keyspace, key.as_bytes()));
    let page = serde_json::to_vec(&ObjectKeys { keys: Vec::from_iter(page.keys), cursor });
    json(parts.admission.answers().hold(page.expect("strings always serialize").into()))
}

/// Shows an object's fields, and a page of each of its tables and of its timers.
#[utoipa::path(
    get, path = "/objects/{object}", tag = "objects",
    params(
        Target, OneTable, Limit, Freshness,
        ("cursor" = Option<String>, Query, description = "Continues `table`."),
        ("raftkv-cursor" = Option<String>, Header, description = "The cursor, of any length."),
        OfType,
    ),
    responses((status = 200, body = Object), (status = 404, body = ErrorBody))
)]
async fn show(State(Fronts(parts)): State<Fronts>, head: Parts) -> Answer {
    let (OneTable { table }, Limit { limit }) = (parameters(&head.uri)?, parameters(&head.uri)?);
    let cursor = bytes_parameter(&head, "cursor", CURSOR_HEADER)?;
    let request = ShowRequest {
        key: &Target::of(&head)?.key,
        table: table.as_deref(),
        cursor: &String::from_utf8_lossy(&cursor),
        limit,
        consistency: Freshness::of(&head.uri)?,
    };
    let OfType { object_type } = parameters(&head.uri)?;
    let state =
        parts.objects.show_of(object_type.as_deref(), request, call_of(&head.extensions)).await;
    json(state.map_err(ApiError::of_objects)?)
}

#[derive(Serialize, utoipa::ToSchema)]
struct ObjectDeletion {
    /// Rows are left: repeat the request, as a new write. The object's methods fail meanwhile.
    more: bool,
}

/// Deletes an object without running its code. It requires the keyspace's role `admin`.
#[utoipa::path(
    delete, path = "/objects/{object}", tag = "objects",
    params(Target, OfType, WriteId),
    responses((status = 200, body = ObjectDeletion), (status = 404, body = ErrorBody))
)]
async fn delete_object(State(Fronts(parts)): State<Fronts>, token: WriteId, head: Parts) -> Answer {
    let (key, OfType { object_type }) = (Target::of(&head)?.key, parameters(&head.uri)?);
    let (of, options) = (object_type.as_deref(), token.options(&parts.router, &key)?);
    audit::describe(&format!(
        "{:.128} {:.256}",
        of.unwrap_or("object"),
        String::from_utf8_lossy(&key)
    ));
    let more = parts.objects.delete(of, &key, options).await.map_err(ApiError::of_objects)?;
    json(serde_json::to_vec(&ObjectDeletion { more }).expect("a flag always serializes").into())
}

/// Calls a method with a JSON object of arguments. `/ks/{keyspace}/openapi.json` describes the methods.
#[utoipa::path(
    post, path = "/objects/{object}/{method}", tag = "objects",
    params(Target, ("method" = String, Path), WriteId, Freshness),
    request_body = Option<Object>,
    responses((status = 200, body = Value))
)]
async fn call(
    State(Fronts(parts)): State<Fronts>,
    token: WriteId,
    head: Parts,
    body: Body,
) -> Answer {
    let (Target { key, method }, consistency) = (Target::of(&head)?, Freshness::of(&head.uri)?);
    let (visitor, usual) = (visitor_of(&head), parts.admission.limits().command_bytes());
    let limit = body_limit(&head.extensions, usual);
    drop(head);
    let body =
        body::read(body, "command", limit, (limit == usual).then_some(Bound::ValueBytes)).await?;
    let arguments = raft_kv_text::to_utf8(&body)
        .map_err(|error| ApiError::bad_request(format!("the arguments are wrong: {error}")))?;
    let call = MethodCall {
        key: &key,
        method: &method,
        arguments: arguments.as_bytes(),
        consistency,
        only_reads: false,
    };
    let result =
        parts.objects.call_as(visitor.as_ref(), call, token.options(&parts.router, &key)?).await;
    json(result.map_err(ApiError::of_objects)?)
}

/// Calls a method that only reads, with its arguments as query parameters: strings as they are, and
/// others as JSON.
#[utoipa::path(
    get, path = "/objects/{object}/{method}", tag = "objects",
    params(Target, ("method" = String, Path), Freshness),
    responses((status = 200, body = Value))
)]
async fn read(State(Fronts(parts)): State<Fronts>, head: Parts) -> Answer {
    let (Target { key, method }, call) = (Target::of(&head)?, call_of(&head.extensions));
    let visitor = visitor_of(&head);
    let described = match visitor {
        Some(_) => parts.objects.objects_at(&key, call).await?,
        None => Some(parts.objects.describe(Some(&key), call).await?.1),
    };
    let interface = described.as_ref().map(|described| &described.interface);
    let known = interface.and_then(|interface| interface.method(&method));
    let known = known.filter(|known| known.web || visitor.is_none());
    if known.is_some_and(|known| known.kind == Kind::Command) {
        let refusal = ApiError::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "method_not_allowed",
            format!("{method} changes the object: call it with POST"),
        );
        return Ok(([(header::ALLOW, "POST")], refusal).into_response());
    }
    let takes_stale =
        known.is_some_and(|known| known.arguments.iter().any(|one| one.name == "stale"));
    let mut texts = Vec::new();
    for (name, value) in query_pairs(&head.uri).filter(|(name, _)| takes_stale || name != "stale") {
        let value = String::from_utf8(decode(&value.replace('+', " "), "argument")?.into());
        texts.push((name, value.map_err(|_| ApiError::bad_request("arguments must be UTF-8"))?));
    }
    let texts = texts.iter().map(|(name, value)| (&**name, &**value));
    let arguments = interface.map(|one| one.arguments(&method, texts)).unwrap_or_default();
    let query = MethodCall {
        key: &key,
        method: &method,
        arguments: arguments.as_bytes(),
        consistency: if takes_stale {
            Consistency::Linearizable
        } else {
            Freshness::of(&head.uri)?
        },
        only_reads: true,
    };
    let result =
        parts.objects.call_as(visitor.as_ref(), query, WriteOptions { call, once: None }).await;
    json(result.map_err(ApiError::of_objects)?)
}

/// The answer to `/ks/{keyspace}/openapi.json`.
pub(super) async fn describe(Fronts(parts): Fronts, call: CallOptions) -> Answer {
    let (keyspace, described) = parts.objects.describe(None, call).await?;
    let write = move |one: &Described| one.interface.openapi(&keyspace, &one.version).to_string();
    json(parts.admission.answers().hold(blocking(described, write).await?.into()))
}

/// The body is the plugin's, so a browser must not guess another type.
pub(super) fn json(body: Bytes) -> Answer {
    let headers =
        [(header::CONTENT_TYPE, "application/json"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    Ok((headers, Body::from(body)).into_response())
}
