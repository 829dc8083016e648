//! A held lock, and the task that renews and releases it.
//!
//! Invariants:
//! - A lease counts from when its command was *sent*, so it ends here before it does in the cluster.
//! - A lock that counts as lost stays lost, whatever a late renewal answers.
//! - Only the holder releases it, since the holder may need time to stop after a loss.

use std::time::Duration;

use tokio::{
    sync::watch,
    task::{JoinError, JoinHandle},
    time::{Instant, sleep_until, timeout_at},
};

use super::{LockOptions, plugin::Remote};
use crate::{
    attempts::patient_backoff,
    error::{Error, Result},
};

/// The share of the TTL after which a lease is renewed.
const RENEWED_AFTER: f64 = 1.0 / 3.0;
/// The share after which it counts as lost. A shard's time may run a tenth fast, and another
/// tenth is left for the holder to stop.
const LOST_AFTER: f64 = 0.8;

/// A held lock. A task renews its lease, and releases it when this is dropped. Before a program
/// ends it should call [`release`](Self::release); otherwise the lock may stay until its TTL is over.
///
/// A holder can stall beyond its lease. The protected resource must therefore refuse a
/// [`token`](Self::token) below the highest that it has seen.
#[derive(Debug)]
#[must_use = "a lock is released when it is dropped"]
pub struct Lock {
    token: u64,
    /// `None` once the task has given the lease up.
    held_until: watch::Receiver<Option<Instant>>,
    keeper: JoinHandle<Result<()>>,
}

impl Lock {
    /// The fencing token: higher than that of every earlier holder.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Whether the lease still holds, by this machine's monotonic clock.
    pub fn is_held(&self) -> bool {
        is_ahead(&self.held_until.borrow())
    }

    /// The time until the lock counts as lost, unless it is renewed.
    pub fn time_left(&self) -> Duration {
        self.held_until.borrow().map_or(Duration::ZERO, |until| until - Instant::now())
    }

    /// Resolves when the lock is lost: a renewal was refused, or none has succeeded for four
    /// fifths of the TTL. It is cancel-safe.
    pub async fn lost(&self) {
        // An error means that the task is gone, and the lease with it.
        let _ = self.held_until.clone().wait_for(|until| !is_ahead(until)).await;
    }

    /// Releases the lock, unless its lease has ended. The release goes on if this is cancelled.
    ///
    /// # Errors
    /// Those of a write. The lock is then free when its TTL is over.
    pub async fn release(self) -> Result<()> {
        drop(self.held_until);
        self.keeper.await.map_err(interrupted)?
    }

    /// [`release`](Self::release) for the leader of an [`Election`](super::Election).
    ///
    /// # Errors
    /// As [`release`](Self::release).
    pub async fn resign(self) -> Result<()> {
        self.release().await
    }

    /// Takes the lock unless it is held. Runs in a task, which drops the lock if the call is
    /// cancelled.
    pub(super) async fn try_acquire(remote: Remote, options: LockOptions) -> Result<Option<Self>> {
        tokio::spawn(Self::acquire(remote, options)).await.map_err(interrupted)?
    }

    async fn acquire(remote: Remote, options: LockOptions) -> Result<Option<Self>> {
        let (sent, ttl) = (Instant::now(), options.ttl);
        let Some(token) = remote.acquire(&options.owner, ttl).await? else { return Ok(None) };
        let (sender, held_until) = watch::channel(Some(sent + ttl.mul_f64(LOST_AFTER)));
        let keeper = Keeper { remote, token, ttl, held_until: sender };
        let mut lock = Self { token, held_until, keeper: tokio::spawn(keeper.run(sent)) };
        if sent.elapsed() > ttl.mul_f64(RENEWED_AFTER) {
            // Little of the lease is left, so the holder begins after the first renewal.
            let _ = lock.held_until.changed().await;
        }
        if !lock.is_held() {
            let message = "taking the lock took most of its TTL".to_owned();
            return Err(Error::Unavailable { message });
        }
        Ok(Some(lock))
    }
}

struct Keeper {
    remote: Remote,
    token: u64,
    ttl: Duration,
    held_until: watch::Sender<Option<Instant>>,
}

impl Keeper {
    async fn run(self, sent: Instant) -> Result<()> {
        tokio::select! {
            () = self.renew_until_lost(sent) => {}
            () = self.held_until.closed() => {}
        }
        self.held_until.send_replace(None);
        self.held_until.closed().await;
        self.remote.release(self.token).await
    }

    async fn renew_until_lost(&self, mut sent: Instant) {
        let lease = self.ttl.mul_f64(LOST_AFTER);
        loop {
            sleep_until(sent + self.ttl.mul_f64(RENEWED_AFTER)).await;
            let Ok(Some(renewed)) = timeout_at(sent + lease, self.renew()).await else { return };
            sent = renewed;
            self.held_until.send_modify(|until| *until = is_ahead(until).then_some(sent + lease));
            if self.held_until.borrow().is_none() {
                return;
            }
        }
    }

    /// The time at which the renewal that succeeded was sent; `None` if the lease is gone.
    async fn renew(&self) -> Option<Instant> {
        let mut backoff = patient_backoff();
        loop {
            let sent = Instant::now();
            match self.remote.renew(self.token, self.ttl).await {
                Ok(is_held) => return is_held.then_some(sent),
                Err(Error::NotFound { .. }) => return None,
                Err(error) => {
                    self.remote.client.cluster.report_and_pause(&error, &mut backoff).await
                }
            }
        }
    }
}

fn is_ahead(time: &Option<Instant>) -> bool {
    time.is_some_and(|time| Instant::now() < time)
}

fn interrupted(error: JoinError) -> Error {
    Error::Unavailable { message: format!("the lock's task has ended ({error})") }
}
