//! A webhook of the web file, and what a request to it becomes.
//!
//! Invariant: only a request with a valid signature reaches the method, and only its body selects the object.

mod body;
mod signature;

use std::{cell::LazyCell, collections::BTreeMap};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode, header};
use raft_kv_service::Visitor;
use ring::digest::{SHA256, digest};

use crate::ingress::{
    auth::{count_refusal, unauthenticated},
    error::ApiError,
};

pub(super) use signature::Signature;

/// Of all the headers that a method gets from the sender.
const MAX_HEADER_BYTES: usize = 8 << 10;
const MAX_ID_BYTES: usize = 255;
const MAX_CHALLENGE_BYTES: usize = 1024;
/// The node adds it to the headers that a method gets.
const ID_HEADER: &str = "raftkv-delivery-id";

pub(crate) struct Webhook {
    pub(super) name: String,
    pub(crate) method: String,
    pub(crate) body_bytes: usize,
    pub(super) key: KeySource,
    pub(super) id: Option<IdSource>,
    pub(super) headers: Vec<HeaderName>,
    pub(super) signature: Option<Signature>,
    /// The field and value of a form by which the sender tests the connection, without a signature.
    pub(super) probe: Option<(&'static str, &'static str)>,
    pub(super) challenge: Option<Challenge>,
    /// Whether a form is turned into JSON.
    pub(super) converts_forms: bool,
}

pub(super) enum KeySource {
    Fixed(String),
    /// A JSON pointer into the body, and whether JSON without that member is acknowledged.
    Pointer {
        pointer: String,
        is_optional: bool,
    },
}

/// The place of a delivery's id. If it is not there, the body's hash stands in.
pub(super) enum IdSource {
    Header(HeaderName),
    Pointer(String),
    Hash,
}

/// The place of a text that a sender wants back before it delivers to this URL.
pub(super) enum Challenge {
    /// In a signed body.
    Pointer(String),
    /// In the query of a `GET`, which must also have the `required` parameters.
    Parameter { name: String, required: Vec<(String, String)> },
}

/// The outcome of a request that was not refused.
pub(crate) enum Delivery {
    Call {
        key: String,
        visitor: Visitor,
        body: Bytes,
    },
    /// The node answers with this text, and calls nothing.
    Answered(String),
}

impl Webhook {
    pub(super) fn is_signed(&self) -> bool {
        self.signature.is_some()
    }

    /// Refuses a body that is declared too long, while the entrance can still drain it.
    pub(super) fn check_length(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let declared = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
        if declared.unwrap_or_default().parse().is_ok_and(|bytes: usize| bytes > self.body_bytes) {
            let message = format!("this webhook takes {} bytes (body-bytes)", self.body_bytes);
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "invalid_argument", message));
        }
        Ok(())
    }

    /// The answer to a `GET`; none if this webhook takes none.
    pub(crate) fn answer_get(&self, query: &str) -> Result<Option<String>, ApiError> {
        let Some(Challenge::Parameter { name, required }) = &self.challenge else {
            return Ok(None);
        };
        // Hashes are compared, so that the time tells nothing of a secret value.
        let is_wrong = |(name, value): &(String, String)| {
            field(query.as_bytes(), name).map(hash) != Some(hash(value))
        };
        if required.iter().any(is_wrong) {
            return Err(refusal("the query does not fit the webhook's challenge-query"));
        }
        echo(field(query.as_bytes(), name).unwrap_or_default()).map(Some)
    }

    /// Verifies a `POST`.
    pub(crate) fn accept(&self, headers: &HeaderMap, sent: Bytes) -> Result<Delivery, ApiError> {
        if self.is_probe(headers, &sent) {
            return Ok(Delivery::Answered(String::new()));
        }
        if let Some(signature) = &self.signature {
            signature.verify(headers, &sent).map_err(refusal)?;
        }
        let body = match self.converts_forms && body::is_form(headers, &sent) {
            true => body::form_as_json(&sent),
            false => sent.clone(),
        };
        let json = LazyCell::new(|| body::json(&body));
        let at = |pointer: &str| body::text_at((*json)?, pointer);
        if let Some(Challenge::Pointer(pointer)) = &self.challenge
            && let Some(challenge) = at(pointer)
        {
            return echo(challenge).map(Delivery::Answered);
        }
        let key = match &self.key {
            KeySource::Fixed(key) => key.clone(),
            KeySource::Pointer { pointer, is_optional } => match at(pointer) {
                Some(key) => key,
                None => return without_key(pointer, json.is_some(), *is_optional),
            },
        };
        let mut chosen = self.chosen(headers)?;
        if let Some(source) = &self.id {
            let id = match source {
                IdSource::Header(name) => joined(headers, name),
                IdSource::Pointer(pointer) => at(pointer),
                IdSource::Hash => None,
            };
            let id = id.filter(|id| (1..=MAX_ID_BYTES).contains(&id.len()));
            chosen.insert(ID_HEADER.to_owned(), id.unwrap_or_else(|| hash(&sent)));
        }
        let visitor = Visitor::Webhook { name: self.name.clone(), headers: chosen };
        Ok(Delivery::Call { key, visitor, body: body.clone() })
    }

    fn is_probe(&self, headers: &HeaderMap, sent: &[u8]) -> bool {
        self.probe.is_some_and(|(name, value)| {
            sent.len() <= MAX_CHALLENGE_BYTES
                && body::is_form(headers, sent)
                && field(sent, name).as_deref() == Some(value)
        })
    }

    fn chosen(&self, headers: &HeaderMap) -> Result<BTreeMap<String, String>, ApiError> {
        let pair = |name: &HeaderName| Some((name.to_string(), joined(headers, name)?));
        let chosen = BTreeMap::from_iter(self.headers.iter().filter_map(pair));
        if chosen.values().map(String::len).sum::<usize>() > MAX_HEADER_BYTES {
            return Err(ApiError::bad_request("the webhook's headers are longer than 8 KiB"));
        }
        Ok(chosen)
    }
}

fn without_key(pointer: &str, is_json: bool, is_optional: bool) -> Result<Delivery, ApiError> {
    let advice = match (is_json, is_optional) {
        (true, true) => {
            return Ok(Delivery::Answered(format!("ignored: the body has no key at {pointer}")));
        }
        (true, false) => "to acknowledge other events, give the webhook without-key = \"ignore\"",
        (false, _) => "for a form, give the webhook forms = \"json\"",
    };
    Err(ApiError::bad_request(format!(
        "the body must be JSON with the object's key, a string or an integer, at {pointer}; {advice}"
    )))
}

fn echo(challenge: String) -> Result<String, ApiError> {
    let is_plain = challenge.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    if !is_plain || challenge.len() > MAX_CHALLENGE_BYTES {
        return Err(ApiError::bad_request(
            "a challenge has up to 1,024 printable ASCII characters",
        ));
    }
    Ok(challenge)
}

/// The first value of this name in a form or a query.
fn field(form: &[u8], name: &str) -> Option<String> {
    form_urlencoded::parse(form).find(|(found, _)| found == name).map(|(_, value)| value.into())
}

fn joined(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    let values = headers.get_all(name).iter();
    let values = Vec::from_iter(values.map(|value| String::from_utf8_lossy(value.as_bytes())));
    (!values.is_empty()).then(|| values.join(", "))
}

fn hash(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(digest(&SHA256, bytes.as_ref()))
}

fn refusal(fault: impl Into<String>) -> ApiError {
    let error = unauthenticated(fault);
    count_refusal(&error);
    error.into()
}
