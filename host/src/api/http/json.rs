//! The JSON object in a request's body, in UTF-8, or in UTF-16 with a byte-order mark.

use std::{borrow::Cow, fmt};

use raft_kv_text::whole_number;
use serde::{
    Deserializer,
    de::{self, DeserializeOwned, Unexpected, Visitor},
};

use super::error::ApiError;

/// A body as UTF-8.
pub(super) fn utf8(body: &[u8]) -> Result<Cow<'_, str>, ApiError> {
    raft_kv_text::to_utf8(body)
        .map_err(|error| ApiError::bad_request(format!("the body cannot be read: {error}")))
}

/// Parses the result of [`utf8`].
pub(super) fn parse<T: DeserializeOwned>(text: &str) -> Result<T, ApiError> {
    match text.trim_ascii_start().bytes().next() {
        // Serde would accept an array of the struct's fields in order.
        Some(b'[') => Err(ApiError::bad_request("the body is a JSON list: send an object")),
        Some(_) => serde_json::from_str(text).map_err(|error| refusal::<T>(text, &error)),
        None => Err(ApiError::bad_request("the body is empty: send a JSON object")),
    }
}

/// Parses an invalid body again to name the field, so that valid bodies avoid that cost.
fn refusal<T: DeserializeOwned>(text: &str, error: &serde_json::Error) -> ApiError {
    let again = || {
        let mut parser = serde_json::Deserializer::from_str(text);
        serde_path_to_error::deserialize::<_, T>(&mut parser).err()
    };
    let field = match error.is_data().then(again).flatten() {
        Some(wrong) if wrong.path().iter().next().is_some() => format!("{}: ", wrong.path()),
        _ => String::new(),
    };
    ApiError::bad_request(format!("the body is not the expected JSON object: {field}{error}"))
}

/// Reads an optional number: `5`, `5.0`, `"5"` or `null`.
pub(super) fn whole<'de, D: Deserializer<'de>, T: TryFrom<i128>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    let fit = |number| {
        T::try_from(number).map_err(|_| de::Error::custom(format!("{number} is out of range")))
    };
    deserializer.deserialize_any(Whole)?.map(fit).transpose()
}

struct Whole;

impl<'de> Visitor<'de> for Whole {
    type Value = Option<i128>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a whole number")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_u64<E>(self, number: u64) -> Result<Self::Value, E> {
        Ok(Some(number.into()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        Ok(Some(number.into()))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Self::Value, E> {
        let whole = whole_number(&format!("{number:e}"));
        whole.map(Some).ok_or_else(|| E::invalid_value(Unexpected::Float(number), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        whole_number(text).map(Some).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}
