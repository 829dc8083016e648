//! A part of the history with the events of all keys, from which many watches take theirs.

use std::{ops::Range, time::Instant};

use prost::Message;
use raft_kv_plugin_etcd::protocol::{Event, Position, changes::Interest, is_in_range};

/// Events with their positions, in that order.
pub(super) type Events = Vec<(Position, Event)>;

/// All events in `from..next`.
pub(super) struct Batch {
    pub from: Position,
    pub next: Position,
    pub bytes: usize,
    pub read_at: Instant,
    events: Events,
    /// The indexes of the events, in the order of their keys.
    by_key: Vec<usize>,
}

impl Batch {
    pub fn new(from: Position, next: Position, events: Vec<Event>) -> Self {
        let (mut at, bytes) = (from, events.iter().map(size_of_event).sum());
        let mut by_key = Vec::from_iter(0..events.len());
        by_key.sort_unstable_by_key(|index| &events[*index].kv.key);
        let place = |event: Event| {
            if event.kv.mod_revision != at.revision {
                at = Position::start_of(event.kv.mod_revision);
            }
            let position = at;
            at.ordinal += 1;
            (position, event)
        };
        let events = events.into_iter().map(place).collect();
        Batch { from, next, bytes, read_at: Instant::now(), events, by_key }
    }

    pub fn covers(&self, position: Position) -> bool {
        (self.from..self.next).contains(&position)
    }

    /// Whether a key of the watch's range has an event.
    pub fn touches(&self, interest: &Interest) -> bool {
        self.in_range(interest).next().is_some()
    }

    /// A watch's events within a span.
    pub fn select(&self, interest: &Interest, span: Range<Position>) -> Events {
        let wanted =
            self.in_range(interest).filter(|(at, one)| span.contains(at) && interest.wants(one));
        let mut events = Vec::from_iter(wanted.map(|(position, event)| {
            let prev_kv = event.prev_kv.as_ref().filter(|_| interest.wants_previous).cloned();
            (*position, Event { is_delete: event.is_delete, kv: event.kv.clone(), prev_kv })
        }));
        events.sort_unstable_by_key(|(position, _)| *position);
        events
    }

    fn in_range(&self, interest: &Interest) -> impl Iterator<Item = &(Position, Event)> {
        let Interest { key, range_end, .. } = interest;
        let first = self.by_key.partition_point(|index| self.events[*index].1.kv.key < *key);
        let later = self.by_key[first..].iter().map(move |index| &self.events[*index]);
        later.take_while(move |(_, event)| is_in_range(&event.kv.key, key, range_end))
    }
}

/// The memory that an event takes.
pub(super) fn size_of_event(event: &Event) -> usize {
    size_of::<Event>() + event.encoded_len()
}

pub(super) fn size_of_events(events: &[(Position, Event)]) -> usize {
    events.iter().map(|(_, event)| size_of_event(event)).sum()
}
