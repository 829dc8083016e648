//! Reads of events: what a reader asks for, and the page that it gets.

use bytes::Bytes;
use raft_kv_sandbox::{Event, Events};
use raft_kv_storage::{Slot, SlotRange};
use raft_kv_topology::KeyspaceId;

/// The place before a command in a slot's history. It is the same on every replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The log index as the plugin sees it.
    pub index: u64,
    /// The command's number in its entry.
    pub place: u32,
}

impl Position {
    /// The place before an entry's first command.
    pub fn before_entry(index: u64) -> Self {
        Position { index, place: 0 }
    }
}

/// A selection of topics.
#[derive(Clone, Debug)]
pub struct EventFilter {
    /// A topic or a topic prefix.
    pub topic: Bytes,
    /// Whether `topic` is a prefix.
    pub is_prefix: bool,
}

impl EventFilter {
    /// Every topic.
    pub fn all() -> Self {
        EventFilter { topic: Bytes::new(), is_prefix: true }
    }

    #[inline]
    fn matches(&self, topic: &[u8]) -> bool {
        if self.is_prefix { topic.starts_with(&self.topic) } else { topic == self.topic }
    }
}

/// A request for the events from a position on.
#[derive(Clone, Debug)]
pub struct EventRead {
    /// The keyspace of the slots.
    pub keyspace: KeyspaceId,
    /// The slots. A page may cover only the first ones.
    pub slots: SlotRange,
    /// The first position.
    pub from: Position,
    /// The topics.
    pub filter: EventFilter,
    /// Whether all data is required. Otherwise an event has the first byte of it.
    pub with_data: bool,
}

/// All selected events of some slots, from the position that was asked for.
#[derive(Debug)]
pub struct EventPage {
    /// The slots that it covers.
    pub slots: SlotRange,
    /// The position at which the next page begins; above that of this one.
    pub to: Position,
    /// Whether the key-value store emitted them.
    pub is_kv: bool,
    /// The events, in the order of the log.
    pub events: Events,
}

impl EventPage {
    /// A page ends with the command that takes it to this many bytes.
    pub const FULL_BYTES: usize = 128 << 10;

    pub(super) fn is_full(&self) -> bool {
        self.events.as_bytes().len() >= Self::FULL_BYTES
    }

    /// Copies the selected events, so that a slow reader holds no memory of the store.
    pub(super) fn fill<'a>(&mut self, events: impl Iterator<Item = Event<'a>>, read: &EventRead) {
        let mut last = read.from;
        for event in events {
            let position = Position { index: event.index, place: event.place() };
            if position < read.from
                || !self.slots.contains(Slot(event.slot))
                || !read.filter.matches(event.topic)
            {
                continue;
            }
            if position > last && self.is_full() {
                self.to = position;
                return;
            }
            last = position;
            self.events.push(if read.with_data { event } else { without_data(event) });
        }
    }
}

/// Keeps the first byte of the data, in which a plugin can name the event's kind.
pub(super) fn without_data(event: Event<'_>) -> Event<'_> {
    let dropped = event.as_emitted().data.len().saturating_sub(1);
    Event { data: &event.data[..event.data.len() - dropped], ..event }
}
