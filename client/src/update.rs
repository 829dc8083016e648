//! Reads many keys at one moment, and changes them by optimistic read-modify-write.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_pacing::Backoff;
use tokio::time::sleep;

use crate::{
    Atomic, AtomicOutcome, Error, IntoBytes, Outcome, RaftKVClient, Result, Version, Versioned,
    attempts::{LONGEST_PAUSE, SHORTEST_PAUSE, has_time_after},
    call::mismatched,
};

impl RaftKVClient {
    /// The keys as they all were at one moment during the call, in the order given; `None` for one that does
    /// not exist. Unlike a batch or a scan, it never sees a part of a transaction.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if there are too many keys. Any 128 are allowed.
    pub async fn read_many(
        &self,
        keys: impl IntoIterator<Item = impl IntoBytes>,
    ) -> Result<Vec<Option<Versioned>>> {
        let keys = Vec::from_iter(keys.into_iter().map(IntoBytes::into_bytes));
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let gets = keys.into_iter().fold(self.atomic(), Atomic::get);
        let AtomicOutcome::Held(outcomes) = gets.run(false).await? else {
            return Err(mismatched());
        };
        let found = |outcome| match outcome {
            Outcome::Get(found) => Ok(found),
            _ => Err(mismatched()),
        };
        outcomes.into_iter().map(found).collect()
    }

    /// Reads the keys at one moment, lets `change` edit their values, and writes the edited ones atomically if
    /// none of the keys has changed meanwhile. Otherwise it begins again, so `change` may run many times.
    ///
    /// `None` is a key that does not exist, or is to be deleted. A key keeps the TTL that it had left when it
    /// was read. The result is that of the last `change`.
    ///
    /// # Errors
    /// An error of `change` ends the update, and nothing is written. [`Error::VersionMismatch`] if conflicts
    /// went on for the request timeout, and [`Error::InvalidArgument`] if a key is given twice.
    pub async fn update<T, E: From<Error>>(
        &self,
        keys: impl IntoIterator<Item = impl IntoBytes>,
        mut change: impl FnMut(&mut [Option<Bytes>]) -> Result<T, E>,
    ) -> Result<T, E> {
        let keys = Vec::from_iter(keys.into_iter().map(IntoBytes::into_bytes));
        check_distinct(&keys)?;
        let (start, timeout) = (Instant::now(), self.cluster.request_timeout);
        let mut backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);
        loop {
            let read = self.read_many(keys.clone()).await?;
            let before = Vec::from_iter(read.iter().map(|it| Some(it.as_ref()?.value.clone())));
            let mut values = before.clone();
            let result = change(&mut values)?;
            if values == before {
                return Ok(result);
            }
            let write = keys.iter().zip(read).zip(values);
            let write =
                write.fold(self.atomic(), |all, ((key, old), new)| edit(all, key, old, new));
            let AtomicOutcome::Failed { compare, .. } = write.send().await? else {
                return Ok(result);
            };
            let pause = Backoff::jitter(backoff.pause());
            if !has_time_after(pause, timeout.saturating_sub(start.elapsed()), timeout) {
                let message = format!(
                    "each attempt of the update met another write, the last one of the key at \
                     position {compare}"
                );
                return Err(Error::VersionMismatch { message }.into());
            }
            sleep(pause).await;
            backoff.advance();
        }
    }
}

/// Two edits of one key would overwrite each other, as in a transfer from an account to itself.
fn check_distinct(keys: &[Bytes]) -> Result<()> {
    let mut seen = HashSet::new();
    keys.iter().position(|key| !seen.insert(&key[..])).map_or(Ok(()), |position| {
        let message = format!("the key at position {position} is repeated: give each key once");
        Err(Error::invalid("keys", message))
    })
}

/// Adds the condition that a key is as it was read, and its write if it was edited.
fn edit(write: Atomic, key: &Bytes, old: Option<Versioned>, new: Option<Bytes>) -> Atomic {
    let write = write.if_version(key, old.as_ref().map_or(Version::ABSENT, |old| old.version));
    if new.as_ref() == old.as_ref().map(|old| &old.value) {
        return write;
    }
    match (new, old.and_then(|old| old.ttl)) {
        (None, _) => write.delete(key),
        (Some(new), None) => write.put(key, new),
        (Some(new), Some(ttl)) => write.put_with_ttl(key, new, ttl.max(Duration::from_millis(1))),
    }
}
