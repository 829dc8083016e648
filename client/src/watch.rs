//! Watches of keys and topics.
//!
//! Invariant: a batch and its token are handed out together, with no `await` between them. All
//! pending work lives in a stream that the [`Watch`] owns, so a cancelled call loses nothing.

mod event;
mod feed;
mod options;

use std::{collections::HashMap, fmt};

use futures::{StreamExt, stream::BoxStream};

pub use event::{Event, EventKind};
pub use options::WatchOptions;

use crate::{
    client::RaftKVClient,
    error::{Error, Result},
    value::{IntoBytes, KeyValue, Version, Versioned},
};
use event::Batch;

impl RaftKVClient {
    /// Watches the keys that start with `prefix`; all keys if it is empty.
    ///
    /// # Errors
    /// As [`watch_with`](Self::watch_with).
    pub async fn watch(&self, prefix: impl IntoBytes) -> Result<Watch> {
        self.watch_with(WatchOptions::prefix(prefix)).await
    }

    /// Watches one key.
    ///
    /// # Errors
    /// As [`watch_with`](Self::watch_with).
    pub async fn watch_key(&self, key: impl IntoBytes) -> Result<Watch> {
        self.watch_with(WatchOptions::key(key)).await
    }

    /// Watches the events that the keyspace's plugin emits under one topic.
    ///
    /// # Errors
    /// As [`watch_with`](Self::watch_with).
    pub async fn watch_topic(&self, topic: impl IntoBytes) -> Result<Watch> {
        self.watch_with(WatchOptions::topic(topic)).await
    }

    /// Begins a watch, within the request timeout. It sees every write that begins after this
    /// call has returned.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for a bad option or token, and [`Error::Conflict`] if the
    /// keyspace has no events.
    pub async fn watch_with(&self, options: WatchOptions) -> Result<Watch> {
        options.check()?;
        let (token, batches) = feed::open(self.cluster.clone(), options).await?;
        Ok(Watch { batches, token, resumes: 0, listed: HashMap::new(), end: None })
    }

    /// The pairs whose key starts with `prefix`, and a watch that misses no change after them.
    ///
    /// A listed key gets only newer events, for which the watch keeps its name and version until
    /// it changes. A key that was removed while the list was read may get the events that led to
    /// its removal.
    ///
    /// # Errors
    /// Those of [`watch_with`](Self::watch_with) and of a scan.
    pub async fn list_and_watch(&self, prefix: impl IntoBytes) -> Result<(Vec<KeyValue>, Watch)> {
        self.list_and_watch_with(WatchOptions::prefix(prefix)).await
    }

    /// [`list_and_watch`](Self::list_and_watch) for a key or a prefix, with options for the watch.
    ///
    /// # Errors
    /// Also [`Error::InvalidArgument`] if the options have a topic or a token.
    pub async fn list_and_watch_with(
        &self,
        options: WatchOptions,
    ) -> Result<(Vec<KeyValue>, Watch)> {
        if options.is_topic || !options.token.is_empty() {
            return Err(Error::invalid("options", "a list requires keys, and no resume token"));
        }
        let (key, is_prefix) = (options.name.clone(), options.is_prefix);
        // The watch comes first, so that its position is before every snapshot of the list.
        let mut watch = self.watch_with(options).await?;
        let pairs = if is_prefix {
            self.scan(key).collect().await?
        } else {
            let found = self.get_with_version(key.clone()).await?;
            let pair = |Versioned { value, version, .. }| KeyValue { key, value, version };
            found.map(pair).into_iter().collect()
        };
        // Copies, since a key shares its buffer with the values of its page.
        watch.listed = pairs.iter().map(|pair| (pair.key.to_vec(), pair.version)).collect();
        Ok((pairs, watch))
    }
}

/// Events, in order for each key (for topics: for each slot), and once. Dropping it ends the watch.
///
/// If its node fails, or is silent for three progress intervals, the watch resumes on another
/// one. It keeps trying while the cluster is down.
#[must_use = "a watch ends when it is dropped"]
pub struct Watch {
    batches: BoxStream<'static, Result<Batch>>,
    token: String,
    resumes: u64,
    /// The versions of the listed keys that have had no newer event.
    listed: HashMap<Vec<u8>, Version>,
    end: Option<Error>,
}

impl Watch {
    /// Waits for one or more events. Those of one command come together. It is cancel-safe.
    ///
    /// # Errors
    /// An error ends the watch, and later calls repeat it: [`Error::Compacted`] if events are no
    /// longer kept, [`Error::PermissionDenied`] or [`Error::Unauthenticated`] if access was
    /// revoked, and [`Error::NotFound`] if the keyspace was deleted.
    pub async fn next(&mut self) -> Result<Vec<Event>> {
        loop {
            let events = self.next_or_progress().await?;
            if !events.is_empty() {
                return Ok(events);
            }
        }
    }

    /// Like [`next`](Self::next), but also returns at a progress notification, with no events and a fresh
    /// [`token`](Self::token).
    ///
    /// # Errors
    /// As [`next`](Self::next).
    pub async fn next_or_progress(&mut self) -> Result<Vec<Event>> {
        if let Some(error) = &self.end {
            return Err(error.clone());
        }
        let batch = self.batches.next().await.expect("a feed ends only after an error");
        let mut batch = batch.inspect_err(|error| self.end = Some(error.clone()))?;
        self.token = batch.token;
        self.resumes += u64::from(batch.is_resumed);
        batch.events.retain(|event| self.is_new(event));
        Ok(batch.events)
    }

    /// The position after the events that were handed out, for [`WatchOptions::resume`].
    pub fn token(&self) -> &str {
        &self.token
    }

    /// The number of times that the watch has resumed by itself.
    pub fn resumes(&self) -> u64 {
        self.resumes
    }

    fn is_new(&mut self, event: &Event) -> bool {
        let Some(&listed) = self.listed.get(&event.key[..]) else { return true };
        if event.version > listed {
            self.listed.remove(&event.key[..]);
        }
        event.version > listed
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("token", &self.token).finish_non_exhaustive()
    }
}
