//! `/admin/recorded-calls`: a plugin's recent faults, the calls of one key, and shadow trials.

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, extract::State, response::IntoResponse};
use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::header::CACHE_CONTROL;
use raft_kv_proto::v1;
use raft_kv_service::{Activation, CallPoll, SwitchOptions, current_keyspace};
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::HttpMethod::Post;

use super::request::Sent;
use crate::api::{
    http::{Answer, AtAdmin, error::ApiError, json, routes::Routes},
    recordings,
};

#[derive(utoipa::OpenApi)]
#[openapi(paths(poll_calls))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Post, "/admin/recorded-calls", poll_calls)
}

/// Without a key and a candidate, it asks for the calls that have failed recently.
#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct PollCalls {
    /// A random number above 0 that names a recording or a trial. The first poll begins it, and it ends 30 s
    /// after the last poll. Faults need no lease.
    #[serde(default, deserialize_with = "json::whole")]
    lease: Option<u64>,
    /// Records the calls of this routing key.
    key: Option<String>,
    /// The same for a key that is not UTF-8.
    key_base64: Option<String>,
    candidate: Option<ShadowCandidate>,
    /// The previous answer's `resume`.
    #[serde(default)]
    resume: String,
    /// Samples no further calls. Poll on with it until `more` is false: the lease has then ended.
    #[serde(default)]
    stop: bool,
    /// Leaves out the `record` of each call.
    #[serde(default)]
    without_records: bool,
}

/// An uploaded version that runs beside the running version, without any effect.
#[derive(Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct ShadowCandidate {
    name: String,
    version: String,
    /// The shards; by default all of the request's keyspace.
    #[serde(default)]
    shards: Vec<String>,
    /// Fuel for each command; 0 for the default. If absent, the highest that the shards have.
    #[serde(default, deserialize_with = "json::whole")]
    fuel: Option<u64>,
    /// Memory of an instance; 0 for the default. If absent, the highest that the shards have.
    #[serde(default, deserialize_with = "json::whole")]
    memory_bytes: Option<u64>,
    /// The plugin's configuration, at most 4 KiB. If absent, the candidate gets each shard's own.
    config: Option<String>,
}

impl ShadowCandidate {
    fn into_activation(self) -> (Activation, SwitchOptions) {
        let mut options = SwitchOptions::new(Duration::ZERO);
        options.keeps_fuel = self.fuel.is_none();
        options.keeps_memory = self.memory_bytes.is_none();
        let activation = Activation {
            plugin: self.name,
            version: self.version,
            shards: self.shards,
            fuel: self.fuel.unwrap_or(0),
            memory_bytes: self.memory_bytes.unwrap_or(0),
            keyspace: current_keyspace(),
            config: self.config.map(Into::into),
            ..Activation::default()
        };
        (activation, options)
    }
}

#[derive(Serialize, utoipa::ToSchema)]
struct PolledCalls {
    /// The calls that no earlier answer had, the oldest first. In a trial they are examples of differences.
    calls: Vec<RecordedCall>,
    /// Whether more calls are ready. Poll again at once.
    more: bool,
    /// For the next poll.
    resume: String,
    /// The sums over all nodes since the lease began. Only `skipped` can fall.
    methods: Vec<MethodCounts>,
    /// The calls of the key that were not recorded, or whose records were dropped before a poll fetched them.
    missed: u64,
    /// The reason for each node whose calls may be absent, by node id.
    missing: BTreeMap<String, String>,
    /// The reasons why the lease does not cover all shards yet.
    waiting: Vec<String>,
}

#[derive(Serialize, utoipa::ToSchema)]
struct RecordedCall {
    node_id: String,
    unix_ms: u64,
    /// The first 256 bytes of the call's key, if they are UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The same for other bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    method: String,
    /// The name and version of the plugin that ran it.
    plugin: String,
    /// The failure; empty if the call succeeded.
    fault: String,
    /// The functions that were running at the failure, the innermost first.
    backtrace: Vec<String>,
    /// In a trial: how the candidate's outcome differs.
    difference: String,
    /// The content of the file that `raft-kv-plugin replay` runs.
    record: String,
    /// The reason if the node could not make a record.
    why_no_record: String,
}

impl From<v1::RecordedCall> for RecordedCall {
    fn from(call: v1::RecordedCall) -> Self {
        let key = str::from_utf8(&call.key).ok().map(str::to_owned);
        RecordedCall {
            node_id: call.node_id,
            unix_ms: call.unix_ms,
            key_base64: key.is_none().then(|| BASE64_STANDARD.encode(&call.key)),
            key,
            method: call.method,
            plugin: call.plugin,
            fault: call.fault,
            backtrace: call.backtrace,
            difference: call.difference,
            record: call.record,
            why_no_record: call.why_no_record,
        }
    }
}

/// One call can differ in several of `answers`, `writes`, `events`, `messages` and `faults`.
#[derive(Serialize, utoipa::ToSchema)]
struct MethodCounts {
    method: String,
    /// Calls that both versions ran.
    calls: u64,
    /// Compared calls that differ in any way.
    different: u64,
    answers: u64,
    writes: u64,
    events: u64,
    messages: u64,
    /// Calls on which the candidate faults, and the running version does not, or in another way.
    faults: u64,
    /// The calls among `answers` on which only the running version faults.
    mended: u64,
    /// Calls that were not compared, because the running version did not repeat its own outcome.
    not_deterministic: u64,
    /// All other calls that were not compared.
    skipped: u64,
    /// Compared calls whose writes were left out, because the candidate has another layout.
    writes_not_compared: u64,
    /// All calls, whether or not they were sampled.
    seen: u64,
    /// The skipped calls that were sampled and could not be compared, by reason.
    not_compared: BTreeMap<String, u64>,
}

impl From<v1::MethodCounts> for MethodCounts {
    fn from(counts: v1::MethodCounts) -> Self {
        MethodCounts {
            method: counts.method,
            calls: counts.calls,
            different: counts.different,
            answers: counts.answers,
            writes: counts.writes,
            events: counts.events,
            messages: counts.messages,
            faults: counts.faults,
            mended: counts.mended,
            not_deterministic: counts.not_deterministic,
            skipped: counts.skipped,
            writes_not_compared: counts.writes_not_compared,
            seen: counts.seen,
            not_compared: counts.not_compared.into_iter().collect(),
        }
    }
}

/// Asks all nodes for a plugin's recent faults, for the calls of one key, or for the results of a shadow trial.
#[utoipa::path(
    post, path = "/admin/recorded-calls", tag = "admin", request_body = PollCalls,
    responses((status = 200, body = PolledCalls))
)]
async fn poll_calls(State(admin): AtAdmin, Sent(body): Sent<PollCalls>) -> Answer {
    let poll = CallPoll {
        keyspace: current_keyspace(),
        lease: body.lease.unwrap_or(0),
        key: key_of(body.key, body.key_base64)?,
        candidate: body.candidate.map(ShadowCandidate::into_activation),
        resume: decoded("resume", &body.resume)?,
        stop: body.stop,
        without_records: body.without_records,
    };
    let answer = recordings::poll(&admin.recordings, poll).await?;
    let answer = PolledCalls {
        calls: answer.calls.into_iter().map(Into::into).collect(),
        more: answer.more,
        resume: BASE64_STANDARD.encode(answer.resume),
        methods: answer.methods.into_iter().map(Into::into).collect(),
        missed: answer.missed,
        missing: answer.missing.into_iter().collect(),
        waiting: answer.waiting,
    };
    Ok(([(CACHE_CONTROL, "no-store")], Json(answer)).into_response())
}

fn key_of(text: Option<String>, base64: Option<String>) -> Result<Bytes, ApiError> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(ApiError::bad_request("give either key or key_base64")),
        (None, Some(base64)) => decoded("key_base64", &base64),
        (text, None) => Ok(text.unwrap_or_default().into()),
    }
}

fn decoded(field: &str, text: &str) -> Result<Bytes, ApiError> {
    let bytes = BASE64_STANDARD.decode(text);
    bytes.map(Bytes::from).map_err(|_| ApiError::bad_request(format!("{field} is not Base64")))
}
