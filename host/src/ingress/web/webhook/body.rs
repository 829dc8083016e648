//! Reads a webhook's body, which is JSON or a form.
//!
//! Only the values on a pointer's path are decoded. Others may hold what `serde_json::Value` cannot, such as
//! half an emoji, and a sender would repeat a refused body for days.

use std::fmt;

use bytes::Bytes;
use http::{HeaderMap, header};
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::{Map, Value, map::Entry, value::RawValue};

/// None if the body is not JSON.
pub(super) fn json(body: &[u8]) -> Option<&RawValue> {
    serde_json::from_str(raft_kv_text::as_utf8(body).ok()?).ok()
}

/// The string or integer at a JSON pointer.
pub(super) fn text_at(json: &RawValue, pointer: &str) -> Option<String> {
    let found = pointer.split('/').skip(1).try_fold(json, child)?.get();
    if found.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(found.to_owned());
    }
    serde_json::from_str::<String>(found).ok().filter(|text| !text.is_empty())
}

fn child<'a>(parent: &'a RawValue, step: &str) -> Option<&'a RawValue> {
    if parent.get().starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(parent.get()).ok()?;
        return items.get(step.parse::<usize>().ok()?).copied();
    }
    let member = Member(step.replace("~1", "/").replace("~0", "~"));
    serde_json::Deserializer::from_str(parent.get()).deserialize_map(member).ok()?
}

/// Finds an object's last member of this name, which is the one that JavaScript keeps.
struct Member(String);

impl<'a> Visitor<'a> for Member {
    type Value = Option<&'a RawValue>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut members: M) -> Result<Self::Value, M::Error> {
        let mut found = None;
        while let Some((name, value)) = members.next_entry::<&RawValue, &RawValue>()? {
            if serde_json::from_str::<String>(name.get()).is_ok_and(|name| name == self.0) {
                found = Some(value);
            }
        }
        Ok(found)
    }
}

/// curl gives JSON the type of a form, so the type alone does not decide.
pub(super) fn is_form(headers: &HeaderMap, body: &[u8]) -> bool {
    let declared = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = declared.and_then(|text| text.split(';').next()).unwrap_or_default();
    media_type.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded")
        && json(body).is_none()
}

/// An object of a form's fields, in which a repeated one is a list. JSON that is wrapped in the only
/// field `payload` is returned as it was written.
pub(super) fn form_as_json(form: &[u8]) -> Bytes {
    let mut fields = Map::new();
    for (name, value) in form_urlencoded::parse(form) {
        let value = Value::from(value);
        match fields.entry(name) {
            Entry::Vacant(place) => _ = place.insert(value),
            Entry::Occupied(place) => match place.into_mut() {
                Value::Array(values) => values.push(value),
                first => *first = Value::Array(vec![first.take(), value]),
            },
        }
    }
    match fields.get("payload").and_then(Value::as_str) {
        Some(text) if fields.len() == 1 && json(text.as_bytes()).is_some() => {
            text.to_owned().into()
        }
        _ => Value::Object(fields).to_string().into(),
    }
}
