//! `/admin/history`: a keyspace's timeline, and the preview of a restore.

mod compare;
mod restore;

use axum::{Json, extract::State, response::IntoResponse};
use base64::{Engine, prelude::BASE64_STANDARD};
use raft_kv_backup::stored::Layout;
use raft_kv_proto::v1;
use raft_kv_service::current_keyspace;
use raft_kv_text::rfc3339_millis;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use utoipa::openapi::path::HttpMethod::{Get, Post};

use super::request::{InQuery, Wait};
use crate::api::{
    audit,
    http::{Answer, AtAdmin, Fronts, Routes},
    operation::DEFAULT_WAIT,
};
use compare::{Stop, Tally};

#[derive(utoipa::OpenApi)]
#[openapi(paths(list_history, preview_restore))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    let routes = routes.describe::<Description>().serve(Get, "/admin/history", list_history);
    restore::add_to(routes.serve(Post, "/admin/history/preview", preview_restore))
}

#[derive(Serialize, utoipa::ToSchema)]
struct HistoryList {
    keyspace: String,
    /// The newest 1,000, the oldest first.
    spans: Vec<HistorySpan>,
    omitted_spans: u64,
    /// The nodes that did not answer. They may have further moments.
    missing_nodes: Vec<String>,
}

/// Moments that follow each other without a gap, and have the same plugins.
#[derive(Serialize, utoipa::ToSchema)]
struct HistorySpan {
    from_unix_ms: u64,
    to_unix_ms: u64,
    moments: u64,
    plugins: Vec<MomentPlugin>,
    /// The change that was asked for just after the last moment: `activate_plugin`, `roll_back_plugin`,
    /// `replace_keyspace`, `delete_keyspace`, or `delete` for a shard.
    before_operation: Option<String>,
    /// Times after this one and before the next span are in a gap.
    gap_from_unix_ms: Option<u64>,
    keyspace_id: u64,
    /// Whether the span is of an earlier keyspace with this name.
    deleted: bool,
}

#[derive(Serialize, utoipa::ToSchema)]
struct MomentPlugin {
    name: String,
    version: String,
    sha256: String,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct PreviewTime {
    /// Selects the last moment at or before this time.
    before_unix_ms: u64,
}

/// The changes since a moment, which a restore would undo.
#[derive(Serialize, utoipa::ToSchema)]
struct RestorePreview {
    keyspace: String,
    /// The moment's exact time.
    unix_ms: u64,
    plugins: Vec<MomentPlugin>,
    /// The time of the new moment that it is compared with.
    present_unix_ms: u64,
    present_plugins: Vec<MomentPlugin>,
    /// Whether objects are counted, and not keys.
    objects: bool,
    /// If false, the counts are lower bounds: the time is up, or `unreadable` is set.
    complete: bool,
    /// Why the plugin's rows cannot be compared.
    unreadable: Option<String>,
    created: u64,
    changed: u64,
    deleted: u64,
    /// Up to 20 of the changes, with the lowest keys.
    first: Vec<ChangedKey>,
}

#[derive(Serialize, utoipa::ToSchema)]
struct ChangedKey {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// In place of a key that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// Its object's type, unless that is the plugin's main type.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    object_type: Option<String>,
    /// `created`, `changed` or `deleted`.
    change: String,
}

fn plugins_of(plugins: Vec<v1::PluginInfo>) -> Vec<MomentPlugin> {
    let shown =
        |v1::PluginInfo { name, version, sha256, .. }| MomentPlugin { name, version, sha256 };
    plugins.into_iter().map(shown).collect()
}

/// Lists the times that a keyspace can go back to, with its plugins and the gaps.
#[utoipa::path(
    get, path = "/admin/history", tag = "admin",
    responses((status = 200, body = HistoryList))
)]
async fn list_history(State(Fronts(parts)): State<Fronts>) -> Answer {
    let name = parts.routing.table().keyspace(current_keyspace())?.name.to_string();
    let v1::ListHistoryResponse { keyspace, spans, omitted_spans, missing_nodes, .. } =
        parts.admin.history.list(&name).await?;
    let shown = |span: v1::HistorySpan| HistorySpan {
        from_unix_ms: span.from_unix_ms,
        to_unix_ms: span.to_unix_ms,
        moments: span.moments,
        plugins: plugins_of(span.plugins),
        before_operation: Some(span.before_operation).filter(|kind| !kind.is_empty()),
        gap_from_unix_ms: Some(span.gap_from_unix_ms).filter(|from| *from != 0),
        keyspace_id: span.keyspace_id,
        deleted: span.is_deleted,
    };
    let spans = spans.into_iter().map(shown).collect();
    Ok(Json(HistoryList { keyspace, spans, omitted_spans, missing_nodes }).into_response())
}

/// Compares a moment with the present state, for at most `timeout`. It takes a new moment, and changes no data.
#[utoipa::path(
    post, path = "/admin/history/preview", tag = "admin",
    params(PreviewTime, Wait),
    responses((status = 200, body = RestorePreview))
)]
async fn preview_restore(
    State(admin): AtAdmin,
    InQuery(PreviewTime { before_unix_ms }): InQuery<PreviewTime>,
    Wait(within): Wait,
) -> Answer {
    let earlier = Box::pin(admin.history.open_here(Some(before_unix_ms))).await?;
    audit::describe(&format!("the moment {}", rfc3339_millis(earlier.info().unix_ms)));
    let present = Box::pin(admin.history.open_here(None)).await?;
    let (then, now) = (earlier.info().clone(), present.info().clone());
    let (mut moments, mut tally) = ([earlier, present], Tally::default());
    let outcome =
        timeout(within.unwrap_or(DEFAULT_WAIT), Box::pin(tally.compare(&mut moments))).await;
    for moment in moments {
        moment.close().await;
    }
    let (complete, unreadable) = match outcome {
        Ok(Ok(())) => (true, None),
        Ok(Err(Stop::Failed(error))) => return Err(error.into()),
        Ok(Err(Stop::Unreadable(cause))) => (false, Some(cause.to_string())),
        Err(_) => (false, None),
    };
    let mut first = Vec::new();
    for ((bytes, added_type), change) in tally.first {
        let key = str::from_utf8(&bytes).ok().map(str::to_owned);
        first.push(ChangedKey {
            key_base64: key.is_none().then(|| BASE64_STANDARD.encode(&bytes)),
            key,
            object_type: Some(added_type).filter(|name| !name.is_empty()),
            change: change.name().to_owned(),
        });
    }
    let [created, changed, deleted] = tally.counts;
    let preview = RestorePreview {
        keyspace: then.keyspace,
        unix_ms: then.unix_ms,
        plugins: plugins_of(then.plugins),
        present_unix_ms: now.unix_ms,
        present_plugins: plugins_of(now.plugins),
        objects: tally.layout == Some(Layout::Objects),
        complete,
        unreadable,
        created,
        changed,
        deleted,
        first,
    };
    Ok(Json(preview).into_response())
}
