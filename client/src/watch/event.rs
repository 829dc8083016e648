//! Events, and how they are read from a node's responses.

use bytes::Bytes;
use raft_kv_proto::v1::{self, key_event::Kind};
use tonic::Status;

use crate::value::Version;

/// A change of a key, or an event of a plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The kind of change.
    pub kind: EventKind,
    /// The key, or the topic.
    pub key: Bytes,
    /// The new value of a put, or the plugin's data. Empty if only keys were asked for.
    pub value: Bytes,
    /// The version of the command, which all its events share; for a put, that of the value.
    pub version: Version,
}

/// The kind of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EventKind {
    /// A put or an increment.
    Put,
    /// The key was deleted.
    Delete,
    /// The key's TTL has ended.
    Expire,
    /// Any event in a watch of topics.
    Topic,
}

const KEY_KINDS: [(EventKind, Kind); 3] = [
    (EventKind::Put, Kind::Put),
    (EventKind::Delete, Kind::Delete),
    (EventKind::Expire, Kind::Expire),
];

impl EventKind {
    pub(super) fn to_wire(self) -> Option<i32> {
        KEY_KINDS.into_iter().find(|(kind, _)| *kind == self).map(|(_, wire)| wire.into())
    }

    fn from_wire(number: i32) -> Option<Self> {
        KEY_KINDS.into_iter().find(|(_, wire)| i32::from(*wire) == number).map(|(kind, _)| kind)
    }
}

/// One response.
pub(super) struct Batch {
    pub events: Vec<Event>,
    pub token: String,
    /// Whether it is the first batch after a reconnect.
    pub is_resumed: bool,
}

impl Batch {
    pub fn of_keys(response: v1::WatchResponse) -> Result<Self, Status> {
        let event = |v1::KeyEvent { kind, key, value, version, .. }| {
            Some(Event { kind: EventKind::from_wire(kind)?, key, value, version: Version(version) })
        };
        let events: Option<_> = response.events.into_iter().map(event).collect();
        let unknown = || Status::unimplemented("it sent an event of an unknown kind");
        Ok(Self { events: events.ok_or_else(unknown)?, token: response.token, is_resumed: false })
    }

    pub fn of_topics(response: v1::WatchTopicResponse) -> Self {
        let event = |v1::TopicEvent { topic, data, version, .. }| Event {
            kind: EventKind::Topic,
            key: topic,
            value: data,
            version: Version(version),
        };
        let events = response.events.into_iter().map(event).collect();
        Self { events, token: response.token, is_resumed: false }
    }
}
