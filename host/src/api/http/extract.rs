//! Parts of requests that several endpoints share. Each reads and describes itself.

use std::{borrow::Cow, time::Duration};

use axum::extract::{FromRequestParts, Query};
use bytes::Bytes;
use http::{Extensions, HeaderMap, HeaderName, Uri, request::Parts};
use percent_encoding::percent_decode_str;
use raft_kv_service::{CallOptions, Consistency, RequestRouter, WriteOptions};
use serde::{Deserialize, de::DeserializeOwned};
use utoipa::openapi::{
    Required,
    path::{Parameter, ParameterBuilder, ParameterIn},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::error::ApiError;
use crate::{api::idempotency, ingress::BodyLimit};

pub(super) use crate::ingress::call_of;

/// Carries a percent-encoded key that a path cannot: one beyond a URL's 64 KiB, `.` or `..`.
pub(super) const KEY_HEADER: HeaderName = HeaderName::from_static("raftkv-key");
/// Characters of a client's text that an error repeats.
const SHOWN_CHARACTERS: usize = 64;

/// Describes a parameter whose value is a string.
pub(super) fn text_parameter(name: &str, place: ParameterIn, description: &str) -> Parameter {
    let is_required = matches!(place, ParameterIn::Path);
    ParameterBuilder::new()
        .name(name)
        .parameter_in(place)
        .required(if is_required { Required::True } else { Required::False })
        .description(Some(description))
        .schema(Some(<String as utoipa::PartialSchema>::schema()))
        .build()
}

/// The most bytes of a request's body: `usual`, or less for an end user.
pub(super) fn body_limit(extensions: &Extensions, usual: usize) -> usize {
    extensions.get().map_or(usual, |BodyLimit(bytes)| usual.min(*bytes))
}

/// The beginning of a text that may be of any length.
pub(super) fn shortened(text: &str) -> String {
    text.chars().take(SHOWN_CHARACTERS).collect()
}

/// The decoded names and the encoded values of a query.
pub(super) fn query_pairs(uri: &Uri) -> impl Iterator<Item = (Cow<'_, str>, &str)> {
    let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (percent_decode_str(name).decode_utf8_lossy(), value)
    })
}

/// The query parameters that `T` names. The routes have refused unknown ones.
pub(super) fn parameters<T: DeserializeOwned>(uri: &Uri) -> Result<T, ApiError> {
    let parameters = Query::try_from_uri(uri);
    let Query(found) = parameters.map_err(|error| ApiError::bad_request(error.body_text()))?;
    Ok(found)
}

/// A query parameter that may hold any bytes. As in forms, '+' stands for a space.
pub(super) fn query_bytes(uri: &Uri, name: &str) -> Result<Option<Bytes>, ApiError> {
    let pair = query_pairs(uri).find(|(found, _)| found == name);
    pair.map(|(_, value)| decode(&value.replace('+', " "), name)).transpose()
}

/// The value of the parameter `name`, as a duration with a unit.
pub(super) fn duration(name: &str, text: &str) -> Result<Duration, ApiError> {
    raft_kv_client::duration::parse(text).map_err(|_| {
        let text = shortened(text);
        ApiError::bad_request(format!("{name} is {text:?}: write a duration such as 500ms or 30s"))
    })
}

/// The value of a header that may come once.
pub(super) fn single_header(
    headers: &HeaderMap,
    name: HeaderName,
) -> Result<Option<&str>, ApiError> {
    let mut values = headers.get_all(&name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    match (value.to_str(), values.next()) {
        (Ok(text), None) => Ok(Some(text)),
        _ => Err(ApiError::bad_request(format!("the header {name} has to come once, in ASCII"))),
    }
}

/// Decodes percent-encoding into bytes, which need not be UTF-8.
pub(super) fn decode(text: &str, what: &str) -> Result<Bytes, ApiError> {
    if !text.contains('%') {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    }
    let digits =
        |rest: &str| rest.len() >= 2 && rest.as_bytes()[..2].iter().all(u8::is_ascii_hexdigit);
    if text.split('%').skip(1).any(|rest| !digits(rest)) {
        let message =
            format!("the {what} is not percent-encoded: '%' needs two hex digits after it");
        return Err(ApiError::bad_request(message));
    }
    Ok(percent_decode_str(text).collect::<Vec<u8>>().into())
}

/// The key behind the first segment of the path or, if there is nothing, in its header.
pub(super) struct Key(pub(super) Bytes);

impl Key {
    /// The key that a part of the path, or else the header, stands for.
    pub(super) fn at(path: &str, headers: &HeaderMap) -> Result<Self, ApiError> {
        match single_header(headers, KEY_HEADER)? {
            None => decode(path, "key").map(Key),
            Some(key) if path.is_empty() => decode(key, "key").map(Key),
            Some(_) => Err(ApiError::bad_request(format!(
                "there is a key in the path and one in the header {KEY_HEADER}: send one of them"
            ))),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Key {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Key::at(parts.uri.path().splitn(3, '/').nth(2).unwrap_or_default(), &parts.headers)
    }
}

impl utoipa::IntoParams for Key {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let in_header =
            "The percent-encoded key, if the path has none: for long keys, `.` and `..`.";
        vec![
            text_parameter("key", ParameterIn::Path, "Any bytes, percent-encoded."),
            text_parameter("raftkv-key", ParameterIn::Header, in_header),
        ]
    }
}

/// How fresh a read has to be.
#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct Freshness {
    /// This node's replica may answer with an earlier state.
    #[serde(default)]
    stale: bool,
}

impl Freshness {
    pub(super) fn of(uri: &Uri) -> Result<Consistency, ApiError> {
        let stale = uri.query().is_some() && parameters::<Freshness>(uri)?.stale;
        Ok(if stale { Consistency::Stale } else { Consistency::Linearizable })
    }
}

/// A write's idempotency key, and the options of its request.
pub(super) struct IdempotencyKey(Option<String>, CallOptions);

impl IdempotencyKey {
    pub(super) fn call(&self) -> CallOptions {
        self.1
    }

    /// The options of a write of `key`.
    pub(super) fn options(
        &self,
        router: &RequestRouter,
        key: &[u8],
    ) -> Result<WriteOptions, ApiError> {
        let once = self
            .0
            .as_ref()
            .map(|token| router.once_of_token(self.1.keyspace, key, token.as_bytes()));
        Ok(WriteOptions { call: self.1, once: once.transpose()? })
    }

    /// The request id of the operation that `content` stands for; 0 without a token. Each user has
    /// ids of its own.
    pub(super) fn request_id(&self, content: &[u8]) -> u64 {
        let Some(token) = &self.0 else { return 0 };
        let seed = xxh3_64(token.as_bytes());
        let seed =
            self.1.caller.map_or(seed, |user| xxh3_64_with_seed(user.name().as_bytes(), seed));
        xxh3_64_with_seed(content, seed).max(1)
    }
}

impl<S: Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let token = idempotency::key_in(&parts.headers)?;
        Ok(IdempotencyKey(token.map(str::to_owned), call_of(&parts.extensions)))
    }
}

impl utoipa::IntoParams for IdempotencyKey {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let meaning = "A unique text of 1 to 255 characters. The request takes effect once, \
                       however often it is sent with this text.";
        vec![text_parameter("Idempotency-Key", ParameterIn::Header, meaning)]
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use raft_kv_service::Caller;

    use super::*;

    fn key(path: &str, headers: &HeaderMap) -> Option<Vec<u8>> {
        Key::at(path, headers).ok().map(|Key(key)| key.to_vec())
    }

    #[test]
    fn the_idempotency_keys_of_admin_operations_are_separate_for_each_user() {
        let id = |user: Option<&str>| {
            let call = CallOptions { caller: user.map(Caller::new), ..CallOptions::default() };
            IdempotencyKey(Some("token".to_owned()), call).request_id(b"split")
        };
        assert_eq!(id(None), xxh3_64_with_seed(b"split", xxh3_64(b"token")));
        assert_eq!(id(Some("alice")), id(Some("alice")));
        assert_ne!(id(Some("alice")), id(Some("bob")));
        assert_ne!(id(Some("alice")), id(None));
    }

    #[test]
    fn keys_of_any_bytes_come_through_the_path() {
        let none = HeaderMap::new();
        assert_eq!(key("a%00%ff%2Fb/c", &none).unwrap(), b"a\x00\xff/b/c");
        assert_eq!(key("", &none).unwrap(), b"");
        assert_eq!(key("a+b", &none).unwrap(), b"a+b");
        assert_eq!(key("100%", &none), None);
        assert_eq!(key("%zz", &none), None);
    }

    #[test]
    fn a_key_can_come_in_one_header_instead() {
        let mut headers = HeaderMap::new();
        headers.append(KEY_HEADER, HeaderValue::from_static("a%00b"));
        assert_eq!(key("", &headers).unwrap(), b"a\x00b");
        assert_eq!(key("c", &headers), None);
        headers.append(KEY_HEADER, HeaderValue::from_static("d"));
        assert_eq!(key("", &headers), None);
    }
}
