//! `GET /watch`: server-sent events, one message for each batch.
//!
//! Keys, values and error messages appear only inside JSON strings, which have no line breaks. So they
//! cannot forge a field or a message.

use axum::{
    body::Body,
    extract::{Request, State},
    response::IntoResponse,
};
use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderName, StatusCode, header, request::Parts};
use raft_kv_service::{EventKind, ServiceError, WatchBatch, WatchEvent, WatchRequest};
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::{HttpMethod::Get, Parameter, ParameterIn};

use super::{
    Answer, Fronts,
    error::{ApiError, ErrorBody},
    extract::{
        KEY_HEADER, call_of, decode, duration, parameters, query_bytes, shortened, single_header,
        text_parameter,
    },
    routes::Routes,
    scan::{PREFIX_HEADER, Text, text_or_base64},
};
use crate::api::watch::{End, Format, Opening, STOPPING, Subject};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Tells nginx to pass each message on at once.
pub(super) const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// An event's names, punctuation, kind and version take at most this.
const EVENT_OVERHEAD_BYTES: usize = 96;
/// The parameters that select events, and whether each is a prefix.
const SELECTORS: [(&str, Subject, bool); 4] = [
    ("key", Subject::Keys, false),
    ("prefix", Subject::Keys, true),
    ("topic", Subject::Topics, false),
    ("topic_prefix", Subject::Topics, true),
];

#[derive(utoipa::OpenApi)]
#[openapi(paths(watch))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Get, "/watch", watch)
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Options {
    /// Resumes after the message that had this id. Without it the watch begins now.
    token: Option<String>,
    /// Leaves values and data out.
    #[serde(default)]
    keys_only: bool,
    /// Only these of `put`, `delete` and `expire`, separated by commas.
    kinds: Option<String>,
    /// The longest time between two messages, from `100ms` to `60s`; `5s` by default.
    progress: Option<String>,
    /// The object type whose keys the topics are; by default the plugin's main type.
    #[serde(rename = "type")]
    object_type: Option<String>,
}

impl utoipa::IntoParams for Opening {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let in_query = |name, meaning| text_parameter(name, ParameterIn::Query, meaning);
        vec![
            in_query("key", "Watches this key."),
            in_query("prefix", "Watches the keys that begin with these bytes."),
            in_query("topic", "Watches this topic of any plugin."),
            in_query("topic_prefix", "Watches the topics that begin with these bytes."),
            in_query("routing_key", "Watches topics only in this key's slot, which is cheaper."),
            text_parameter("raftkv-key", ParameterIn::Header, "A long key, percent-encoded."),
            text_parameter("raftkv-prefix", ParameterIn::Header, "A long prefix, percent-encoded."),
            text_parameter("Last-Event-ID", ParameterIn::Header, "Takes the place of `token`."),
        ]
    }
}

/// Streams the events of exactly one of `key`, `prefix`, `topic` and `topic_prefix`.
#[utoipa::path(
    get, path = "/watch", tag = "kv",
    params(Opening, Options),
    responses(
        (
            status = 200, body = WatchMessage, content_type = "text/event-stream",
            description = "Server-sent events with a `WatchMessage` as `data`, and a token as `id`. \
                           Those of the type `progress` have no events. The last has the type `error`."
        ),
        (status = 409, description = "These events are not provided.", body = ErrorBody),
    )
)]
async fn watch(State(Fronts(parts)): State<Fronts>, request: Request) -> Answer {
    let opening = opening(request.into_parts().0)?;
    let format = EventStream { omits_data: opening.request.omits_data };
    let last_id = opening.request.is_from_browser.then(|| opening.request.token.clone());
    let body = match (opening.open(parts, format).await, last_id) {
        // With `Last-Event-ID`, any client is accepted while a shard has no leader.
        (
            Err(error @ (ServiceError::ShardUnavailable { .. } | ServiceError::NotLeader { .. })),
            Some(id),
        ) => {
            let fields = format!("id: {id}\nevent: error\n");
            Body::from(message(fields, &ApiError::from(error).into_body()))
        }
        (pieces, _) => Body::from_stream(pieces?.map(|piece| piece.or_else(last_message))),
    };
    let headers = [(header::CONTENT_TYPE, "text/event-stream"), (BUFFERING, "no")];
    Ok((headers, body).into_response())
}

fn opening(mut head: Parts) -> Result<Opening, ApiError> {
    let mut selected = Vec::new();
    for (name, subject, is_prefix) in SELECTORS {
        selected.extend(query_bytes(&head.uri, name)?.map(|topic| (topic, subject, is_prefix)));
    }
    for (header, what, is_prefix) in [(KEY_HEADER, "key", false), (PREFIX_HEADER, "prefix", true)] {
        if let Some(text) = single_header(&head.headers, header)? {
            selected.push((decode(text, what)?, Subject::Keys, is_prefix));
        }
    }
    let Ok([(topic, subject, is_prefix)]) = <[_; 1]>::try_from(selected) else {
        return Err(ApiError::bad_request(
            "a watch takes exactly one of key, prefix, topic and topic_prefix: for all keys, send \
             /watch?prefix=",
        ));
    };
    let Options { token, keys_only, kinds, progress, object_type } = parameters(&head.uri)?;
    let last_id = single_header(&head.headers, LAST_EVENT_ID)?.filter(|id| !id.is_empty());
    let kinds = kinds.unwrap_or_default();
    let request = WatchRequest {
        topic,
        is_prefix,
        routing_key: query_bytes(&head.uri, "routing_key")?.unwrap_or_default(),
        token: last_id.map(str::to_owned).or(token).unwrap_or_default(),
        is_from_browser: last_id.is_some(),
        omits_data: keys_only,
        kinds: kinds.split_terminator(',').map(kind_named).collect::<Result<_, _>>()?,
        progress: progress.map(|text| duration("progress", &text)).transpose()?,
    };
    Ok(Opening {
        subject,
        object_type,
        request,
        call: call_of(&head.extensions),
        pass: head.extensions.remove(),
    })
}

fn name_of(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Put => "put",
        EventKind::Delete => "delete",
        EventKind::Expire => "expire",
    }
}

fn kind_named(name: &str) -> Result<EventKind, ApiError> {
    let mut kinds = [EventKind::Put, EventKind::Delete, EventKind::Expire].into_iter();
    kinds.find(|kind| name_of(*kind) == name).ok_or_else(|| {
        let name = shortened(name);
        ApiError::bad_request(format!("kinds has {name:?}: the kinds are put, delete and expire"))
    })
}

/// An error breaks the response off, so that clients discard an incomplete message.
fn last_message(end: End) -> Result<Bytes, ServiceError> {
    let error = match end {
        End::Stopping => ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", STOPPING),
        End::Failed(error) => error.into(),
        End::Cut(error) => return Err(error),
    };
    Ok(message("event: error\n".to_owned(), &error.into_body()))
}

fn message(fields: String, data: &impl Serialize) -> Bytes {
    let mut text = (fields + "data: ").into_bytes();
    serde_json::to_writer(&mut text, data).expect("strings and lists always serialize");
    text.extend_from_slice(b"\n\n");
    text.into()
}

/// The events of whole commands.
#[derive(Serialize, utoipa::ToSchema)]
struct WatchMessage {
    events: Vec<WatchedEvent>,
}

/// A change of a key, or an event of a topic. Bytes are given as text if they are UTF-8, and otherwise in
/// base64.
#[derive(Default, Serialize, utoipa::ToSchema)]
struct WatchedEvent {
    /// For keys: `put`, `delete` or `expire`.
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    key: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    topic: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    data: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    /// A 64-bit number, as a string.
    version: String,
}

#[derive(Clone, Copy)]
struct EventStream {
    omits_data: bool,
}

impl EventStream {
    fn shown(self, WatchEvent { kind, topic, data, version }: WatchEvent) -> WatchedEvent {
        let has_data = !self.omits_data && matches!(kind, None | Some(EventKind::Put));
        let data = if has_data { text_or_base64(data) } else { (None, None) };
        let (kind, version) = (kind.map(name_of), version.to_string());
        let mut shown = WatchedEvent { kind, version, ..WatchedEvent::default() };
        if kind.is_some() {
            (shown.key, shown.key_base64) = text_or_base64(topic);
            (shown.value, shown.value_base64) = data;
        } else {
            (shown.topic, shown.topic_base64) = text_or_base64(topic);
            (shown.data, shown.data_base64) = data;
        }
        shown
    }
}

impl Format for EventStream {
    fn event_bytes(event: &WatchEvent) -> usize {
        json_bytes(&event.topic) + json_bytes(&event.data) + EVENT_OVERHEAD_BYTES
    }

    fn encode(self, WatchBatch { events, token }: WatchBatch) -> Bytes {
        let kind = if events.is_empty() { "event: progress\n" } else { "" };
        let events = events.into_iter().map(|event| self.shown(event)).collect();
        message(format!("{kind}id: {token}\n"), &WatchMessage { events })
    }
}

/// An upper bound on the length of `bytes` in a JSON string.
fn json_bytes(bytes: &[u8]) -> usize {
    let escaped = |byte: &u8| match byte {
        ..b' ' => r"\u0000".len(),
        b'"' | b'\\' => 2,
        _ => 1,
    };
    match std::str::from_utf8(bytes) {
        Ok(_) => bytes.iter().map(escaped).sum(),
        Err(_) => bytes.len().div_ceil(3) * 4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_byte_breaks_a_line_or_exceeds_the_room_of_its_event() {
        for byte in 0..=u8::MAX {
            let data = Bytes::from(vec![byte; 100]);
            let kind = Some(EventKind::Put);
            let event = WatchEvent { kind, topic: data.clone(), data, version: u64::MAX };
            let [one, two] = [1, 2].map(|count| {
                let batch = WatchBatch { events: vec![event.clone(); count], token: "t".into() };
                EventStream { omits_data: false }.encode(batch)
            });
            assert!(two.len() - one.len() <= EventStream::event_bytes(&event), "{byte}");
            assert_eq!(two.iter().filter(|byte| b"\r\n".contains(byte)).count(), 3, "{byte}");
        }
    }
}
