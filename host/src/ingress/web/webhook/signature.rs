//! A webhook's HMAC-SHA256: the header that holds it, and a template of the bytes that it covers.

use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderName};
use ring::{digest::SHA256_OUTPUT_LEN, hmac};

/// How far a signed time may be from this node's.
const TOLERANCE_SECONDS: u64 = 300;
/// A sender lists one for each of its secrets. Each costs a hash of the body.
const MAX_SIGNATURES: usize = 4;

pub(in crate::ingress::web) struct Signature {
    header: HeaderName,
    signed: Vec<Part>,
    secrets: Vec<hmac::Key>,
}

#[derive(PartialEq)]
enum Part {
    Text(String),
    Body,
    /// Seconds since 1970: in this header, or else behind `t=` in the signature's.
    Time(Option<HeaderName>),
    Header(HeaderName),
}

impl Signature {
    /// `template` is text with `{body}`, `{time}` and `{HEADER}`. An error is the rule that it breaks.
    pub(in crate::ingress::web) fn new(
        header: HeaderName,
        template: &str,
        time_header: Option<&HeaderName>,
        secrets: Vec<hmac::Key>,
    ) -> Result<Self, &'static str> {
        let shape = "signed is text with {body} once, and optionally {time} and {HEADER-NAME}";
        let (mut signed, mut rest) = (Vec::new(), template);
        while let Some((before, after)) = rest.split_once('{') {
            let (name, after) = after.split_once('}').ok_or(shape)?;
            let part = match name {
                "body" => Part::Body,
                "time" => Part::Time(time_header.cloned()),
                _ => Part::Header(name.parse().map_err(|_| shape)?),
            };
            signed.extend([Part::Text(before.to_owned()), part]);
            rest = after;
        }
        signed.push(Part::Text(rest.to_owned()));
        if signed.iter().filter(|part| **part == Part::Body).count() != 1 {
            return Err(shape);
        }
        if time_header.is_some() && !signed.iter().any(|part| matches!(part, Part::Time(_))) {
            return Err(
                "time-header requires {time} in signed: anyone can change an unsigned time",
            );
        }
        Ok(Signature { header, signed, secrets })
    }

    /// The header and the template, for a comparison with other nodes.
    pub(in crate::ingress::web) fn scheme(&self) -> Vec<(&str, &str)> {
        let parts = self.signed.iter().map(|part| match part {
            Part::Text(text) => ("text", text.as_str()),
            Part::Body => ("body", ""),
            Part::Time(name) => ("time", name.as_ref().map_or("", HeaderName::as_str)),
            Part::Header(name) => ("header", name.as_str()),
        });
        parts.chain([("signature", self.header.as_str())]).collect()
    }

    /// Values that are equal if the secrets are. A key does not give its bytes back.
    pub(in crate::ingress::web) fn secret_tags(&self) -> BTreeSet<Vec<u8>> {
        self.secrets.iter().map(|secret| hmac::sign(secret, b"").as_ref().to_vec()).collect()
    }

    pub(super) fn verify(&self, headers: &HeaderMap, body: &[u8]) -> Result<(), String> {
        let items = single(headers, &self.header)?.split([',', ';', ' ']);
        let mut signed = Vec::new();
        for part in &self.signed {
            signed.extend_from_slice(match part {
                Part::Text(text) => text.as_bytes(),
                Part::Body => body,
                Part::Time(Some(name)) => recent(single(headers, name)?)?,
                Part::Time(None) => {
                    let time = items.clone().find_map(|item| item.trim().strip_prefix("t="));
                    recent(time.unwrap_or_default())?
                }
                Part::Header(name) => single(headers, name)?.as_bytes(),
            });
        }
        let fits = |tag: Vec<u8>| {
            self.secrets.iter().any(|secret| hmac::verify(secret, &signed, &tag).is_ok())
        };
        match items.filter_map(tag_in).take(MAX_SIGNATURES).any(fits) {
            true => Ok(()),
            false => Err("the signature does not fit the body and the webhook's secret".to_owned()),
        }
    }
}

/// The tag in hex or Base64, behind any label such as `v1=`. A label never selects the algorithm.
fn tag_in(item: &str) -> Option<Vec<u8>> {
    let start = item.trim_end_matches('=').rfind('=').map_or(0, |label_end| label_end + 1);
    let text = item[start..].trim();
    let tag = hex::decode(text).or_else(|_| BASE64_STANDARD.decode(text)).ok();
    tag.filter(|tag| tag.len() == SHA256_OUTPUT_LEN)
}

fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<&'a str, String> {
    let mut values = headers.get_all(name).iter().map(|value| value.to_str());
    match (values.next(), values.next()) {
        (Some(Ok(value)), None) => Ok(value),
        _ => Err(format!("this webhook requires a signature: send the header {name}, once")),
    }
}

fn recent(time: &str) -> Result<&[u8], String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    match time.parse().is_ok_and(|seconds| now.abs_diff(seconds) <= TOLERANCE_SECONDS) {
        true => Ok(time.as_bytes()),
        false => Err("the signature's time is not within 5 minutes of this node's".to_owned()),
    }
}
