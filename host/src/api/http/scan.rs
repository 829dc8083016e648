//! `GET /kv`: pages of pairs in key order.

use std::{io, time::Instant};

use axum::{
    extract::{Request, State},
    response::IntoResponse,
};
use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use http::{HeaderName, header, request::Parts};
use raft_kv_common::bounds::Bound;
use raft_kv_service::{CallOptions, KeyspaceId, KvFront, Pair, ScanRequest, ServiceError, Share};
use serde::{Deserialize, Serialize, Serializer, ser::Error as _};
use utoipa::openapi::path::{HttpMethod::Get, Parameter, ParameterIn};

use super::{
    Answer, AtKv, blocking,
    error::ApiError,
    extract::{Freshness, call_of, decode, parameters, query_bytes, single_header, text_parameter},
    routes::Routes,
};

pub(super) const PREFIX_HEADER: HeaderName = HeaderName::from_static("raftkv-prefix");
pub(super) const CURSOR_HEADER: HeaderName = HeaderName::from_static("raftkv-cursor");
/// Default number of pairs per page.
const DEFAULT_LIMIT: u64 = 1000;
/// Bytes of keys and values after which a page ends, with a cursor.
const PAGE_BYTES: usize = 16 << 20;
/// A larger page is converted to JSON on a blocking thread.
const SMALL_PAGE_BYTES: usize = 64 << 10;
/// A page's JSON is counted in steps of this size while it is written.
const JSON_STEP_BYTES: usize = 256 << 10;

#[derive(utoipa::OpenApi)]
#[openapi(paths(scan))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes.describe::<Description>().serve(Get, "/kv", scan)
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Limit {
    /// Maximum number of pairs in the page; 1,000 by default, and capped at 10,000.
    #[param(minimum = 1)]
    limit: Option<u64>,
}

/// The keys that a scan covers.
pub(super) struct KeyRange {
    pub(super) prefix: Bytes,
    pub(super) after: Bytes,
}

impl KeyRange {
    pub(super) fn of(head: &Parts) -> Result<Self, ApiError> {
        let cursor = bytes_parameter(head, "cursor", CURSOR_HEADER)?;
        let keyspace = call_of(&head.extensions).keyspace;
        let after = if cursor.is_empty() { cursor } else { key_of_cursor(keyspace, &cursor)? };
        Ok(KeyRange { prefix: bytes_parameter(head, "prefix", PREFIX_HEADER)?, after })
    }
}

impl utoipa::IntoParams for KeyRange {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        vec![
            text_parameter("prefix", ParameterIn::Query, "Only keys that begin with these bytes."),
            text_parameter("cursor", ParameterIn::Query, "The cursor of the previous page."),
            text_parameter("raftkv-prefix", ParameterIn::Header, "A long prefix, percent-encoded."),
            text_parameter("raftkv-cursor", ParameterIn::Header, "The cursor, of any length."),
        ]
    }
}

/// A page of a scan. It can be short or empty and still have a cursor.
#[derive(Serialize, utoipa::ToSchema)]
struct Page {
    /// Continues the scan; missing on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    pairs: Vec<PagePair>,
}

/// A key and its value. Each is given as text if it is UTF-8, and otherwise in base64.
#[derive(Serialize, utoipa::ToSchema)]
struct PagePair {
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
    /// A 64-bit number, as a string.
    version: String,
}

/// Reads a page of pairs in key order.
#[utoipa::path(
    get, path = "/kv", tag = "kv",
    params(KeyRange, Limit, Freshness),
    responses((status = 200, body = Page))
)]
async fn scan(State(kv): AtKv, request: Request) -> Answer {
    let (head, _) = request.into_parts();
    let KeyRange { prefix, after } = KeyRange::of(&head)?;
    let Limit { limit } = parameters(&head.uri)?;
    let limit = Some(page_pairs(limit, kv.admission().limits().scan_pairs)?);
    let consistency = Freshness::of(&head.uri)?;
    let CallOptions { caller, keyspace, .. } = call_of(&head.extensions);
    let request = ScanRequest {
        keyspace,
        prefix,
        after,
        limit,
        consistency,
        caller,
        ..ScanRequest::default()
    };
    let deadline = Instant::now() + kv.admission().limits().timeout;
    let mut scanner = kv.scan(request).await?;
    let (mut pairs, mut bytes, mut after) = (Vec::new(), 0, Bytes::new());
    let mut share = kv.admission().answers().share(0);
    loop {
        let page;
        (scanner, page) = match kv.scan_page(scanner).await {
            // The snapshots are lost, and the next page has its own.
            Err(ServiceError::Conflict { .. }) if !after.is_empty() => break,
            scanned => scanned?,
        };
        after = scanner.cursor();
        bytes += page.iter().map(Pair::held_bytes).sum::<usize>();
        pairs.extend(page);
        share.set(bytes);
        if scanner.is_done() || bytes >= PAGE_BYTES || Instant::now() >= deadline {
            kv.end_page(scanner);
            break;
        }
    }
    let cursor = (!after.is_empty()).then(|| cursor_of(keyspace, &after));
    let encode = move |kv: &KvFront| {
        let mut json = CountedJson { text: Vec::new(), share, pairs_bytes: bytes, refusal: None };
        match serde_json::to_writer(&mut json, &page_of(pairs, cursor)) {
            Ok(()) => Ok(kv.admission().answers().hold(json.text.into())),
            Err(error) => Err(json.refusal.unwrap_or(ServiceError::Internal(error.to_string()))),
        }
    };
    let text = if bytes <= SMALL_PAGE_BYTES { encode(&kv) } else { blocking(kv, encode).await? };
    Ok(([(header::CONTENT_TYPE, "application/json")], text?).into_response())
}

fn page_pairs(asked: Option<u64>, most: u64) -> Result<u64, ApiError> {
    match asked.unwrap_or(DEFAULT_LIMIT) {
        0 => Err(ApiError::bad_request(format!("limit is 0: a page has 1 to {most} pairs"))),
        limit if limit > most => {
            Bound::ScanPairs.reached();
            Ok(most)
        }
        limit => Ok(limit),
    }
}

fn page_of(pairs: Vec<Pair>, cursor: Option<String>) -> Page {
    let shown = |pair: Pair| {
        let (key, key_base64) = text_or_base64(pair.key);
        let (value, value_base64) = text_or_base64(pair.value);
        PagePair { key, key_base64, value, value_base64, version: pair.version.to_string() }
    };
    Page { cursor, pairs: pairs.into_iter().map(shown).collect() }
}

/// The JSON of a page, which counts as an answer while it grows: it can be six times as long as the pairs.
struct CountedJson {
    text: Vec<u8>,
    /// Covers the pairs too.
    share: Share,
    pairs_bytes: usize,
    refusal: Option<ServiceError>,
}

impl io::Write for CountedJson {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.text.len() + bytes.len();
        if length / JSON_STEP_BYTES > self.text.len() / JSON_STEP_BYTES
            && let Err(refusal) = self.share.try_set(self.pairs_bytes + length)
        {
            self.refusal = Some(refusal);
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.text.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// UTF-8 that is serialized to JSON without an intermediate copy.
pub(super) struct Text(Bytes);

impl From<String> for Text {
    fn from(text: String) -> Self {
        Text(text.into())
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(std::str::from_utf8(&self.0).map_err(S::Error::custom)?)
    }
}

/// Bytes as text if they are UTF-8, or else as base64.
pub(super) fn text_or_base64(bytes: Bytes) -> (Option<Text>, Option<String>) {
    match std::str::from_utf8(&bytes).is_ok() {
        true => (Some(Text(bytes)), None),
        false => (None, Some(BASE64_STANDARD.encode(bytes))),
    }
}

/// The beginning of a keyspace's cursors. A key, or a cursor of another keyspace, lacks it.
fn cursor_mark(keyspace: KeyspaceId) -> String {
    match keyspace {
        KeyspaceId::DEFAULT => "c1_".to_owned(),
        KeyspaceId(id) => format!("c2_{id}_"),
    }
}

/// A cursor has no character that URL encoding would change.
pub(super) fn cursor_of(keyspace: KeyspaceId, key: &[u8]) -> String {
    cursor_mark(keyspace) + &BASE64_URL_SAFE_NO_PAD.encode(key)
}

fn key_of_cursor(keyspace: KeyspaceId, cursor: &[u8]) -> Result<Bytes, ApiError> {
    let encoded = cursor.strip_prefix(cursor_mark(keyspace).as_bytes());
    let key = encoded.and_then(|encoded| BASE64_URL_SAFE_NO_PAD.decode(encoded).ok());
    key.map(Bytes::from).ok_or_else(|| {
        ApiError::bad_request(
            "the cursor is invalid, or is of another keyspace: send that of the previous page \
             unchanged",
        )
    })
}

/// The prefix and the cursor of a scan's URL, read and written again. For fuzz targets.
#[doc(hidden)]
pub fn recode_scan_url(url: &[u8]) -> Option<Vec<u8>> {
    let (head, ()) = http::Request::get(url).body(()).ok()?.into_parts();
    parameters::<Limit>(&head.uri).ok()?;
    let KeyRange { prefix, after } = KeyRange::of(&head).ok()?;
    let prefix = percent_encoding::percent_encode(&prefix, percent_encoding::NON_ALPHANUMERIC);
    Some(
        format!("/kv?prefix={prefix}&cursor={}", cursor_of(KeyspaceId::DEFAULT, &after))
            .into_bytes(),
    )
}

/// A parameter that may hold any bytes, from the query or from its header.
pub(super) fn bytes_parameter(
    head: &Parts,
    name: &str,
    header: HeaderName,
) -> Result<Bytes, ApiError> {
    match (query_bytes(&head.uri, name)?, single_header(&head.headers, header)?) {
        (None, None) => Ok(Bytes::new()),
        (Some(value), None) => Ok(value),
        (None, Some(value)) => decode(value, name),
        (Some(_), Some(_)) => Err(ApiError::bad_request(format!(
            "there is a {name} in the query and one in the header raftkv-{name}: send one of them"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[test]
    fn a_prefix_and_a_cursor_hold_any_bytes() {
        let key: Vec<u8> = (0..=255).collect();
        let cursor = cursor_of(KeyspaceId::DEFAULT, &key);
        assert!(cursor.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)));
        let request = Request::get(format!("/kv?limit=3&prefix=%ff%26+&cursor={cursor}"));
        let range = KeyRange::of(&request.body(()).unwrap().into_parts().0).unwrap();
        assert_eq!(range.prefix, &b"\xff& "[..]);
        assert_eq!(range.after, key);
    }
}
