//! Table keys, stored as the SDK stores the Rust types that correspond to them.

use raft_kv_sdk::prelude::{DateTime, Utc, Uuid};
use raft_kv_sdk::storage::Key;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::codec::{MAX_SAFE_INTEGER, Plan, TIMES_MS, plain_len};
use crate::js::Js;

/// The SDK stores a string without zeros as its bytes and these.
const END_OF_STRING: [u8; 2] = [0, 1];

/// The type of a key, or of one element of a tuple.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    String,
    Boolean,
    Int64,
    Uint32,
    Uuid,
    DateTime,
}

type Encode = fn(Value, &mut Vec<u8>) -> Option<()>;
type Decode = fn(&mut &[u8]) -> Option<Value>;

impl Part {
    fn codec(self) -> (Encode, Decode) {
        fn of<K: Key + Serialize + DeserializeOwned>() -> (Encode, Decode) {
            (
                |value, bytes| K::deserialize(value).ok().map(|key| key.encode_key(bytes)),
                |bytes| serde_json::to_value(K::decode_key(bytes)?).ok(),
            )
        }
        match self {
            Part::String => of::<String>(),
            Part::Boolean => of::<bool>(),
            Part::Int64 => of::<i64>(),
            Part::Uint32 => of::<u32>(),
            Part::Uuid => of::<Uuid>(),
            Part::DateTime => of::<DateTime<Utc>>(),
        }
    }
}

/// A key's bytes. Those of a tuple's first elements are a prefix of them.
pub fn encode(parts: &[Part], json: &str) -> Option<Vec<u8>> {
    if let ([Part::String], [b'"', text @ .., b'"']) = (parts, json.as_bytes())
        && plain_len(text) == text.len()
    {
        return Some([text, &END_OF_STRING].concat());
    }
    let values = match serde_json::from_str(json).ok()? {
        Value::Array(values) => values,
        value => vec![value],
    };
    let mut bytes = Vec::new();
    parts.iter().zip(values).try_for_each(|(part, value)| part.codec().0(value, &mut bytes))?;
    Some(bytes)
}

/// Takes a checked key off the front of `bytes`, or gives up. Unless it is wanted, it may be `undefined`.
pub fn read(plan: &Plan, bytes: &mut &[u8], is_wanted: bool) -> Option<Js> {
    Some(match plan {
        Plan::Text => {
            let (text, rest) = bytes.split_at(plain_len(bytes));
            let Some((&END_OF_STRING, rest)) = rest.split_first_chunk() else {
                return String::decode_key(bytes).map(Js::string);
            };
            *bytes = rest;
            if is_wanted { Js::string(text) } else { Js::UNDEFINED }
        }
        Plan::Boolean => Js::boolean(Key::decode_key(bytes)?),
        Plan::Uint32 => Js::number(u32::decode_key(bytes)?.into()),
        Plan::Int64 => {
            let number = i64::decode_key(bytes)? as f64;
            (number.abs() <= MAX_SAFE_INTEGER).then(|| Js::number(number))?
        }
        Plan::Uuid => {
            let uuid = Uuid::decode_key(bytes)?.hyphenated();
            if is_wanted {
                Js::string(uuid.encode_lower(&mut Uuid::encode_buffer()))
            } else {
                Js::UNDEFINED
            }
        }
        Plan::Time => {
            let (seconds, nanos) = <(i64, u32)>::decode_key(bytes)?;
            let ms = seconds as f64 * 1000.0 + f64::from(nanos / 1_000_000);
            let is_exact =
                nanos % 1_000_000 == 0 && nanos < 1_000_000_000 && TIMES_MS.contains(&ms);
            is_exact.then(|| if is_wanted { Js::date(ms) } else { Js::UNDEFINED })?
        }
        Plan::Tuple(plans) if plans.len() > 1 => {
            let mut parts = Vec::new();
            for plan in plans {
                parts.extend(is_wanted.then_some(read(plan, bytes, is_wanted)?));
            }
            if is_wanted { Js::array(&parts) } else { Js::UNDEFINED }
        }
        _ => return None,
    })
}

/// Takes a key off the front of `bytes`.
pub fn decode(parts: &[Part], bytes: &mut &[u8]) -> Option<Value> {
    let values: Option<Vec<_>> = parts.iter().map(|part| part.codec().1(bytes)).collect();
    if parts.len() == 1 { values?.pop() } else { values.map(Value::Array) }
}
