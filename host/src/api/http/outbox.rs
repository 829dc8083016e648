//! `/outbox`: a keyspace's waiting messages and dead letters. `/admin/outbox`: the totals of all.

use axum::{Json, extract::State, response::IntoResponse};
use base64::{Engine, prelude::BASE64_STANDARD};
use http::request::Parts;
use raft_kv_proto::v1::{self, OutboxRequest};
use raft_kv_service::OutboxAction;
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::HttpMethod::{Delete, Get, Post};

use super::{
    Answer, Fronts, InPath, InQuery, Sent, error::ApiError, extract::call_of, routes::Routes,
};
use crate::api::outbox;

#[derive(utoipa::OpenApi)]
#[openapi(paths(
    list_messages,
    retry_messages,
    drop_messages,
    retry_message,
    drop_message,
    list_backlogs
))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/outbox", list_messages)
        .serve(Post, "/outbox/retry", retry_messages)
        .serve(Post, "/outbox/drop", drop_messages)
        .serve(Post, "/outbox/{id}/retry", retry_message)
        .serve(Delete, "/outbox/{id}", drop_message)
        .serve(Get, "/admin/outbox", list_backlogs)
}

#[derive(Deserialize, utoipa::IntoParams, utoipa::ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct MessageSelection {
    /// `waiting` or `dead`. By default a list has both, and a change covers dead letters.
    state: Option<String>,
    /// Only the messages to `keyspace:NAME`, `endpoint:NAME` or `turn:WORKFLOW`.
    destination: Option<String>,
    /// Only the messages that this key has sent.
    sender: Option<String>,
    /// Only those whose path, or target's key, begins with this.
    path: Option<String>,
    /// Only those whose error contains this.
    error: Option<String>,
    /// A change requires this, or a sender, path or error.
    all: Option<bool>,
    /// The most messages of the page; at most and by default 1,000.
    limit: Option<u32>,
    /// The cursor of the previous page.
    cursor: Option<String>,
}

impl MessageSelection {
    fn into_request(self) -> Result<OutboxRequest, ApiError> {
        if [&self.state, &self.destination].iter().any(|text| text.as_deref() == Some("")) {
            return Err(ApiError::bad_request("the state or destination is empty: leave it out"));
        }
        let filters = [&self.sender, &self.path, &self.error];
        if filters.iter().any(|text| text.as_deref() == Some("")) {
            return Err(ApiError::bad_request("the sender, path or error is empty: leave it out"));
        }
        let mut request = OutboxRequest::default();
        request.all = self.all.unwrap_or_default() && filters.iter().all(|text| text.is_none());
        request.sender = self.sender.unwrap_or_default().into();
        request.path = self.path.unwrap_or_default().into();
        request.error = self.error.unwrap_or_default();
        request.state = self.state.unwrap_or_default();
        request.destination = self.destination.unwrap_or_default();
        request.limit = self.limit.unwrap_or_default();
        request.cursor = self.cursor.unwrap_or_default();
        Ok(request)
    }
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Force {
    /// Retry it although its outcome is unknown. It may then take effect twice.
    force: Option<bool>,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct InState {
    /// Only if it is `waiting`, or `dead`. A dead letter with an unknown outcome requires it.
    state: Option<String>,
}

/// A page of messages. It can be empty and still have a cursor.
#[derive(Serialize, utoipa::ToSchema)]
struct OutboxPage {
    /// After a change: the messages that it covered, as they were before.
    messages: Vec<OutboxMessage>,
    /// The messages that a change left, such as those whose outcomes are unknown.
    skipped: u32,
    /// Why the first of them was left, with its id.
    skip_reason: String,
    /// Continues the call; null on the last page.
    cursor: Option<String>,
}

/// Keys and the error are cut after 1,024 bytes.
#[derive(Serialize, utoipa::ToSchema)]
struct OutboxMessage {
    id: String,
    /// `waiting` or `dead`.
    state: String,
    sent_unix_ms: u64,
    age_ms: u64,
    /// The sending key.
    #[serde(skip_serializing_if = "Option::is_none")]
    sender: Option<String>,
    /// In place of a sender that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    sender_base64: Option<String>,
    /// The destination's kind: `keyspace`, `endpoint`, or `turn` if a run waits for its workflow's code.
    kind: String,
    destination: String,
    /// The target's key, the path of an HTTP request, or the name of a turn's run.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// In place of a key that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// Empty if the payload names none.
    method: String,
    /// The size of its payload.
    bytes: u32,
    /// Why it waits or has failed; empty if it is just under way.
    error: String,
    /// The failed attempts to deliver a waiting message, under the shard's present leader.
    attempts: u32,
    /// A dead letter's outcome at its destination: `done`, `refused` or `unknown`.
    outcome: String,
    /// The error is that of the callback, and a retry runs only the callback.
    callback_failed: bool,
}

impl From<v1::OutboxMessage> for OutboxMessage {
    fn from(message: v1::OutboxMessage) -> Self {
        let text_or_base64 = |bytes: &[u8]| match str::from_utf8(bytes) {
            Ok(text) => (Some(text.to_owned()), None),
            Err(_) => (None, Some(BASE64_STANDARD.encode(bytes))),
        };
        let (sender, sender_base64) = text_or_base64(&message.sender);
        let (key, key_base64) = text_or_base64(&message.key);
        OutboxMessage {
            id: message.id,
            state: message.state,
            sent_unix_ms: message.sent_unix_ms,
            age_ms: message.age_ms,
            sender,
            sender_base64,
            kind: message.kind,
            destination: message.destination,
            key,
            key_base64,
            method: message.method,
            bytes: message.bytes,
            error: message.error,
            attempts: message.attempts,
            outcome: message.outcome,
            callback_failed: message.callback_failed,
        }
    }
}

#[derive(Serialize, utoipa::ToSchema)]
struct Backlogs {
    /// The keyspaces with messages, held runs or warnings.
    keyspaces: Vec<KeyspaceBacklog>,
    /// The nodes that did not answer. The totals lack any shards that they lead.
    missing_nodes: Vec<String>,
    /// The keyspaces in which workflow runs have failed.
    failed_runs: Vec<FailedRuns>,
}

/// As the shards' leaders have counted them, since the last activation or their node's start.
#[derive(Serialize, utoipa::ToSchema)]
struct FailedRuns {
    keyspace: String,
    failed: u64,
    /// The runs that are done or have failed.
    ended: u64,
}

#[derive(Serialize, utoipa::ToSchema)]
struct KeyspaceBacklog {
    keyspace: String,
    waiting: u64,
    dead: u64,
    /// The age of the oldest waiting message.
    oldest_age_ms: u64,
    /// Why messages wait, and which nodes lack a granted endpoint.
    warnings: Vec<String>,
    /// The workflow runs that cannot go on.
    held_runs: u64,
}

/// Lists waiting messages and dead letters.
#[utoipa::path(
    get, path = "/outbox", tag = "admin", params(MessageSelection),
    responses((status = 200, body = OutboxPage))
)]
async fn list_messages(
    State(fronts): State<Fronts>,
    head: Parts,
    InQuery(selection): InQuery<MessageSelection>,
) -> Answer {
    run(fronts, OutboxAction::List, selection.into_request()?, head).await
}

/// Retries a page of messages, except dead letters whose outcomes are unknown.
#[utoipa::path(
    post, path = "/outbox/retry", tag = "admin", request_body = MessageSelection,
    responses((status = 200, body = OutboxPage))
)]
async fn retry_messages(
    State(fronts): State<Fronts>,
    head: Parts,
    Sent(selection): Sent<MessageSelection>,
) -> Answer {
    run(fronts, OutboxAction::Retry, selection.into_request()?, head).await
}

/// Drops a page of messages.
#[utoipa::path(
    post, path = "/outbox/drop", tag = "admin", request_body = MessageSelection,
    responses((status = 200, body = OutboxPage))
)]
async fn drop_messages(
    State(fronts): State<Fronts>,
    head: Parts,
    Sent(selection): Sent<MessageSelection>,
) -> Answer {
    run(fronts, OutboxAction::Drop, selection.into_request()?, head).await
}

/// Sends a dead letter again or runs its failed callback, or ends a waiting message's back-off.
#[utoipa::path(
    post, path = "/outbox/{id}/retry", tag = "admin", params(("id" = String, Path), Force),
    responses((status = 200, body = OutboxPage))
)]
async fn retry_message(
    State(fronts): State<Fronts>,
    head: Parts,
    InPath(id): InPath<String>,
    InQuery(Force { force }): InQuery<Force>,
) -> Answer {
    let mut request = OutboxRequest::default();
    (request.id, request.force) = (id, force.unwrap_or_default());
    run(fronts, OutboxAction::Retry, request, head).await
}

/// Removes a dead letter, or ends a waiting message with an unknown outcome.
#[utoipa::path(
    delete, path = "/outbox/{id}", tag = "admin", params(("id" = String, Path), InState),
    responses((status = 200, body = OutboxPage))
)]
async fn drop_message(
    State(fronts): State<Fronts>,
    head: Parts,
    InPath(id): InPath<String>,
    InQuery(InState { state }): InQuery<InState>,
) -> Answer {
    let mut request = OutboxRequest::default();
    (request.id, request.state) = (id, state.unwrap_or_default());
    run(fronts, OutboxAction::Drop, request, head).await
}

async fn run(
    Fronts(parts): Fronts,
    action: OutboxAction,
    request: OutboxRequest,
    head: Parts,
) -> Answer {
    let page =
        outbox::run(&parts.agent.outbox, action, &request, call_of(&head.extensions)).await?;
    let messages = page.messages.into_iter().map(OutboxMessage::from).collect();
    let cursor = Some(page.cursor).filter(|cursor| !cursor.is_empty());
    Ok(Json(OutboxPage { messages, skipped: page.skipped, skip_reason: page.skip_reason, cursor })
        .into_response())
}

/// The totals of all keyspaces' outboxes, and why messages wait.
#[utoipa::path(get, path = "/admin/outbox", tag = "admin", responses((status = 200, body = Backlogs)))]
async fn list_backlogs(State(Fronts(parts)): State<Fronts>) -> Json<Backlogs> {
    let v1::BacklogsResponse { keyspaces, missing_nodes, failed_runs, .. } =
        parts.agent.outbox.backlogs().await;
    let keyspaces = keyspaces.into_iter().map(|backlog| {
        let v1::KeyspaceBacklog {
            keyspace, waiting, dead, oldest_age_ms, warnings, held_runs, ..
        } = backlog;
        KeyspaceBacklog { keyspace, waiting, dead, oldest_age_ms, warnings, held_runs }
    });
    let view =
        |v1::FailedRuns { keyspace, failed, ended, .. }| FailedRuns { keyspace, failed, ended };
    let failed_runs = failed_runs.into_iter().map(view).collect();
    Json(Backlogs { keyspaces: keyspaces.collect(), missing_nodes, failed_runs })
}
