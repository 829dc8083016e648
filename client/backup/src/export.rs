//! The keys of the key-value store as JSON lines: `{"key":"a","value":"b","ttl_ms":5000}`.
//!
//! Bytes that are not UTF-8 go into `key_base64` or `value_base64`, as in the HTTP API.

use std::{mem, time::Instant};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use raft_kv_client::{Operation, Outcome, RaftKVClient, ScanStream, Versioned};
use raft_kv_pacing::TokenBucket;
use serde::Serialize;

use crate::{
    error::{Error, Result},
    options::{Options, Stage, wait_until},
    patience::Patience,
};

/// A batch ends at this many keys, or at this many bytes of keys and values.
const BATCH_KEYS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;

#[derive(Serialize)]
struct Line {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

/// Bytes as text, or else as base64.
fn encode(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(BASE64_STANDARD.encode(bytes))),
    }
}

fn write_line(lines: &mut Vec<u8>, key: &[u8], found: &Versioned) {
    let ((key, key_base64), (value, value_base64)) = (encode(key), encode(&found.value));
    let ttl_ms = found.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1));
    let line = Line { key, key_base64, value, value_base64, ttl_ms };
    serde_json::to_writer(&mut *lines, &line).expect("a line has only plain fields");
    lines.push(b'\n');
}

/// The keys with a prefix as JSON lines, in byte order.
///
/// It is no snapshot: each key has the value and the remaining TTL that it had when its line was made.
/// Every key that exists during the whole export is there once.
pub struct Export {
    client: RaftKVClient,
    prefix: Bytes,
    options: Options,
    pace: TokenBucket,
    scan: ScanStream,
    /// The last key that the scan gave.
    after: Bytes,
    is_scanned: bool,
    bytes: u64,
}

impl Export {
    /// Begins an export; the empty prefix is that of all keys.
    pub fn new(client: &RaftKVClient, prefix: Bytes, options: &Options) -> Self {
        Export {
            scan: client.scan(&prefix).stream(),
            client: client.clone(),
            prefix,
            options: options.clone(),
            pace: options.pace(),
            after: Bytes::new(),
            is_scanned: false,
            bytes: 0,
        }
    }

    /// The next lines, each with its line break; `None` after the last.
    ///
    /// # Errors
    /// [`Error::Cluster`], also if a shard runs another plugin than the key-value store.
    pub async fn next_lines(&mut self) -> Result<Option<Vec<u8>>> {
        let (keys, bytes) = self.next_keys().await?;
        if keys.is_empty() {
            return Ok(None);
        }
        wait_until(self.pace.reserve(bytes, Instant::now())).await;
        // A scan has no TTLs. A get has the TTL together with the value that it belongs to.
        let mut lines = Vec::new();
        for (key, found) in keys.iter().zip(self.get_all(&keys).await?) {
            if let Some(found) = found {
                write_line(&mut lines, key, &found);
            }
        }
        self.bytes += bytes as u64;
        self.options.report(Stage::Reading, self.bytes, (0, 0));
        Ok(Some(lines))
    }

    /// The keys of the next batch, and their bytes with those of their values.
    async fn next_keys(&mut self) -> Result<(Vec<Bytes>, usize)> {
        let (mut keys, mut bytes) = (Vec::new(), 0);
        let mut patience = Patience::new(&self.options);
        while !self.is_scanned && keys.len() < BATCH_KEYS && bytes < BATCH_BYTES {
            match self.scan.next().await {
                None => self.is_scanned = true,
                Some(Ok(pair)) => {
                    bytes += pair.key.len() + pair.value.len();
                    self.after = pair.key.clone();
                    keys.push(pair.key);
                    patience = Patience::new(&self.options);
                }
                Some(Err(error)) => {
                    patience.after(error.into()).await?;
                    self.scan = self.client.scan(&self.prefix).after(&self.after).stream();
                }
            }
        }
        Ok((keys, bytes))
    }

    /// Repeats only the gets that fail: a rate quota may never admit a whole batch.
    async fn get_all(&self, keys: &[Bytes]) -> Result<Vec<Option<Versioned>>> {
        let (mut found, mut open) = (vec![None; keys.len()], Vec::from_iter(0..keys.len()));
        let mut patience = Patience::new(&self.options);
        loop {
            let gets: Vec<Operation> = open.iter().map(|at| Operation::get(&keys[*at])).collect();
            let answer = self.client.batch(gets).await;
            let outcomes = answer.unwrap_or_else(|error| vec![Err(error); open.len()]);
            let mut failure = None;
            for (at, outcome) in mem::take(&mut open).into_iter().zip(outcomes) {
                match outcome {
                    Ok(Outcome::Get(value)) => {
                        found[at] = value;
                        patience = Patience::new(&self.options);
                    }
                    Ok(_) => return Err(Error::bad_response("a get with another outcome")),
                    Err(error) => {
                        open.push(at);
                        failure.get_or_insert(error);
                    }
                }
            }
            let Some(error) = failure else { return Ok(found) };
            patience.after(error.into()).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raft_kv_client::Version;

    use super::*;

    #[test]
    fn a_line_has_text_as_it_is_and_other_bytes_in_base64() {
        let ttl = Some(Duration::from_millis(5));
        let found = Versioned { value: "a\n\"ü".into(), version: Version(1), ttl };
        let mut text = Vec::new();
        write_line(&mut text, &[0xff], &found);
        assert_eq!(
            text,
            "{\"key_base64\":\"/w==\",\"value\":\"a\\n\\\"ü\",\"ttl_ms\":5}\n".as_bytes()
        );
    }
}
