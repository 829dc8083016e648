//! Locks and elections, on a keyspace that runs the plugin `lock`.

mod election;
mod guard;
mod plugin;

use std::{ops::RangeInclusive, process, time::Duration};

use tokio::time::Instant;

pub use election::{Election, Observer};
pub use guard::Lock;
pub use plugin::Lease;

use crate::{
    attempts::patient_backoff,
    client::RaftKVClient,
    error::{Error, Result, check_duration},
};
use plugin::{Remote, Sighting, check_name};

/// Long enough to outlast the election of a shard's leader.
const DEFAULT_TTL: Duration = Duration::from_secs(15);
/// A shorter lease leaves no time to renew it; the plugin grants no longer one.
const TTL: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(86_400);

/// The options of [`RaftKVClient::lock_with`].
#[derive(Clone, Debug)]
#[must_use = "options do nothing until they are passed to a lock"]
pub struct LockOptions {
    owner: String,
    ttl: Duration,
    wait: Duration,
}

impl Default for LockOptions {
    fn default() -> Self {
        Self { owner: format!("process {}", process::id()), ttl: DEFAULT_TTL, wait: Duration::MAX }
    }
}

impl LockOptions {
    /// Sets the holder's name that others see: 1 to 1,024 bytes; the process id unless set.
    pub fn owner(self, owner: impl Into<String>) -> Self {
        Self { owner: owner.into(), ..self }
    }

    /// Sets how long the lock outlives a holder that has crashed: 1 s to a day; 15 s unless set.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// Limits the wait for another holder; there is no limit unless set. Zero tries once.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }
}

impl RaftKVClient {
    /// [`lock_with`](Self::lock_with) the default options.
    ///
    /// # Errors
    /// As [`lock_with`](Self::lock_with).
    pub async fn lock(&self, name: impl Into<String>) -> Result<Lock> {
        self.lock_with(name, LockOptions::default()).await
    }

    /// Waits until a lock is free, and takes it. Waiters are served in no particular order, and a
    /// lock is not reentrant. Once the cluster has answered, the wait outlasts outages.
    ///
    /// It is cancel-safe: a lock that is granted to a dropped call is released.
    ///
    /// # Errors
    /// [`Error::LockHeld`] at the wait limit, and [`Error::OtherPlugin`] unless the client's
    /// keyspace runs the plugin `lock`.
    pub async fn lock_with(&self, name: impl Into<String>, options: LockOptions) -> Result<Lock> {
        let remote = Remote { client: self.clone(), name: name.into() };
        check_name("owner", &options.owner)?;
        check_duration("ttl", options.ttl, TTL)?;
        let (start, mut backoff) = (Instant::now(), patient_backoff());
        let left = || options.wait.saturating_sub(start.elapsed());
        // A query comes first, so that no command reaches another plugin.
        let mut seen = remote.look().await?;
        loop {
            let next: Result<Sighting> = match &seen.holder {
                Some(holder) if left().is_zero() => {
                    return Err(Error::LockHeld { name: remote.name, owner: holder.owner.clone() });
                }
                Some(_) => remote.await_turn(&seen, left()).await,
                None => match Lock::try_acquire(remote.clone(), options.clone()).await {
                    Ok(Some(lock)) => return Ok(lock),
                    Ok(None) if left().is_zero() => remote.look().await,
                    // The winner's lease is unknown, and probably as long as this one.
                    Ok(None) => remote.await_turn(&seen, left().min(options.ttl)).await,
                    Err(error) => Err(error),
                },
            };
            match next {
                Ok(next) => (seen, backoff) = (next, patient_backoff()),
                Err(error) if left().is_zero() => return Err(error),
                Err(error) => self.cluster.outlast(error, &mut backoff).await?,
            }
        }
    }
}
