//! Results as JSON, in the dialect of the HTTP API: versions and counters are strings, because
//! they can exceed 2^53; bytes that are not UTF-8 go into a field whose name ends in `_base64`.

pub mod cluster;
pub mod plugin;
pub mod top;

use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use raft_kv_client::{AtomicOutcome, ClusterKeyspace, Outcome, Version, Versioned};
use serde::Serialize;
use serde_json::{Value, json};

/// A key and its new version.
pub fn written(key: &[u8], version: Version) -> Value {
    with_bytes(json!({ "version": version.to_string() }), "key", key)
}

/// A key, its value and its version.
pub fn pair(key: &[u8], value: &[u8], version: Version) -> Value {
    with_bytes(written(key, version), "value", value)
}

/// A key, its value, its version, and its remaining TTL if it has one.
pub fn found(key: &[u8], found: &Versioned) -> Value {
    with_ttl(pair(key, &found.value, found.version), found.ttl)
}

fn with_ttl(mut found: Value, ttl: Option<Duration>) -> Value {
    if let Some(ttl) = ttl {
        found["ttl_ms"] = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).into();
    }
    found
}

/// A key and the number that is its value.
pub fn number(key: &[u8], number: i64) -> Value {
    with_bytes(json!({ "value": number.to_string() }), "key", key)
}

/// The outcome of an atomic batch.
pub fn atomic(outcome: &AtomicOutcome) -> Value {
    match outcome {
        AtomicOutcome::Held(outcomes) => {
            let results = outcomes.iter().map(one_of_many).collect::<Vec<_>>();
            json!({ "held": true, "results": results })
        }
        AtomicOutcome::Failed { compare, version } => {
            let failed = json!({ "compare": compare, "version": version.to_string() });
            json!({ "held": false, "failed": failed })
        }
    }
}

/// A key, whether it exists, and its value if so.
pub fn looked_up(key: &[u8], found: Option<Versioned>) -> Value {
    with_bytes(one_of_many(&Outcome::Get(found)), "key", key)
}

fn one_of_many(outcome: &Outcome) -> Value {
    match outcome {
        Outcome::Put(version) => json!({ "version": version.to_string() }),
        Outcome::Get(None) => json!({ "found": false }),
        Outcome::Get(Some(Versioned { value, version, ttl })) => {
            let found = json!({ "found": true, "version": version.to_string() });
            with_ttl(with_bytes(found, "value", value), *ttl)
        }
        Outcome::Delete(existed) => json!({ "existed": existed }),
        Outcome::Increment(value, version) => {
            json!({ "value": value.to_string(), "version": version.to_string() })
        }
    }
}

/// A key and whether it existed.
pub fn deleted(key: &[u8], existed: bool) -> Value {
    with_bytes(json!({ "existed": existed }), "key", key)
}

/// A shard, the node that now leads it, and the number of that node's replica.
pub fn leader(shard: &str, node: &str, replica: u64) -> Value {
    json!({ "shard_id": shard, "leader": node, "replica": replica })
}

/// A keyspace; a configuration that is not UTF-8 is also given exactly.
pub fn keyspace(keyspace: &ClusterKeyspace) -> Value {
    with_bytes(json!(keyspace), "config", &keyspace.config)
}

/// An admin view as it is.
pub fn of(view: &impl Serialize) -> Value {
    json!(view)
}

/// Adds the field `name` to an object, or `name_base64` if the bytes are not UTF-8.
pub fn with_bytes(mut object: Value, name: &str, bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => object[name] = text.into(),
        Err(_) => object[format!("{name}_base64")] = BASE64_STANDARD.encode(bytes).into(),
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_not_utf8_is_base64() {
        assert_eq!(with_bytes(json!({}), "key", "ü\n".as_bytes()), json!({ "key": "ü\n" }));
        assert_eq!(with_bytes(json!({}), "key", &[0xff]), json!({ "key_base64": "/w==" }));
    }
}
