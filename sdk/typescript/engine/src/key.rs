//! Table keys, stored as the SDK stores the Rust types that correspond to them.

use raft_kv_sdk::prelude::{DateTime, Utc, Uuid};
use raft_kv_sdk::storage::Key;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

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
    let values = match serde_json::from_str(json).ok()? {
        Value::Array(values) => values,
        value => vec![value],
    };
    let mut bytes = Vec::new();
    parts.iter().zip(values).try_for_each(|(part, value)| part.codec().0(value, &mut bytes))?;
    Some(bytes)
}

/// Takes a key off the front of `bytes`.
pub fn decode(parts: &[Part], bytes: &mut &[u8]) -> Option<Value> {
    let values: Option<Vec<_>> = parts.iter().map(|part| part.codec().1(bytes)).collect();
    if parts.len() == 1 { values?.pop() } else { values.map(Value::Array) }
}
