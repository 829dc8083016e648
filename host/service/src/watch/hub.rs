//! Connects a keyspace's feeds to its watchers.
//!
//! Invariant: a parked watcher has no undelivered event below `seen`. It therefore follows `seen` without
//! doing anything, and is woken with the last value for which that held.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_kv_engine::{EventFilter, EventPage, Position};
use raft_kv_storage::{Slot, SlotRange};
use tokio::sync::oneshot;

use super::cursor::{Cursor, overlap};
use crate::ServiceError;

/// Parked watchers by their topic and their ticket's number.
type Parked = HashMap<Bytes, HashMap<u64, (SlotRange, oneshot::Sender<Arc<Cursor>>)>>;

#[derive(Default)]
pub(super) struct Hub(Mutex<State>);

#[derive(Default)]
struct State {
    /// The position that the feeds have reached.
    seen: Arc<Cursor>,
    /// Keyed by prefix length; `None` for exact topics.
    parked: BTreeMap<Option<usize>, Parked>,
    tickets: u64,
    /// The number of watchers for each start and end of slots.
    wanted: BTreeMap<(Slot, Slot), u64>,
    /// The feeds that cannot confirm a leader.
    failed: Vec<(SlotRange, ServiceError)>,
}

/// A parked watcher's registration.
pub(super) struct Ticket {
    number: u64,
    pub(super) woken: oneshot::Receiver<Arc<Cursor>>,
}

pub(super) enum Standing {
    /// The watcher has to read these slots, from these positions.
    Behind(Vec<(SlotRange, Position)>),
    Parked(Ticket),
}

fn class_of(filter: &EventFilter) -> Option<usize> {
    filter.is_prefix.then_some(filter.topic.len())
}

impl State {
    fn check(&self, slots: SlotRange) -> Result<(), ServiceError> {
        let failed = self.failed.iter().find(|(failed, _)| overlap(*failed, slots).is_some());
        failed.map_or(Ok(()), |(_, error)| Err(error.clone()))
    }

    fn wake_all(&mut self, slots: SlotRange) {
        for parked in self.parked.values_mut() {
            parked.retain(|_, watchers| {
                for (_, (_, waker)) in
                    watchers.extract_if(|_, (own, _)| overlap(*own, slots).is_some())
                {
                    drop(waker.send(Arc::clone(&self.seen)));
                }
                !watchers.is_empty()
            });
        }
        self.parked.retain(|_, parked| !parked.is_empty());
    }
}

impl Hub {
    /// Counts a watcher. Returns whether it is the first of these slots.
    pub(super) fn join(&self, slots: SlotRange) -> bool {
        let mut state = self.0.lock();
        let count = state.wanted.entry((slots.start, slots.end)).or_default();
        *count += 1;
        *count == 1
    }

    /// Undoes [`Hub::join`].
    pub(super) fn leave(&self, slots: SlotRange) {
        self.0.lock().wanted.entry((slots.start, slots.end)).and_modify(|count| *count -= 1);
    }

    pub(super) fn watchers(&self) -> u64 {
        self.0.lock().wanted.values().sum()
    }

    /// The slots that have watchers.
    pub(super) fn wanted(&self) -> Vec<SlotRange> {
        let mut state = self.0.lock();
        state.wanted.retain(|_, count| *count > 0);
        state.wanted.keys().map(|&(start, end)| SlotRange { start, end }).collect()
    }

    /// The error of a failed feed of these slots.
    pub(super) fn check(&self, slots: SlotRange) -> Result<(), ServiceError> {
        self.0.lock().check(slots)
    }

    /// Parks a watcher, unless it is behind or one of its feeds has failed.
    pub(super) fn park(
        &self,
        cursor: &Cursor,
        slots: SlotRange,
        filter: &EventFilter,
    ) -> Result<Standing, ServiceError> {
        let mut state = self.0.lock();
        state.check(slots)?;
        let behind = cursor.behind(&state.seen);
        if !behind.is_empty() {
            return Ok(Standing::Behind(behind));
        }
        state.tickets += 1;
        let (number, (waker, woken)) = (state.tickets, oneshot::channel());
        let parked = state.parked.entry(class_of(filter)).or_default();
        parked.entry(filter.topic.clone()).or_default().insert(number, (slots, waker));
        Ok(Standing::Parked(Ticket { number, woken }))
    }

    /// Takes a watcher out. Returns the cursor up to which it has missed nothing.
    pub(super) fn unpark(&self, mut ticket: Ticket, filter: &EventFilter) -> Arc<Cursor> {
        let mut state = self.0.lock();
        if let Ok(seen) = ticket.woken.try_recv() {
            return seen;
        }
        if let Some(parked) = state.parked.get_mut(&class_of(filter))
            && let Some(watchers) = parked.get_mut(&filter.topic)
        {
            watchers.remove(&ticket.number);
            if watchers.is_empty() {
                parked.remove(&filter.topic);
            }
        }
        Arc::clone(&state.seen)
    }

    /// Passes a page of all topics that begins at or below `seen`. Returns how many watchers it woke.
    pub(super) fn advance(&self, page: &EventPage) -> usize {
        let State { seen, parked, .. } = &mut *self.0.lock();
        let mut woken = 0;
        for event in page.events.iter() {
            for (length, parked) in parked.range_mut(..=Some(event.topic.len())) {
                let topic = length.map_or(event.topic, |length| &event.topic[..length]);
                let Some(watchers) = parked.get_mut(topic) else { continue };
                for (_, (_, waker)) in
                    watchers.extract_if(|_, (own, _)| own.contains(Slot(event.slot)))
                {
                    drop(waker.send(Arc::clone(seen)));
                    woken += 1;
                }
                if watchers.is_empty() {
                    parked.remove(topic);
                }
            }
        }
        parked.retain(|_, parked| !parked.is_empty());
        Arc::make_mut(seen).raise(page.slots, page.to);
        woken
    }

    /// Advances past unknown events, and wakes the watchers so that they read them themselves.
    pub(super) fn skip(&self, slots: SlotRange, to: Position) {
        let mut state = self.0.lock();
        state.wake_all(slots);
        Arc::make_mut(&mut state.seen).raise(slots, to);
    }

    /// Sets or clears the error that ends the watches of a feed's slots.
    pub(super) fn set_failure(&self, slots: SlotRange, error: Option<ServiceError>) {
        let mut state = self.0.lock();
        state.failed.retain(|(failed, _)| *failed != slots);
        if let Some(error) = error {
            state.failed.push((slots, error));
            state.wake_all(slots);
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_sandbox::{Event, Events};

    use super::{
        super::cursor::tests::{cursor, slots},
        *,
    };

    #[test]
    fn a_parked_watcher_follows_the_feed_up_to_its_first_event_or_a_gap() {
        let (hub, all) = (Hub::default(), slots(0, 4));
        hub.skip(all, Position::before_entry(1));
        let watchers = [("", true, 1), ("ab", true, 2), ("ab", false, 3), ("abcd", true, 4)];
        let parked = watchers.map(|(topic, is_prefix, reached)| {
            let filter = EventFilter { topic: topic.into(), is_prefix };
            let Ok(Standing::Parked(ticket)) = hub.park(&cursor(&[(0, 4, 1)]), all, &filter) else {
                panic!("it is not behind");
            };
            (ticket, filter, reached)
        });
        for (index, topic) in (1..).zip(["a", "abc", "ab"]) {
            let mut events = Events::default();
            events.push(Event { index, position: 0, slot: 2, topic: topic.as_bytes(), data: b"" });
            let to = Position::before_entry(index + 1);
            assert_eq!(hub.advance(&EventPage { slots: all, to, is_kv: true, events }), 1);
        }
        hub.skip(all, Position::before_entry(9));
        for (ticket, filter, reached) in parked {
            assert_eq!(*hub.unpark(ticket, &filter), cursor(&[(0, 4, reached)]), "{filter:?}");
        }
    }
}
