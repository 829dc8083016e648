//! Leader election: the leader holds a lock, whose owner is the value that it campaigned with.

use std::time::Duration;

use super::{
    Lease, Lock, LockOptions,
    plugin::{Remote, Sighting},
};
use crate::{attempts::patient_backoff, client::RaftKVClient, error::Result};

impl RaftKVClient {
    /// The election with this name, in a keyspace that runs the plugin `lock`. It makes no call.
    pub fn election(&self, name: impl Into<String>) -> Election {
        let remote = Remote { client: self.clone(), name: name.into() };
        Election { remote, options: LockOptions::default() }
    }
}

/// An election, which has at most one leader at a time. Its calls fail as
/// [`RaftKVClient::lock_with`] does.
#[derive(Clone, Debug)]
#[must_use = "an election does nothing until it is used"]
pub struct Election {
    remote: Remote,
    options: LockOptions,
}

impl Election {
    /// Sets the [TTL](LockOptions::ttl) of this candidate's lease.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { options: self.options.ttl(ttl), ..self }
    }

    /// Waits until this candidate leads, which it does until [`Lock::resign`] or [`Lock::lost`].
    /// Others see `value`, such as its address: 1 to 1,024 bytes. It is cancel-safe.
    pub async fn campaign(&self, value: impl Into<String>) -> Result<Lock> {
        let options = self.options.clone().owner(value);
        self.remote.client.lock_with(self.remote.name.clone(), options).await
    }

    /// The current leader, if there is one.
    pub async fn leader(&self) -> Result<Option<Lease>> {
        Ok(self.remote.look().await?.holder)
    }

    /// Follows the changes of the leader.
    pub fn observe(&self) -> Observer {
        Observer { remote: self.remote.clone(), seen: None }
    }
}

/// The leaders of an [`Election`], in order. One that leads only briefly may be skipped.
#[derive(Debug)]
#[must_use = "an observer does nothing until it is read"]
pub struct Observer {
    remote: Remote,
    seen: Option<Sighting>,
}

impl Observer {
    /// The first call gives the current leader, or `None` if there is none. Each later one waits
    /// for a change, also through outages. It is cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Lease>> {
        let Some(seen) = &mut self.seen else {
            let first = self.remote.look().await?;
            return Ok(self.seen.insert(first).holder.clone());
        };
        let (known, mut backoff) = (seen.holder.clone(), patient_backoff());
        while seen.holder == known {
            match self.remote.look_after(seen, Duration::MAX).await {
                Ok(next) => (*seen, backoff) = (next, patient_backoff()),
                Err(error) => self.remote.client.cluster.outlast(error, &mut backoff).await?,
            }
        }
        Ok(seen.holder.clone())
    }
}
