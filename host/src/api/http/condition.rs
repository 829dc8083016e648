//! Conditional requests: `If-Match`, `If-None-Match`, and the query parameters that mean the same.
//!
//! The entity tag of a value is its version in quotes.

use axum::extract::FromRequestParts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header, request::Parts};
use raft_kv_service::Condition;
use serde::Deserialize;
use utoipa::openapi::path::{Parameter, ParameterIn};

use super::{
    error::ApiError,
    extract::{parameters, single_header, text_parameter},
};

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct InQuery {
    /// Only if the key has this version; 0: only if it does not exist.
    if_version: Option<u64>,
    /// Only if the key does not exist.
    #[serde(default)]
    if_absent: bool,
    /// The same as `if_version`.
    expected_version: Option<u64>,
}

/// The precondition of a put or delete, if any.
pub(super) struct Precondition(pub(super) Option<Condition>);

impl<S: Sync> FromRequestParts<S> for Precondition {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let InQuery { if_version, if_absent, expected_version } = parameters(&parts.uri)?;
        let given = [
            if_version.map(Condition::Version),
            if_absent.then_some(Condition::Version(0)),
            expected_version.map(Condition::Version),
            single_header(&parts.headers, header::IF_MATCH)?.map(if_match).transpose()?,
            single_header(&parts.headers, header::IF_NONE_MATCH)?.map(if_none_match).transpose()?,
        ];
        let mut given = given.into_iter().flatten();
        match (given.next(), given.next()) {
            (condition, None) => Ok(Precondition(condition)),
            _ => Err(ApiError::bad_request(
                "a write takes one condition: if_version, if_absent, expected_version, If-Match \
                 or If-None-Match",
            )),
        }
    }
}

impl utoipa::IntoParams for Precondition {
    fn into_params(place: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let mut all = <InQuery as utoipa::IntoParams>::into_params(place);
        all.extend([
            text_parameter("If-Match", ParameterIn::Header, "One `ETag`, or `*`: the key exists."),
            text_parameter("If-None-Match", ParameterIn::Header, "`*`: the key does not exist."),
        ]);
        all
    }
}

fn if_match(text: &str) -> Result<Condition, ApiError> {
    match (text, version_of(text)) {
        ("*", _) => Ok(Condition::Exists),
        (_, Some(version)) => Ok(Condition::Version(version)),
        _ => Err(ApiError::bad_request(
            "If-Match of a write has to be * or one ETag of the key, such as \"7340032\"",
        )),
    }
}

fn if_none_match(text: &str) -> Result<Condition, ApiError> {
    match text {
        "*" => Ok(Condition::Version(0)),
        _ => Err(ApiError::bad_request("If-None-Match of a write has to be *")),
    }
}

/// The version in a strong entity tag. The quotes may be missing: shells swallow them.
fn version_of(tag: &str) -> Option<u64> {
    let quoted = tag.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    quoted.unwrap_or(tag).parse().ok().filter(|version| *version != 0)
}

pub(super) fn entity_tag(version: u64) -> HeaderValue {
    HeaderValue::try_from(format!("\"{version}\"")).expect("digits and quotes are valid")
}

/// The error of a condition that does not hold.
pub(super) fn mismatch(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::PRECONDITION_FAILED, "version_mismatch", message)
}

/// Evaluates the conditions of a read that found `version` (RFC 9110, 13.2.2). Returns whether the
/// client has that version already.
pub(super) fn is_unmodified(headers: &HeaderMap, version: u64) -> Result<bool, ApiError> {
    let is_found = |tag: &str| tag == "*" || version_of(tag) == Some(version);
    if headers.contains_key(header::IF_MATCH) && !tags(headers, header::IF_MATCH).any(is_found) {
        return Err(mismatch(format!("the key has version {version}")));
    }
    let mut known = tags(headers, header::IF_NONE_MATCH);
    Ok(known.any(|tag| is_found(tag.strip_prefix("W/").unwrap_or(tag))))
}

fn tags(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}
