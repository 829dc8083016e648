//! A webhook of the web file: its signature, and the call that a request to it becomes.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderName, StatusCode, header};
use ring::hmac;
use serde_json::Value;

use crate::{
    ingress::{
        auth::{count_refusal, unauthenticated},
        error::ApiError,
    },
    service::Visitor,
};

/// How far a signed time may be from this node's.
const TOLERANCE_SECONDS: u64 = 300;
/// A sender lists one for each of its secrets. Each costs a hash of the body.
const MAX_SIGNATURES: usize = 4;
/// Of all the headers that a method gets.
const MAX_HEADER_BYTES: usize = 8 << 10;

pub(crate) struct Webhook {
    pub(super) name: String,
    pub(crate) method: String,
    pub(crate) body_bytes: usize,
    pub(super) key: KeySource,
    pub(super) headers: Vec<HeaderName>,
    pub(super) scheme: Scheme,
    pub(super) secrets: Vec<hmac::Key>,
}

pub(super) enum KeySource {
    Fixed(String),
    /// A JSON pointer into the body.
    Pointer(String),
}

/// The place of an HMAC-SHA256, and the bytes that it covers.
#[derive(PartialEq)]
pub(super) enum Scheme {
    Unsigned,
    /// Of the body alone, in this header.
    Body(HeaderName),
    /// `stripe-signature: t=TIME,v1=HEX` of `TIME.BODY`.
    Stripe,
    /// Standard Webhooks: `webhook-signature: v1,BASE64` of `ID.TIME.BODY`.
    Standard,
}

impl Webhook {
    pub(super) fn is_signed(&self) -> bool {
        self.scheme != Scheme::Unsigned
    }

    /// Refuses a body that is declared too long, while the entrance can still drain it.
    pub(super) fn check_length(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let declared = text(headers, header::CONTENT_LENGTH.as_str()).unwrap_or_default();
        if declared.parse().is_ok_and(|bytes: usize| bytes > self.body_bytes) {
            let message = format!("this webhook takes {} bytes (body-bytes)", self.body_bytes);
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "invalid_argument", message));
        }
        Ok(())
    }

    /// Verifies a request. Returns the object's key, and the caller as the method sees it.
    pub(crate) fn accept(
        &self,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<(String, Visitor), ApiError> {
        self.verify(headers, body).map_err(unauthenticated).inspect_err(count_refusal)?;
        let chosen = self.headers.iter().filter(|name| headers.contains_key(*name)).map(|name| {
            let values = headers.get_all(name).iter();
            let values = values.map(|value| String::from_utf8_lossy(value.as_bytes()));
            (name.to_string(), Vec::from_iter(values).join(", "))
        });
        let headers = std::collections::BTreeMap::from_iter(chosen);
        if headers.values().map(String::len).sum::<usize>() > MAX_HEADER_BYTES {
            return Err(ApiError::bad_request("the webhook's headers are longer than 8 KiB"));
        }
        Ok((self.key_in(body)?, Visitor::Webhook { name: self.name.clone(), headers }))
    }

    fn verify(&self, headers: &HeaderMap, body: &[u8]) -> Result<(), String> {
        let (prefix, signatures): (String, Vec<&str>) = match &self.scheme {
            Scheme::Unsigned => return Ok(()),
            Scheme::Body(name) => {
                (String::new(), vec![text(headers, name.as_str())?.trim_start_matches("sha256=")])
            }
            Scheme::Stripe => {
                let parts = text(headers, "stripe-signature")?.split(',').map(str::trim);
                let time = parts.clone().find_map(|part| part.strip_prefix("t="));
                let signatures = parts.filter_map(|part| part.strip_prefix("v1="));
                (format!("{}.", recent(time.unwrap_or_default())?), signatures.collect())
            }
            Scheme::Standard => {
                let parts = text(headers, "webhook-signature")?.split(' ');
                let (id, time) =
                    (text(headers, "webhook-id")?, text(headers, "webhook-timestamp")?);
                let signatures = parts.filter_map(|part| part.strip_prefix("v1,"));
                (format!("{id}.{}.", recent(time)?), signatures.collect())
            }
        };
        let signed = [prefix.as_bytes(), body].concat();
        let decode = |text: &str| hex::decode(text).or_else(|_| BASE64_STANDARD.decode(text)).ok();
        let mut tags = signatures.into_iter().take(MAX_SIGNATURES).filter_map(decode);
        match tags
            .any(|tag| self.secrets.iter().any(|key| hmac::verify(key, &signed, &tag).is_ok()))
        {
            true => Ok(()),
            false => Err("the signature does not fit the body and the webhook's secret".to_owned()),
        }
    }

    fn key_in(&self, body: &[u8]) -> Result<String, ApiError> {
        let pointer = match &self.key {
            KeySource::Fixed(key) => return Ok(key.clone()),
            KeySource::Pointer(pointer) => pointer,
        };
        let json = serde_json::from_slice::<Value>(body).unwrap_or_default();
        match json.pointer(pointer) {
            Some(Value::String(key)) if !key.is_empty() => Ok(key.clone()),
            Some(Value::Number(key)) if !key.is_f64() => Ok(key.to_string()),
            _ => Err(ApiError::bad_request(format!(
                "the body must be JSON with the object's key, a string or an integer, at {pointer}"
            ))),
        }
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Result<&'a str, String> {
    let mut values = headers.get_all(name).iter().map(|value| value.to_str());
    match (values.next(), values.next()) {
        (Some(Ok(value)), None) => Ok(value),
        _ => Err(format!("this webhook requires a signature: send the header {name}, once")),
    }
}

fn recent(time: &str) -> Result<&str, String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    match time.parse().is_ok_and(|seconds| now.abs_diff(seconds) <= TOLERANCE_SECONDS) {
        true => Ok(time),
        false => Err("the signature's time is not within 5 minutes of this node's".to_owned()),
    }
}
