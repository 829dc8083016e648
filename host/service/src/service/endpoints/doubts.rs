//! Decides whether a 4xx is a refusal.
//!
//! A plugin takes "refused" to mean that no attempt had an effect. But a service may answer the
//! repeat of a successful attempt with 403 or 404, and answers 409 while it works on an earlier one.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_sdk::http::Response;
use raft_kv_topology::mail::Outcome;
use xxhash_rust::xxh3::xxh3_64;

/// These statuses leave open whether the service acted.
pub(super) const INCONCLUSIVE: [u16; 3] = [500, 502, 504];

const REMEMBERED: usize = 65_536;
/// How long a service may work on an attempt that the node has given up.
const PATIENCE: Duration = Duration::from_secs(600);

/// This node's last attempts that may have had an effect: the key's hash, and the end.
#[derive(Default)]
pub(super) struct Doubts(Mutex<VecDeque<(u64, Instant)>>);

/// An attempt. It is remembered when it ends or is cancelled, unless it `is_conclusive`.
pub(super) struct Attempt<'a> {
    doubts: &'a Doubts,
    key: &'a str,
    pub(super) is_conclusive: bool,
}

impl Doubts {
    pub(super) fn begin<'a>(&'a self, key: &'a str) -> Attempt<'a> {
        Attempt { doubts: self, key, is_conclusive: false }
    }

    /// The time since the last such attempt of a call.
    pub(super) fn age(&self, key: &str) -> Option<Duration> {
        let hash = xxh3_64(key.as_bytes());
        self.0.lock().iter().find(|(of, _)| *of == hash).map(|(_, end)| end.elapsed())
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if !self.is_conclusive {
            let mut attempts = self.doubts.0.lock();
            attempts.truncate(REMEMBERED - 1);
            attempts.push_front((xxh3_64(self.key.as_bytes()), Instant::now()));
        }
    }
}

/// The result of a 4xx, unless it is a refusal. `doubt` is the age of an attempt that may have had
/// an effect. While `is_early`, a newer leader's attempt may be running.
pub(super) fn judge(
    response: &Response,
    doubt: Option<Duration>,
    is_early: bool,
) -> Option<Result<Outcome, String>> {
    let status = response.status;
    // No service declines the payment that it has taken under the same key.
    if status == 402 || response.header("idempotent-replayed") == Some("true") {
        return None;
    }
    if status == 409 && (is_early || doubt.is_some_and(|age| age < PATIENCE)) {
        return Some(Err("answered with status 409: an earlier attempt may be running".into()));
    }
    doubt.map(|_| {
        Ok(Outcome::unknown(format!(
            "the endpoint answered with status {status}, but an earlier attempt may have had an effect"
        )))
    })
}
