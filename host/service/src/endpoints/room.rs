//! Bounds the calls to an endpoint that a node has in memory, so that failing ones leave room for new ones.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

use super::KeyspaceId;

/// Each keyspace gets this part of a room, whatever the others have.
const OWN_PART: usize = 128;

#[derive(Default)]
pub(crate) struct Room(Mutex<State>);

#[derive(Default)]
struct State {
    size: usize,
    all: Count,
    by_keyspace: BTreeMap<KeyspaceId, Count>,
}

#[derive(Clone, Copy, Default)]
struct Count {
    calls: usize,
    failed: usize,
}

/// A call's part of a room.
pub(crate) struct Seat {
    room: Arc<Room>,
    keyspace: KeyspaceId,
    has_failed: bool,
}

impl Room {
    pub(super) fn resize(&self, size: usize) {
        self.0.lock().size = size;
    }

    /// A call that has failed before gets none of the last quarter.
    pub(crate) fn enter(self: &Arc<Self>, keyspace: KeyspaceId, is_repeat: bool) -> Option<Seat> {
        let State { size, all, by_keyspace } = &mut *self.0.lock();
        let own = by_keyspace.entry(keyspace).or_default();
        let most = if is_repeat { *size - *size / 4 } else { *size };
        (all.calls < most || own.calls < size.div_ceil(OWN_PART)).then(|| {
            (all.calls, own.calls) = (all.calls + 1, own.calls + 1);
            Seat { room: Arc::clone(self), keyspace, has_failed: false }
        })
    }
}

impl Seat {
    /// Whether the call may keep it after a failure. Such calls get half of the room.
    pub(crate) fn is_kept(&mut self) -> bool {
        let State { size, all, by_keyspace } = &mut *self.room.0.lock();
        let own = by_keyspace.entry(self.keyspace).or_default();
        if !self.has_failed && (all.failed < *size / 2 || own.failed < *size / OWN_PART) {
            (all.failed, own.failed, self.has_failed) = (all.failed + 1, own.failed + 1, true);
        }
        self.has_failed
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let State { all, by_keyspace, .. } = &mut *self.room.0.lock();
        let own = by_keyspace.entry(self.keyspace).or_default();
        for count in [all, &mut *own] {
            count.calls -= 1;
            count.failed -= usize::from(self.has_failed);
        }
        if own.calls == 0 {
            by_keyspace.remove(&self.keyspace);
        }
    }
}
