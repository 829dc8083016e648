//! The id under which a write takes effect once: a place in a session, or an idempotency key.
//!
//! The session is in the query, because a node that does not know it must refuse the write. It
//! would ignore a header, and apply a retry a second time.

use axum::extract::FromRequestParts;
use bytes::Bytes;
use http::{HeaderName, request::Parts};
use raft_kv_service::{CallOptions, Once, RequestRouter, WriteOptions};
use utoipa::openapi::path::{Parameter, ParameterIn};

use super::{
    error::ApiError,
    extract::{IdempotencyKey, call_of, query_pairs, shortened, text_parameter},
};

/// In answers, it tells a client that all nodes take the parameter `once`, so a retry can fail over.
pub(super) const SESSIONS_HEADER: HeaderName = HeaderName::from_static("raftkv-sessions");

pub(super) enum WriteId {
    Session(Once, CallOptions),
    Key(IdempotencyKey),
}

impl WriteId {
    pub(super) fn call(&self) -> CallOptions {
        match self {
            Self::Key(token) => token.call(),
            Self::Session(_, call) => *call,
        }
    }

    /// The options of an atomic write of these keys.
    pub(super) fn options_of_many<'a>(
        &self,
        router: &RequestRouter,
        keys: impl Iterator<Item = &'a Bytes>,
    ) -> Result<WriteOptions, ApiError> {
        match router.deciding_key(self.call().keyspace, keys)? {
            Some(key) => self.options(router, key),
            // The service refuses it.
            None => Ok(WriteOptions { call: self.call(), once: None }),
        }
    }

    /// The options of a write of `key`.
    pub(super) fn options(
        &self,
        router: &RequestRouter,
        key: &[u8],
    ) -> Result<WriteOptions, ApiError> {
        match self {
            Self::Key(token) => token.options(router, key),
            Self::Session(once, call) => {
                let not_after_ms = router.remembered_until(call.keyspace, key)?;
                Ok(WriteOptions { call: *call, once: Some(Once { not_after_ms, ..*once }) })
            }
        }
    }
}

impl<S: Sync> FromRequestParts<S> for WriteId {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let key = IdempotencyKey::from_request_parts(parts, state).await?;
        match query_pairs(&parts.uri).find(|(name, _)| name == "once") {
            Some((_, text)) => Ok(Self::Session(parse(text)?, call_of(&parts.extensions))),
            None => Ok(Self::Key(key)),
        }
    }
}

fn parse(text: &str) -> Result<Once, ApiError> {
    let numbers: Vec<Option<u64>> = text.splitn(3, '.').map(|part| part.parse().ok()).collect();
    let [Some(session), Some(sequence), Some(acked_below)] = numbers[..] else {
        return Err(ApiError::bad_request(format!(
            "once is {:?}: write SESSION.SEQUENCE.ACKED_BELOW, three unsigned 64-bit numbers",
            shortened(text)
        )));
    };
    Ok(Once { session, sequence, not_after_ms: 0, acked_below, is_of_key: false })
}

impl utoipa::IntoParams for WriteId {
    fn into_params(place: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let meaning = "`SESSION.SEQUENCE.ACKED_BELOW`. It replaces the Idempotency-Key, and \
                       also keeps the session's writes below ACKED_BELOW from taking effect later.";
        let mut parameters = <IdempotencyKey as utoipa::IntoParams>::into_params(place);
        parameters.push(text_parameter("once", ParameterIn::Query, meaning));
        parameters
    }
}
