//! The rate limit, the retry time, the pause, keys and progress reporting.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_pacing::TokenBucket;

use crate::{
    cut::MAX_PAUSE,
    keys::{Identities, Recipients},
};

const DEFAULT_PATIENCE: Duration = Duration::from_secs(60);

type Observer = Arc<dyn Fn(Progress) + Send + Sync>;
type Listener = Arc<dyn Fn(&str) + Send + Sync>;

/// Settings of a backup, a restore, an export or an import.
#[derive(Clone)]
#[must_use = "options do nothing until they are given to a function"]
pub struct Options {
    pub(crate) bytes_per_second: u64,
    pub(crate) patience: Duration,
    pub(crate) max_pause: Duration,
    pub(crate) allows_open: bool,
    pub(crate) keeps_access: bool,
    pub(crate) is_paused: bool,
    pub(crate) recipients: Option<Recipients>,
    pub(crate) identities: Option<Identities>,
    pub(crate) machine_credentials: bool,
    observer: Option<Observer>,
    warner: Option<Listener>,
    notifier: Option<Listener>,
}

/// The progress of a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The stage.
    pub stage: Stage,
    /// The bytes that it has handled. The number falls if a shard has to be read again.
    pub bytes: u64,
    /// The part of it that is done, from 0 to 100, if that is known.
    pub percent: Option<u64>,
}

/// A stage of the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// The nodes rebuild a moment from their history.
    Rebuilding,
    /// Rows are read from the cluster.
    Reading,
    /// The files are checked against the manifest.
    Verifying,
    /// The shards get the backup's plugins, and are closed to clients.
    Preparing,
    /// Rows are written to the cluster.
    Writing,
    /// The cluster's rows are compared with the backup's.
    Comparing,
    /// The shards are opened to clients.
    Opening,
    /// The changes of a followed copy are laid over its backup.
    Folding,
}

impl Options {
    /// No rate limit, a minute of retries, and no progress reports.
    pub fn new() -> Self {
        Options {
            bytes_per_second: 0,
            patience: DEFAULT_PATIENCE,
            max_pause: MAX_PAUSE,
            allows_open: false,
            keeps_access: false,
            is_paused: false,
            recipients: None,
            identities: None,
            machine_credentials: false,
            observer: None,
            warner: None,
            notifier: None,
        }
    }

    /// Limits the rows that are read from the cluster or written to it, in bytes a second; 0 for no limit.
    pub fn rate(mut self, bytes_per_second: u64) -> Self {
        self.bytes_per_second = bytes_per_second;
        self
    }

    /// Sets how long one step is retried while nodes fail or shards change. It always gets several
    /// attempts.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Limits how long writes wait for one attempt to fix a backup's moment; at most [`MAX_PAUSE`]. With
    /// zero, each shard is read as it is at its turn.
    pub fn max_pause(mut self, max_pause: Duration) -> Self {
        self.max_pause = max_pause;
        self
    }

    /// Sets whether the backup of a cluster that checks users or certificates may be restored where a node does
    /// not, and so serves the data to anyone. By default that is refused.
    pub fn allow_open(mut self, is_allowed: bool) -> Self {
        self.allows_open = is_allowed;
        self
    }

    /// Sets whether those who could use a deleted keyspace can use any backup that is restored under its name.
    /// By default they can use only a backup of that keyspace.
    pub fn keep_access(mut self, is_kept: bool) -> Self {
        self.keeps_access = is_kept;
        self
    }

    /// Sets whether a restored keyspace runs no timers, workflows, messages and outside calls until
    /// [`Admin::resume_keyspace`](raft_kv_client::Admin::resume_keyspace). It serves clients meanwhile. By default
    /// only [`replace`](crate::replace) and [`FromHistory`](crate::FromHistory) pause it. This requires feature level 6.
    /// A backup of a [paused keyspace](crate::Manifest::paused) is restored paused in any case.
    pub fn paused(mut self, is_paused: bool) -> Self {
        self.is_paused = is_paused;
        self
    }

    /// Encrypts new backups to these public keys.
    pub fn recipients(mut self, recipients: Recipients) -> Self {
        self.recipients = Some(recipients);
        self
    }

    /// Decrypts backups, a base too, with these secret keys.
    pub fn identities(mut self, identities: Identities) -> Self {
        self.identities = Some(identities);
        self
    }

    /// Sets whether missing keys for S3 may be fetched for the role of this machine or pod, from its
    /// metadata or token service. By default they are not.
    pub fn machine_credentials(mut self, is_allowed: bool) -> Self {
        self.machine_credentials = is_allowed;
        self
    }

    /// Reports the progress after each block of rows, possibly from another thread.
    pub fn on_progress(mut self, observer: impl Fn(Progress) + Send + Sync + 'static) -> Self {
        self.observer = Some(Arc::new(observer));
        self
    }

    /// Reports warnings, such as that a restore has created a keyspace with too few replicas.
    pub fn on_warning(mut self, warner: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.warner = Some(Arc::new(warner));
        self
    }

    /// Reports facts that a person should know before the cluster is changed, such as the time of a moment.
    pub fn on_notice(mut self, notifier: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.notifier = Some(Arc::new(notifier));
        self
    }

    pub(crate) fn notify(&self, notice: &str) {
        if let Some(notifier) = &self.notifier {
            notifier(notice);
        }
    }

    pub(crate) fn warn(&self, warning: &str) {
        if let Some(warner) = &self.warner {
            warner(warning);
        }
    }

    /// Reports that `done` of `total` parts of a stage are done; a total of 0 is unknown.
    pub(crate) fn report(&self, stage: Stage, bytes: u64, (done, total): (u64, u64)) {
        if let Some(observer) = &self.observer {
            observer(Progress {
                stage,
                bytes,
                percent: done.saturating_mul(100).checked_div(total),
            });
        }
    }

    /// Spreads bytes over time at the rate. Unused time is not saved up for a burst.
    pub(crate) fn pace(&self) -> TokenBucket {
        TokenBucket::full(self.bytes_per_second, Duration::ZERO, Instant::now())
    }
}

impl Default for Options {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Options");
        shown.field("bytes_per_second", &self.bytes_per_second).field("patience", &self.patience);
        shown.finish_non_exhaustive()
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stage::Rebuilding => "rebuilding the moment",
            Stage::Reading => "reading from the cluster",
            Stage::Verifying => "verifying the files",
            Stage::Preparing => "preparing the shards",
            Stage::Writing => "writing to the cluster",
            Stage::Comparing => "comparing the cluster with the backup",
            Stage::Opening => "opening the shards",
            Stage::Folding => "applying the copied changes",
        })
    }
}

/// Sleeps only if `time` is in the future: a timer would round up to the next millisecond.
pub(crate) async fn wait_until(time: Instant) {
    if time > Instant::now() {
        tokio::time::sleep_until(time.into()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reservation_begins_when_the_bytes_before_it_have_had_their_time() {
        let mut pace = Options::new().rate(1).pace();
        let first = pace.reserve(3600, Instant::now());
        assert_eq!(pace.reserve(1, Instant::now()) - first, Duration::from_secs(3600));
        let mut unlimited = Options::new().pace();
        unlimited.reserve(usize::MAX, Instant::now());
        assert!(unlimited.reserve(1, Instant::now()) <= Instant::now());
    }
}
