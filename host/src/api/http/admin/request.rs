//! Extractors for `/admin` requests: path parameters, `?timeout=` and `?force=`, and a JSON body.
//! `Content-Type` is ignored.

use std::time::Duration;

use axum::{
    extract::{FromRequest, FromRequestParts, Path, Request},
    http::request::Parts,
};
use raft_kv_client::duration;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use utoipa::openapi::path::{Parameter, ParameterIn};

use crate::api::{
    http::{
        body,
        error::ApiError,
        extract::{IdempotencyKey, parameters},
        json,
    },
    operation::{DEFAULT_WAIT, LONGEST_WAIT},
};

const MAX_BODY_BYTES: usize = 1 << 20;

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Rebuild {
    pub(super) from: String,
    /// Treat unreachable nodes as permanently lost.
    #[serde(default)]
    pub(super) force: bool,
    /// Only report what would be lost.
    #[serde(default)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Transfer {
    pub(super) to: String,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SetTime {
    /// Defaults to the cluster's time.
    #[serde(default, deserialize_with = "json::whole")]
    pub(super) to_unix_ms: Option<u64>,
    /// Only report the time that would be set.
    #[serde(default)]
    pub(super) dry_run: bool,
}

#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct JoinNode {
    pub(super) node_id: String,
    pub(super) address: String,
}

#[derive(Debug, Deserialize, Serialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Balancer {
    pub(super) enabled: bool,
}

/// A JSON object in the body.
pub(in crate::api) struct Sent<T>(pub(in crate::api) T);

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for Sent<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let bytes = body::read(request.into_body(), "body", MAX_BODY_BYTES, None).await?;
        json::parse(&json::utf8(&bytes)?).map(Sent)
    }
}

/// Percent-decoded path parameters.
pub(in crate::api) struct InPath<T>(pub(in crate::api) T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for InPath<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let path = Path::<T>::from_request_parts(parts, state).await;
        let Path(found) = path.map_err(|error| ApiError::bad_request(error.body_text()))?;
        Ok(InPath(found))
    }
}

/// The query parameters that `T` has fields for.
pub(in crate::api) struct InQuery<T>(pub(in crate::api) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for InQuery<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parameters(&parts.uri).map(InQuery)
    }
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
struct Timeout {
    /// How long to wait for the end: seconds, or a whole number with `ms`, `s`, `m`, `h` or `d`.
    /// At most 24 hours; by default 30 seconds, or none for a `GET`.
    #[param(pattern = "^[0-9]+(ms|s|m|h|d)?$")]
    timeout: Option<String>,
}

/// How long to wait for the end of an operation, if the request says so.
pub(super) struct Wait(pub(super) Option<Duration>);

impl<S: Sync> FromRequestParts<S> for Wait {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let Timeout { timeout } = parameters(&parts.uri)?;
        timeout.map(|text| time(&text)).transpose().map(Wait)
    }
}

impl utoipa::IntoParams for Wait {
    fn into_params(place: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        <Timeout as utoipa::IntoParams>::into_params(place)
    }
}

/// The timeout and idempotency key of a request that starts an operation.
pub(in crate::api) struct Terms {
    pub(super) within: Duration,
    pub(super) token: IdempotencyKey,
}

impl<S: Sync> FromRequestParts<S> for Terms {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Wait(within) = Wait::from_request_parts(parts, state).await?;
        let token = IdempotencyKey::from_request_parts(parts, state).await?;
        Ok(Terms { within: within.unwrap_or(DEFAULT_WAIT), token })
    }
}

impl utoipa::IntoParams for Terms {
    fn into_params(place: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        <Wait as utoipa::IntoParams>::into_params(place)
    }
}

/// Reads a timeout: seconds, or a number and its unit.
fn time(text: &str) -> Result<Duration, ApiError> {
    match duration::parse_or_seconds(text) {
        Ok(time) if time <= LONGEST_WAIT => Ok(time),
        Ok(_) => Err(ApiError::bad_request("timeout: the longest wait is 24 hours")),
        Err(error) => Err(ApiError::bad_request(format!("timeout: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;
    use crate::api::operation::table::{AddReplica, CreateShard, Migrate};

    fn message(error: ApiError) -> String {
        format!("{error:?}")
    }

    async fn sent<T: DeserializeOwned>(body: impl Into<Body>) -> Result<T, String> {
        let request = Request::post("/admin/shard").body(body.into()).unwrap();
        let sent = Sent::<T>::from_request(request, &()).await;
        sent.map(|Sent(body)| body).map_err(message)
    }

    fn parts(uri: &str) -> Parts {
        Request::get(uri).body(()).unwrap().into_parts().0
    }

    #[test]
    fn a_time_is_in_seconds_or_in_its_unit() {
        for (text, milliseconds) in [
            ("30", 30_000),
            ("0", 0),
            ("500ms", 500),
            ("2s", 2_000),
            ("1m", 60_000),
            ("1h", 3_600_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(time(text).unwrap(), Duration::from_millis(milliseconds), "{text}");
        }
    }

    #[test]
    fn what_is_no_time_is_refused_by_name() {
        for text in [
            "",
            "s",
            "ms",
            "-1",
            "+1",
            "1.5",
            "2d",
            "1 s",
            "2S",
            "1441m",
            "٣",
            "99999999999999999999",
            "18446744073709551615m",
        ] {
            let message = message(time(text).unwrap_err());
            assert!(message.contains("timeout: "), "{text}: {message}");
        }
    }

    #[tokio::test]
    async fn parameters_are_found_among_others() {
        let mut parts = parts("/admin/shard/s?other=1&force=true&timeout=2s");
        let Wait(time) = Wait::from_request_parts(&mut parts, &()).await.unwrap();
        assert_eq!(time, Some(Duration::from_secs(2)));
        let mut parts = self::parts("/admin/shard/s");
        assert_eq!(Wait::from_request_parts(&mut parts, &()).await.unwrap().0, None);
        let mut parts = self::parts("/admin/shard/s?force=perhaps&timeout=soon");
        assert!(Wait::from_request_parts(&mut parts, &()).await.is_err());
    }

    #[tokio::test]
    async fn a_body_needs_no_content_type() {
        let Migrate { from, to } = sent(r#"{"from": "node1", "to": "node4"}"#).await.unwrap();
        assert_eq!((from.as_str(), to.as_str()), ("node1", "node4"));
        let CreateShard { shard_id, nodes } = sent(r#" {"shard_id": "a"} "#).await.unwrap();
        assert_eq!((shard_id.as_str(), nodes.len()), ("a", 0));
    }

    #[tokio::test]
    async fn a_wrong_body_is_refused_with_what_and_where() {
        for (body, said) in [
            (r#"{"from": "node1"}"#, "missing field `to` at line 1 column 17"),
            (r#"{"from": "node1", "too": "node2"}"#, "unknown field `too`"),
            (r#"{"from": "a", "from": "b", "to": "c"}"#, "duplicate field `from`"),
            ("{\n\"from\": node1}", "expected ident at line 2 column 10"),
            (r#"{"from": 1, "to": "b"}"#, "invalid type: integer `1`, expected a string"),
            (r#"{"from": "a", "to": "b"} x"#, "trailing characters at line 1 column 26"),
            (r#"["node1", "node2"]"#, "list"),
            (r#""node1""#, "invalid type: string"),
            (" \n", "empty"),
        ] {
            let message = sent::<Migrate>(body).await.unwrap_err();
            assert!(message.contains("400") && message.contains(said), "{body}: {message}");
        }
    }

    #[tokio::test]
    async fn a_body_that_is_too_long_is_refused() {
        let name = "x".repeat(MAX_BODY_BYTES);
        let message = sent::<AddReplica>(format!(r#"{{"node": "{name}"}}"#)).await.unwrap_err();
        assert!(message.contains("413"), "{message}");
    }
}
