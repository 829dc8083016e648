//! `/workflows`, and one run below its object.

use std::num::NonZeroU64;

use axum::extract::State;
use bytes::Bytes;
use http::request::Parts;
use raft_kv_proto::v1::{ListRunsRequest, RetryHeldRunsRequest, RunId};
use serde::Deserialize;
use serde_json::json;
use utoipa::openapi::path::HttpMethod::{Delete, Get, Post};

use super::{
    Answer, Fronts,
    error::{ApiError, ErrorBody},
    extract::{call_of, decode, duration, parameters, query_bytes},
    objects::{Target, json, key_in},
    once::WriteId,
    routes::Routes,
    scan::{CURSOR_HEADER, KeyRange, PREFIX_HEADER, bytes_parameter},
};

const RUN_PATH: &str = "/objects/{object}/workflows/{run}";

#[derive(utoipa::OpenApi)]
#[openapi(paths(list_runs, show_run, cancel_run, retry_run, retry_held_runs))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/workflows", list_runs)
        .serve(Get, RUN_PATH, show_run)
        .serve(Delete, RUN_PATH, cancel_run)
        .serve(Post, "/objects/{object}/workflows/{run}/retry", retry_run)
        .serve(Post, "/workflows/retry", retry_held_runs)
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Selection {
    /// Only the runs of this object type.
    #[serde(rename = "type")]
    object_type: Option<String>,
    /// Only those that are `running`, `done`, `failed` or `cancelled`, or the running ones that are `held`.
    status: Option<String>,
    /// Maximum number of runs; 100 by default, and capped at 10,000.
    #[param(value_type = Option<u64>, minimum = 1)]
    limit: Option<NonZeroU64>,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Address {
    /// The object type; by default the only one that has workflows, or else the main one.
    #[serde(rename = "type")]
    object_type: Option<String>,
    /// The run's name, if the path has `-`: for `.` and `..`.
    name: Option<String>,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Force {
    /// Ends the run at once, without running its code.
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Steps {
    /// The number of steps to leave out. Without it, a long run has its last 200. Not with `wait`.
    from: Option<u32>,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct OfType {
    /// Only the runs of this object type.
    #[serde(rename = "type")]
    object_type: Option<String>,
}

/// Lists workflow runs by type, key and name. A page can be short or empty and still have a cursor.
#[utoipa::path(
    get, path = "/workflows", tag = "objects",
    params(KeyRange, Selection),
    responses((status = 200, body = Object, description = "`runs`, and a `cursor` or null."))
)]
async fn list_runs(State(Fronts(parts)): State<Fronts>, head: Parts) -> Answer {
    let Selection { object_type, status, limit } = parameters(&head.uri)?;
    let mut request = ListRunsRequest::default();
    request.object_type = object_type.unwrap_or_default();
    request.status = status.unwrap_or_default();
    request.limit = limit.map_or(0, |limit| limit.get().try_into().unwrap_or(u32::MAX));
    request.prefix = text("prefix", bytes_parameter(&head, "prefix", PREFIX_HEADER)?)?;
    request.cursor = text("cursor", bytes_parameter(&head, "cursor", CURSOR_HEADER)?)?;
    let page = parts.agent.runs.list_runs(&request, call_of(&head.extensions)).await;
    let page = page.map_err(ApiError::of_objects)?;
    let runs = Vec::from_iter(page.runs.into_iter().map(|run| run.json)).join(",");
    let cursor = json!(Some(page.cursor).filter(|cursor| !cursor.is_empty()));
    json(parts.admission.answers().hold(format!(r#"{{"runs":[{runs}],"cursor":{cursor}}}"#).into()))
}

/// Shows a workflow run with its steps.
#[utoipa::path(
    get, path = "/objects/{object}/workflows/{run}", tag = "objects",
    params(
        Target, ("run" = String, Path), Address, Steps,
        ("wait" = Option<String>, Query, description = "Waits for the run's end, up to `5m`."),
    ),
    responses((status = 200, body = Object), (status = 404, body = ErrorBody))
)]
async fn show_run(State(Fronts(parts)): State<Fronts>, head: Parts) -> Answer {
    let (id, call, wait) =
        (run_id(&head)?, call_of(&head.extensions), query_bytes(&head.uri, "wait")?);
    let Steps { from } = parameters(&head.uri)?;
    drop(head);
    let run = match (wait.map(|wait| duration("wait", &text("wait", wait)?)).transpose()?, from) {
        (None, None) => Box::pin(parts.objects.run(&id, call)).await,
        (None, Some(from)) => Box::pin(parts.objects.run_from(&id, from, call)).await,
        (wait, None) => parts.live.await_run(&id, wait, call).await,
        _ => return Err(ApiError::bad_request("a wait gives the last steps: leave out `from`")),
    };
    let run = run.map_err(ApiError::of_objects)?;
    let run = Box::pin(parts.agent.runs.explain_run(run, call)).await;
    json(parts.admission.answers().hold(run.map_err(ApiError::of_objects)?.json.into()))
}

/// Cancels a workflow run. It may go on to compensate.
#[utoipa::path(
    delete, path = "/objects/{object}/workflows/{run}", tag = "objects",
    params(Target, ("run" = String, Path), Address, Force, WriteId),
    responses((status = 200, body = Value), (status = 404, body = ErrorBody))
)]
async fn cancel_run(State(Fronts(parts)): State<Fronts>, token: WriteId, head: Parts) -> Answer {
    let (id, Force { force }) = (run_id(&head)?, parameters(&head.uri)?);
    let options = token.options(&parts.router, id.key.as_bytes())?;
    parts.agent.runs.cancel_run(&id, force, options).await.map_err(ApiError::of_objects)?;
    json(Bytes::from_static(b"null"))
}

/// Lets a held run try again now, or resumes a failed one. A repeat does no harm.
#[utoipa::path(
    post, path = "/objects/{object}/workflows/{run}/retry", tag = "objects",
    params(Target, ("run" = String, Path), Address),
    responses(
        (status = 200, body = Object, description = "`retried` is false if the run is done or cancelled."),
        (status = 404, body = ErrorBody),
        (status = 412, body = ErrorBody, description = "The failed run cannot be resumed."),
    )
)]
async fn retry_run(State(Fronts(parts)): State<Fronts>, head: Parts) -> Answer {
    let (id, call) = (run_id(&head)?, call_of(&head.extensions));
    let retried = parts.agent.runs.retry_run(&id, call).await;
    json(json!({ "retried": retried.map_err(ApiError::of_objects)? }).to_string().into())
}

/// Retries a page of up to 100 held runs. A page can be empty and still have a cursor.
#[utoipa::path(
    post, path = "/workflows/retry", tag = "objects",
    params(KeyRange, OfType),
    responses((status = 200, body = Object, description = "The number `retried`, and a `cursor` or null."))
)]
async fn retry_held_runs(State(Fronts(parts)): State<Fronts>, head: Parts) -> Answer {
    let (OfType { object_type }, call) = (parameters(&head.uri)?, call_of(&head.extensions));
    let mut request = RetryHeldRunsRequest::default();
    request.object_type = object_type.unwrap_or_default();
    request.prefix = text("prefix", bytes_parameter(&head, "prefix", PREFIX_HEADER)?)?;
    request.cursor = text("cursor", bytes_parameter(&head, "cursor", CURSOR_HEADER)?)?;
    let page = parts.agent.runs.retry_held_runs(request, call).await;
    let page = page.map_err(ApiError::of_objects)?;
    let cursor = Some(page.cursor).filter(|cursor| !cursor.is_empty());
    json(json!({ "retried": page.retried, "cursor": cursor }).to_string().into())
}

fn run_id(head: &Parts) -> Result<RunId, ApiError> {
    let segment = |place| head.uri.path().split('/').nth(place).unwrap_or_default();
    let Address { object_type, name } = parameters(&head.uri)?;
    let mut id = RunId::default();
    id.object_type = object_type.unwrap_or_default();
    id.key = text("key", key_in(segment(2), &head.headers)?)?;
    id.name = match (name, segment(4)) {
        (None, name) => text("run's name", decode(name, "run's name")?)?,
        (Some(name), "-") => name,
        _ => return Err(ApiError::bad_request("with the parameter name, write - in the path")),
    };
    Ok(id)
}

fn text(what: &str, bytes: Bytes) -> Result<String, ApiError> {
    let refuse = |_| ApiError::bad_request(format!("the {what} must be UTF-8"));
    String::from_utf8(bytes.into()).map_err(refuse)
}
