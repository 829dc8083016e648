//! `/admin/timer`: a keyspace's failing timers.

use axum::{Json, extract::State, response::IntoResponse};
use base64::{Engine, prelude::BASE64_STANDARD};
use http::request::Parts;
use raft_kv_proto::v1::{self, FailingTimersRequest};
use raft_kv_service::TimerAction;
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::HttpMethod::{Get, Post};

use super::{
    Answer, Fronts, InQuery, Sent,
    error::ApiError,
    extract::call_of,
    routes::Routes,
    scan::{CURSOR_HEADER, bytes_parameter},
};

#[derive(utoipa::OpenApi)]
#[openapi(paths(list_timers, retry_timers, drop_timers))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/admin/timer", list_timers)
        .serve(Post, "/admin/timer/retry", retry_timers)
        .serve(Post, "/admin/timer/drop", drop_timers)
}

#[derive(Deserialize, utoipa::IntoParams, utoipa::ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct TimerSelection {
    /// Only the timers of this object or routing key.
    key: Option<String>,
    /// The same for a key that is not UTF-8.
    key_base64: Option<String>,
    /// Only those of this name.
    name: Option<String>,
    /// Only those that are parked.
    parked: Option<bool>,
    /// A change requires this if there is no other selection.
    all: Option<bool>,
    /// The cursor of the previous page.
    cursor: Option<String>,
    /// Only the timers of this object type.
    #[serde(rename = "type")]
    object_type: Option<String>,
}

/// A page of timers. It can be empty and still have a cursor.
#[derive(Serialize, utoipa::ToSchema)]
struct FailingTimers {
    timers: Vec<FailingTimer>,
    /// Continues the call; null on the last page.
    cursor: Option<String>,
}

#[derive(Serialize, utoipa::ToSchema)]
struct FailingTimer {
    /// Its object's type, unless that is the plugin's main type.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    object_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// In place of a key that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    name: String,
    /// The time that it was set for.
    due_unix_ms: u64,
    next_attempt_unix_ms: u64,
    /// Its failed attempts; 0 if it has only waited for room.
    attempts: u32,
    parked: bool,
    error: String,
}

impl From<v1::FailingTimer> for FailingTimer {
    fn from(timer: v1::FailingTimer) -> Self {
        let key = str::from_utf8(&timer.key).ok().map(str::to_owned);
        FailingTimer {
            key_base64: key.is_none().then(|| BASE64_STANDARD.encode(&timer.key)),
            key,
            object_type: Some(timer.object_type).filter(|name| !name.is_empty()),
            name: timer.name,
            due_unix_ms: timer.due_unix_ms,
            next_attempt_unix_ms: timer.next_attempt_unix_ms,
            attempts: timer.attempts,
            parked: timer.parked,
            error: timer.error,
        }
    }
}

/// Lists the timers whose last attempt failed, or that wait for room.
#[utoipa::path(
    get, path = "/admin/timer", tag = "admin",
    params(
        TimerSelection,
        ("raftkv-cursor" = Option<String>, Header, description = "The cursor, of any length."),
    ),
    responses((status = 200, body = FailingTimers))
)]
async fn list_timers(
    State(fronts): State<Fronts>,
    head: Parts,
    InQuery(selection): InQuery<TimerSelection>,
) -> Answer {
    let cursor = bytes_parameter(&head, "cursor", CURSOR_HEADER)?;
    let cursor = Some(String::from_utf8_lossy(&cursor).into_owned());
    run(fronts, TimerAction::List, TimerSelection { cursor, ..selection }, head).await
}

/// Makes a page of failing timers due now.
#[utoipa::path(
    post, path = "/admin/timer/retry", tag = "admin", request_body = TimerSelection,
    responses((status = 200, body = FailingTimers))
)]
async fn retry_timers(
    State(fronts): State<Fronts>,
    head: Parts,
    Sent(selection): Sent<TimerSelection>,
) -> Answer {
    run(fronts, TimerAction::Retry, selection, head).await
}

/// Removes a page of failing timers without running them.
#[utoipa::path(
    post, path = "/admin/timer/drop", tag = "admin", request_body = TimerSelection,
    responses((status = 200, body = FailingTimers))
)]
async fn drop_timers(
    State(fronts): State<Fronts>,
    head: Parts,
    Sent(selection): Sent<TimerSelection>,
) -> Answer {
    run(fronts, TimerAction::Drop, selection, head).await
}

async fn run(
    Fronts(parts): Fronts,
    action: TimerAction,
    selection: TimerSelection,
    head: Parts,
) -> Answer {
    let TimerSelection { key, key_base64, name, parked, all, cursor, object_type } = selection;
    if [&key, &key_base64, &name, &object_type].iter().any(|text| text.as_deref() == Some("")) {
        return Err(ApiError::bad_request(
            "the key, name or type is empty: leave it out to select any",
        ));
    }
    let mut request = FailingTimersRequest::default();
    request.key = match (key, key_base64.map(|text| BASE64_STANDARD.decode(text))) {
        (key, None) => key.unwrap_or_default().into(),
        (None, Some(Ok(bytes))) => bytes.into(),
        _ => return Err(ApiError::bad_request("give either key, or key_base64 in base64")),
    };
    (request.name, request.cursor) = (name.unwrap_or_default(), cursor.unwrap_or_default());
    (request.parked, request.all) = (parked == Some(true), all == Some(true));
    request.object_type = object_type.unwrap_or_default();
    let page = parts.router.failing_timers(action, &request, call_of(&head.extensions)).await?;
    let timers = page.timers.into_iter().map(FailingTimer::from).collect();
    let cursor = Some(page.cursor).filter(|cursor| !cursor.is_empty());
    Ok(Json(FailingTimers { timers, cursor }).into_response())
}
