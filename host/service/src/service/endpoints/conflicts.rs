//! Decides whether a 409 is a refusal.
//!
//! A service also answers 409 while it works on an earlier attempt with the same idempotency key.
//! That attempt may still take effect, so the plugin must not hear "refused".

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_topology::mail::Outcome;
use xxhash_rust::xxh3::xxh3_64;

pub(super) const STATUS: u16 = 409;
/// With these a proxy says that it got no answer either.
pub(super) const OF_GATEWAYS: [u16; 2] = [502, 504];

const REMEMBERED: usize = 65_536;
/// How long a service may work on an attempt that the node has given up.
const PATIENCE: Duration = Duration::from_secs(600);

/// This node's last attempts that were sent and not answered: the key's hash, and the end.
#[derive(Default)]
pub(super) struct Unanswered(Mutex<VecDeque<(u64, Instant)>>);

impl Unanswered {
    pub(super) fn note(&self, key: &str) {
        let mut attempts = self.0.lock();
        attempts.truncate(REMEMBERED - 1);
        attempts.push_front((xxh3_64(key.as_bytes()), Instant::now()));
    }

    /// The result of a 409, unless it is a refusal. While `is_early`, another leader's attempt may
    /// be running.
    pub(super) fn judge(&self, key: &str, is_early: bool) -> Option<Result<Outcome, String>> {
        let hash = xxh3_64(key.as_bytes());
        let age = self.0.lock().iter().find(|(of, _)| *of == hash).map(|(_, end)| end.elapsed());
        if is_early || age.is_some_and(|age| age < PATIENCE) {
            return Some(Err("answered with status 409: an earlier attempt may be running".into()));
        }
        age.map(|_| Ok(Outcome::unknown("an attempt got no answer, and later ones got status 409")))
    }
}
