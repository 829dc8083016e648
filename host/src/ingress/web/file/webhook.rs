//! A table `[keyspaces.NAME.webhooks.NAME]`, and the senders whose signatures have a name.

use base64::{Engine, prelude::BASE64_STANDARD_NO_PAD};
use http::HeaderName;
use ring::hmac;

use super::{BODY_BYTES, Section, each, spellings, text};
use crate::ingress::{
    toml_file::{Fault, Value, at, string, table},
    web::webhook::{Challenge, IdSource, KeySource, Signature, Webhook},
};

const KEYS: &str = "method, key, key-from, without-key, id-from, forms, headers, signature, \
                    signature-header, signed, time-header, secret, challenge, challenge-query, \
                    body-bytes";

/// The settings that a value of `signature` stands for.
struct Sender {
    name: &'static str,
    header: &'static str,
    signed: &'static str,
    time_header: Option<&'static str>,
    /// Whether a secret is `whsec_` and the key in Base64, rather than the key itself.
    encodes_secret: bool,
    probe: Option<(&'static str, &'static str)>,
}

const SENDERS: [Sender; 6] = [
    Sender::new("github", "x-hub-signature-256", "{body}"),
    Sender::new("shopify", "x-shopify-hmac-sha256", "{body}"),
    Sender::new("stripe", "stripe-signature", "{time}.{body}"),
    Sender {
        time_header: Some("x-slack-request-timestamp"),
        probe: Some(("ssl_check", "1")),
        ..Sender::new("slack", "x-slack-signature", "v0:{time}:{body}")
    },
    Sender {
        time_header: Some("webhook-timestamp"),
        encodes_secret: true,
        ..Sender::new("standard", "webhook-signature", "{webhook-id}.{time}.{body}")
    },
    Sender {
        time_header: Some("svix-timestamp"),
        encodes_secret: true,
        ..Sender::new("svix", "svix-signature", "{svix-id}.{time}.{body}")
    },
];

impl Sender {
    const fn new(name: &'static str, header: &'static str, signed: &'static str) -> Self {
        Sender { name, header, signed, time_header: None, encodes_secret: false, probe: None }
    }
}

pub(super) fn read(name: &str, value: &Value<'_>) -> Result<Webhook, Fault> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    if !(1..=64).contains(&name.len()) || !name.bytes().all(is_plain) {
        return Err(at(value, "a webhook's name has 1 to 64 ASCII letters, digits, _ or -"));
    }
    let section = Section::of(value, KEYS)?;
    let key = key(&section)?;
    let scheme = string(section.required("signature")?)?;
    let sender = SENDERS.iter().find(|sender| sender.name == scheme);
    Ok(Webhook {
        name: name.to_owned(),
        signature: signature(&section, sender)?,
        probe: sender.and_then(|sender| sender.probe),
        method: text(section.required("method")?)?,
        body_bytes: section.number("body-bytes", 256 << 10, BODY_BYTES)?,
        key,
        id: section.get("id-from").map(id).transpose()?,
        headers: each(section.get("headers"), header_name)?,
        challenge: challenge(&section)?,
        converts_forms: is_chosen(&section, "forms", ["raw", "json"])?,
    })
}

/// Whether a setting has the second of its two values. The first is its default.
fn is_chosen(section: &Section<'_>, key: &str, [usual, other]: [&str; 2]) -> Result<bool, Fault> {
    let Some(value) = section.get(key) else { return Ok(false) };
    let word = string(value).ok().filter(|word| [usual, other].contains(word));
    word.map(|word| word == other)
        .ok_or_else(|| at(value, format!("{key} is {usual:?} or {other:?}")))
}

fn key(section: &Section<'_>) -> Result<KeySource, Fault> {
    let is_optional = is_chosen(section, "without-key", ["refuse", "ignore"])?;
    match (section.get("key"), section.get("key-from")) {
        (Some(key), None) => Ok(KeySource::Fixed(text(key)?)),
        (None, Some(from)) if string(from)?.starts_with('/') => {
            Ok(KeySource::Pointer { pointer: text(from)?, is_optional })
        }
        (None, Some(from)) => Err(at(from, "write a JSON pointer such as \"/order/id\"")),
        _ => Err(at(section.whole, "a webhook has one of key and key-from")),
    }
}

fn id(value: &Value<'_>) -> Result<IdSource, Fault> {
    let rule = "id-from is a header's name, a JSON pointer such as \"/id\", or \"body\"";
    Ok(match string(value)? {
        "body" => IdSource::Hash,
        pointer if pointer.starts_with('/') => IdSource::Pointer(pointer.to_owned()),
        name => IdSource::Header(name.parse().map_err(|_| at(value, rule))?),
    })
}

fn challenge(section: &Section<'_>) -> Result<Option<Challenge>, Fault> {
    let place = section.get("challenge").map(text).transpose()?;
    match (place, section.get("challenge-query")) {
        (Some(name), query) if !name.starts_with('/') => {
            let shape = "write challenge-query = { \"NAME\" = \"VALUE\" }, with the quotes";
            let mut required = Vec::new();
            for (name, value) in
                query.map(|all| table(all, shape)).transpose()?.into_iter().flatten()
            {
                let wanted = string(value).map(str::trim).ok().filter(|text| !text.is_empty());
                let wanted = wanted.ok_or_else(|| at(value, shape))?;
                required.push((name.get_ref().to_string(), wanted.to_owned()));
            }
            Ok(Some(Challenge::Parameter { name, required }))
        }
        (_, Some(query)) => {
            Err(at(query, "challenge-query requires a challenge that names a query parameter"))
        }
        (pointer, None) => Ok(pointer.map(Challenge::Pointer)),
    }
}

fn signature(section: &Section<'_>, sender: Option<&Sender>) -> Result<Option<Signature>, Fault> {
    let scheme = section.required("signature")?;
    let own = ["signature-header", "signed", "time-header"].map(|key| section.get(key));
    let (header, template, time_header) = match (sender, string(scheme)?, own) {
        (Some(sender), _, [None, None, None]) => (
            HeaderName::from_static(sender.header),
            sender.signed,
            sender.time_header.map(HeaderName::from_static),
        ),
        (_, "hmac-sha256", [Some(header), template, time_header]) => (
            header_name(header)?,
            template.map_or(Ok("{body}"), string)?,
            time_header.map(header_name).transpose()?,
        ),
        (_, "none", [None, None, None]) if section.get("secret").is_none() => return Ok(None),
        _ => {
            let names = SENDERS.map(|sender| format!("{:?}", sender.name)).join(", ");
            let rule = format!(
                "signature is {names}, \"none\" without a secret, or \"hmac-sha256\" with a \
                 signature-header; only the last takes that, signed and time-header"
            );
            return Err(at(scheme, rule));
        }
    };
    let is_encoded = sender.is_some_and(|sender| sender.encodes_secret);
    let secrets = each(Some(section.required("secret")?), |value| secret(value, is_encoded))?;
    let [_, signed, time] = own;
    let signature = Signature::new(header, template, time_header.as_ref(), secrets.concat());
    signature.map(Some).map_err(|rule| at(signed.or(time).unwrap_or(scheme), rule))
}

fn secret(value: &Value<'_>, is_encoded: bool) -> Result<Vec<hmac::Key>, Fault> {
    let (secret, key) = (text(value)?, |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes));
    if !is_encoded {
        return Ok(spellings(&secret, 1).map(key).collect());
    }
    // Supabase shows its hooks' secrets behind `v1,`.
    let encoded = secret.trim().trim_start_matches("v1,").trim_start_matches("whsec_");
    let bytes = BASE64_STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).ok();
    let keys = bytes.filter(|bytes| !bytes.is_empty()).map(|bytes| vec![key(&bytes)]);
    keys.ok_or_else(|| at(value, "a secret of Standard Webhooks or Svix is whsec_ and Base64"))
}

fn header_name(value: &Value<'_>) -> Result<HeaderName, Fault> {
    string(value)?.parse().map_err(|_| at(value, "no header can have this name"))
}
