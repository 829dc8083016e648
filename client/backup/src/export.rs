//! The keys of the key-value store as JSON lines: `{"key":"a","value":"b","ttl_ms":5000}`.
//!
//! Bytes that are not UTF-8 go into `key_base64` or `value_base64`, as in the HTTP API.

use std::time::{Duration, Instant};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use raft_kv_client::{
    Error as ClientError, Operation, Outcome, PutOptions, RaftKVClient, ScanStream, Versioned,
};
use raft_kv_proto::TokenBucket;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

use crate::{
    error::{Error, Result},
    options::{Options, Stage, wait_until},
    patience::{Patience, persist},
};

/// A batch ends at this many keys, or at this many bytes of keys and values.
const BATCH_KEYS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;
/// Above the longest key and value with every byte escaped.
const MAX_LINE_BYTES: u64 = 64 << 20;

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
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
    /// Lines of `scan --output json` have one. A cluster gives its own versions.
    #[serde(rename = "version", skip_serializing)]
    _version: Option<IgnoredAny>,
}

/// Bytes as text, or else as base64.
fn encode(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(BASE64_STANDARD.encode(bytes))),
    }
}

fn decode(name: &str, fields: (Option<String>, Option<String>)) -> Result<Bytes, String> {
    match fields {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => match BASE64_STANDARD.decode(base64) {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) => Err(format!("{name}_base64 is not base64 ({error})")),
        },
        _ => Err(format!("it needs exactly one of {name} and {name}_base64")),
    }
}

fn write_line(lines: &mut Vec<u8>, key: &[u8], found: &Versioned) {
    let ((key, key_base64), (value, value_base64)) = (encode(key), encode(&found.value));
    let ttl_ms = found.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1));
    let line = Line { key, key_base64, value, value_base64, ttl_ms, ..Line::default() };
    serde_json::to_writer(&mut *lines, &line).expect("a line has only plain fields");
    lines.push(b'\n');
}

/// The put that a line stands for, and the bytes of its key and value.
fn read_line(text: &[u8]) -> Result<(Operation, usize), String> {
    let line: Line = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    let key = decode("key", (line.key, line.key_base64))?;
    let value = decode("value", (line.value, line.value_base64))?;
    let options = match line.ttl_ms {
        None => PutOptions::new(),
        Some(0) => return Err("ttl_ms must be above 0".to_owned()),
        Some(ttl_ms) => PutOptions::new().ttl(Duration::from_millis(ttl_ms)),
    };
    let bytes = key.len() + value.len();
    Ok((Operation::put_with(key, value, options), bytes))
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
        let (client, gets) = (&self.client, keys.iter().map(Operation::get).collect::<Vec<_>>());
        let outcomes = persist(&self.options, || all_of(client, gets.clone())).await?;
        let mut lines = Vec::new();
        for (key, outcome) in keys.iter().zip(outcomes) {
            if let Outcome::Get(Some(found)) = outcome {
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
                }
                Some(Err(error)) => {
                    patience.after(error.into()).await?;
                    self.scan = self.client.scan(&self.prefix).after(&self.after).stream();
                }
            }
        }
        Ok((keys, bytes))
    }
}

/// The outcomes of a batch, if none of its operations fails.
async fn all_of(client: &RaftKVClient, batch: Vec<Operation>) -> Result<Vec<Outcome>, ClientError> {
    client.batch(batch).await?.into_iter().collect()
}

/// Puts the keys of JSON lines, in their order, and gives their number. It replaces keys that exist, and
/// skips empty lines. A TTL counts from the put.
///
/// # Errors
/// [`Error::Line`] at the first line that cannot be read, or whose key or value the cluster refuses. An
/// import is not atomic; running it again is safe.
pub async fn import(
    client: &RaftKVClient,
    mut input: impl AsyncBufRead + Unpin,
    options: &Options,
) -> Result<u64> {
    let mut batch = Import::new(client, options);
    let (mut text, mut line) = (Vec::new(), 0);
    loop {
        text.clear();
        line += 1;
        let put = match (&mut input).take(MAX_LINE_BYTES).read_until(b'\n', &mut text).await {
            Ok(0) => break,
            Ok(_) if text.len() as u64 == MAX_LINE_BYTES => {
                Err(format!("it is longer than {MAX_LINE_BYTES} bytes"))
            }
            Ok(_) if text.trim_ascii().is_empty() => continue,
            Ok(_) => read_line(text.trim_ascii()),
            Err(error) => Err(error.to_string()),
        };
        match put {
            Ok((put, bytes)) => batch.push(line, put, bytes).await?,
            Err(problem) => {
                batch.send().await?;
                return Err(Error::Line { line, problem });
            }
        }
    }
    batch.send().await?;
    Ok(batch.sent_keys)
}

/// The puts of an import that are not sent yet, with the numbers of their lines.
struct Import<'a> {
    client: &'a RaftKVClient,
    options: &'a Options,
    pace: TokenBucket,
    puts: Vec<Operation>,
    lines: Vec<u64>,
    bytes: usize,
    sent_keys: u64,
    sent_bytes: u64,
}

impl<'a> Import<'a> {
    fn new(client: &'a RaftKVClient, options: &'a Options) -> Self {
        let (pace, puts, lines) = (options.pace(), Vec::new(), Vec::new());
        Import { client, options, pace, puts, lines, bytes: 0, sent_keys: 0, sent_bytes: 0 }
    }

    async fn push(&mut self, line: u64, put: Operation, bytes: usize) -> Result<()> {
        self.puts.push(put);
        self.lines.push(line);
        self.bytes += bytes;
        if self.puts.len() >= BATCH_KEYS || self.bytes >= BATCH_BYTES {
            self.send().await?;
        }
        Ok(())
    }

    async fn send(&mut self) -> Result<()> {
        if self.puts.is_empty() {
            return Ok(());
        }
        wait_until(self.pace.reserve(self.bytes, Instant::now())).await;
        let mut patience = Patience::new(self.options);
        // The whole batch is sent again, so that the last line of a key still wins.
        while let Err(error) = self.attempt().await {
            patience.after(error).await?;
        }
        self.sent_keys += self.puts.len() as u64;
        self.sent_bytes += self.bytes as u64;
        self.options.report(Stage::Writing, self.sent_bytes, (0, 0));
        (self.puts, self.lines, self.bytes) = Default::default();
        Ok(())
    }

    async fn attempt(&self) -> Result<()> {
        let outcomes = self.client.batch(self.puts.clone()).await?;
        for (line, outcome) in self.lines.iter().zip(outcomes) {
            match outcome {
                Ok(_) => {}
                Err(error @ (ClientError::InvalidArgument { .. } | ClientError::Plugin { .. })) => {
                    return Err(Error::Line { line: *line, problem: error.to_string() });
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_client::Version;

    use super::*;

    #[test]
    fn any_bytes_and_a_ttl_come_back_from_a_line() {
        let ttl = Duration::from_millis(5);
        let found = Versioned { value: "a\n\"ü".into(), version: Version(1), ttl: Some(ttl) };
        let mut text = Vec::new();
        write_line(&mut text, &[0xff], &found);
        assert_eq!(
            text,
            "{\"key_base64\":\"/w==\",\"value\":\"a\\n\\\"ü\",\"ttl_ms\":5}\n".as_bytes()
        );
        let put = Operation::put_with([0xff], found.value, PutOptions::new().ttl(ttl));
        assert_eq!(read_line(&text), Ok((put, 6)));
    }

    #[test]
    fn a_line_of_a_scan_is_taken_and_an_ambiguous_one_is_not() {
        assert!(read_line(br#"{"key":"a","value":"","version":"7"}"#).is_ok());
        for (line, problem) in [
            (r#"{"key":"a"}"#, "exactly one of value and value_base64"),
            (r#"{"key":"a","key_base64":"YQ==","value":""}"#, "exactly one of key and key_base64"),
            (r#"{"key_base64":"?","value":""}"#, "key_base64 is not base64"),
            (r#"{"key":"a","value":"","ttl":5}"#, "unknown field `ttl`"),
            (r#"{"key":"a","value":"","ttl_ms":0}"#, "above 0"),
        ] {
            let error = read_line(line.as_bytes()).unwrap_err();
            assert!(error.contains(problem), "{line}: {error}");
        }
    }
}
