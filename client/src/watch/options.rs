//! The subject and the options of a watch.

use std::{ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use raft_kv_proto::{message, v1};

use super::EventKind;
use crate::{
    error::{Error, Result, check_duration, check_size},
    object_type::ObjectType,
    value::IntoBytes,
};

/// The default and the limits of `WatchRequest.progress_ms`.
const DEFAULT_PROGRESS: Duration = Duration::from_secs(5);
const PROGRESS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(60);

/// The argument of [`RaftKVClient::watch_with`](crate::RaftKVClient::watch_with).
#[derive(Clone, Debug)]
#[must_use = "options do nothing until they are passed to a watch"]
pub struct WatchOptions {
    pub(super) name: Bytes,
    pub(super) is_prefix: bool,
    pub(super) is_topic: bool,
    pub(super) token: String,
    pub(super) progress: Duration,
    pub(super) object_type: ObjectType,
    keys_only: bool,
    kinds: Vec<EventKind>,
    routing_key: Bytes,
}

impl WatchOptions {
    /// Watches one key.
    pub fn key(key: impl IntoBytes) -> Self {
        Self {
            name: key.into_bytes(),
            is_prefix: false,
            is_topic: false,
            token: String::new(),
            progress: DEFAULT_PROGRESS,
            object_type: ObjectType::default(),
            keys_only: false,
            kinds: Vec::new(),
            routing_key: Bytes::new(),
        }
    }

    /// Watches the keys that start with `prefix`.
    pub fn prefix(prefix: impl IntoBytes) -> Self {
        Self { is_prefix: true, ..Self::key(prefix) }
    }

    /// Watches one topic of the keyspace's plugin.
    pub fn topic(topic: impl IntoBytes) -> Self {
        Self { is_topic: true, ..Self::key(topic) }
    }

    /// Watches the topics that start with `prefix`.
    pub fn topic_prefix(prefix: impl IntoBytes) -> Self {
        Self { is_prefix: true, ..Self::topic(prefix) }
    }

    /// Continues after the [`token`](super::Watch::token) of an earlier watch of the same keys or
    /// topics. With an empty one the watch begins now.
    pub fn resume(self, token: impl Into<String>) -> Self {
        Self { token: token.into(), ..self }
    }

    /// Leaves out the values, or the data of topics.
    pub fn keys_only(self) -> Self {
        Self { keys_only: true, ..self }
    }

    /// Delivers only these kinds of changes of keys; all if none is given.
    pub fn kinds(self, kinds: impl IntoIterator<Item = EventKind>) -> Self {
        Self { kinds: kinds.into_iter().collect(), ..self }
    }

    /// Watches topics only in the slot of this routing key, which is cheaper than in all.
    pub fn routing_key(self, key: impl IntoBytes) -> Self {
        Self { routing_key: key.into_bytes(), ..self }
    }

    /// Watches the objects of this type instead of the plugin's main type. The topics are their keys.
    pub fn of_type(self, name: impl Into<String>) -> Self {
        Self { object_type: ObjectType(Some(name.into())), ..self }
    }

    /// Sets the longest time between two responses of the node: 100 ms to 60 s; 5 s unless set.
    pub fn progress(self, interval: Duration) -> Self {
        Self { progress: interval, ..self }
    }

    /// Refuses what a request cannot express. The node checks the rest.
    pub(super) fn check(&self) -> Result<()> {
        if self.kinds.iter().any(|kind| self.is_topic || kind.to_wire().is_none()) {
            let message = "only watches of keys have kinds: put, delete and expire";
            return Err(Error::invalid("kinds", message));
        }
        if !self.is_topic && !self.routing_key.is_empty() {
            return Err(Error::invalid("routing_key", "only watches of topics take one"));
        }
        if !self.is_topic && self.object_type.0.is_some() {
            return Err(Error::invalid("type", "only watches of topics take one"));
        }
        self.object_type.check()?;
        check_size(self.name.len() + self.token.len() + self.routing_key.len())?;
        check_duration("progress", self.progress, PROGRESS)
    }

    pub(super) fn into_key_request(self) -> v1::WatchRequest {
        message!(v1::WatchRequest {
            key: self.name,
            prefix: self.is_prefix,
            token: self.token,
            keys_only: self.keys_only,
            kinds: self.kinds.into_iter().filter_map(EventKind::to_wire).collect(),
            progress_ms: self.progress.as_millis() as u32,
        })
    }

    pub(super) fn into_topic_request(self) -> v1::WatchTopicRequest {
        message!(v1::WatchTopicRequest {
            topic: self.name,
            prefix: self.is_prefix,
            token: self.token,
            topics_only: self.keys_only,
            key: self.routing_key,
            progress_ms: self.progress.as_millis() as u32,
        })
    }
}
