//! The keys of the key-value store as JSON lines: `{"key":"a","value":"b"}`.
//!
//! Bytes that are not UTF-8 go into `key_base64` or `value_base64`, as in the HTTP API. Every line is a key, so
//! the marks by which an import knows a whole export are fields of the first and the last line.

use std::time::Instant;

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use raft_kv_client::{RaftKVClient, ScanPages};
use raft_kv_pacing::TokenBucket;
use raft_kv_proto::v1::KeyValue;
use serde::Serialize;

use crate::{
    create::now_unix_ms,
    error::Result,
    options::{Options, Stage, wait_until},
    patience::Patience,
};

/// The values of the field `export`. The number of lines follows the second. An export of a single key needs neither.
pub(crate) const BEGIN: &str = "begin";
pub(crate) const END: &str = "end of ";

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
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    export: Option<String>,
}

/// Bytes as text, or else as base64.
fn encode(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(BASE64_STANDARD.encode(bytes))),
    }
}

fn write_line(lines: &mut Vec<u8>, pair: &KeyValue, export: Option<String>, now_ms: u64) {
    let ((key, key_base64), (value, value_base64)) = (encode(&pair.key), encode(&pair.value));
    let expires_at_ms = Some(pair.expires_at_ms).filter(|at| *at != 0);
    let ttl_ms = expires_at_ms.map(|at| at.saturating_sub(now_ms).max(1));
    let line = Line { key, key_base64, value, value_base64, ttl_ms, expires_at_ms, export };
    serde_json::to_writer(&mut *lines, &line).expect("a line has only plain fields");
    lines.push(b'\n');
}

/// Turns the pairs of one export into its lines.
#[doc(hidden)]
#[derive(Default)]
pub struct ExportLines {
    /// The latest pair, until it is known whether it is the last.
    held: Option<KeyValue>,
    written_lines: u64,
}

impl ExportLines {
    /// Takes a pair, and appends the line of the one before it. A TTL counts from `now_ms`.
    pub fn push(&mut self, lines: &mut Vec<u8>, pair: KeyValue, now_ms: u64) {
        if let Some(earlier) = self.held.replace(pair) {
            let mark = (self.written_lines == 0).then(|| BEGIN.to_owned());
            write_line(lines, &earlier, mark, now_ms);
            self.written_lines += 1;
        }
    }

    /// Appends the last line, once.
    pub fn finish(&mut self, lines: &mut Vec<u8>, now_ms: u64) {
        if let Some(last) = self.held.take() {
            let count = self.written_lines + 1;
            write_line(lines, &last, (count > 1).then(|| format!("{END}{count}")), now_ms);
        }
    }
}

/// The keys with a prefix as JSON lines, in byte order, as they all were at one moment.
pub struct Export {
    options: Options,
    pace: TokenBucket,
    pages: ScanPages,
    lines: ExportLines,
    bytes: u64,
}

impl Export {
    /// Begins an export; the empty prefix is that of all keys.
    pub fn new(client: &RaftKVClient, prefix: Bytes, options: &Options) -> Self {
        Export {
            pages: client.scan(prefix).at_one_moment(),
            options: options.clone(),
            pace: options.pace(),
            lines: ExportLines::default(),
            bytes: 0,
        }
    }

    /// The next lines, each with its line break; `None` after the last.
    ///
    /// # Errors
    /// [`Error::Cluster`](crate::Error::Cluster), also if a shard runs another plugin than the key-value
    /// store, or if the export was interrupted and keys were written meanwhile.
    pub async fn next_lines(&mut self) -> Result<Option<Vec<u8>>> {
        let mut lines = Vec::new();
        while lines.is_empty() {
            let Some(page) = self.next_page().await? else {
                self.lines.finish(&mut lines, now_unix_ms());
                return Ok((!lines.is_empty()).then_some(lines));
            };
            let bytes: usize = page.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
            wait_until(self.pace.reserve(bytes, Instant::now())).await;
            let now_ms = now_unix_ms();
            for pair in page {
                self.lines.push(&mut lines, pair, now_ms);
            }
            self.bytes += bytes as u64;
            self.options.report(Stage::Reading, self.bytes, (0, 0));
        }
        Ok(Some(lines))
    }

    /// The token from which a watch of the prefix gets exactly the events that the export lacks. None before the first
    /// call of [`Export::next_lines`], and if the keyspace keeps no events.
    pub fn resume_token(&self) -> Option<&str> {
        self.pages.resume_token()
    }

    async fn next_page(&mut self) -> Result<Option<Vec<KeyValue>>> {
        let mut patience = Patience::new(&self.options);
        loop {
            match self.pages.next().await {
                Ok(page) => return Ok(page),
                Err(error) => patience.after(error.into()).await?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::message;

    use super::*;

    #[test]
    fn a_line_has_text_as_it_is_and_other_bytes_in_base64() {
        let (key, value) = (vec![0xff].into(), "a\n\"ü".into());
        let mut text = Vec::new();
        write_line(&mut text, &message!(KeyValue { key, value, expires_at_ms: 12 }), None, 7);
        let line = r#"{"key_base64":"/w==","value":"a\n\"ü","ttl_ms":5,"expires_at_ms":12}"#;
        assert_eq!(text, format!("{line}\n").as_bytes());
    }
}
