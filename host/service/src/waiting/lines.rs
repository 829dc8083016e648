//! Lines of waiters that await the same response to the same query. Only the first runs the query.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::KeyspaceId;

/// The time that a caller gets to write. The nth turn without a write is an nth of it, so that even
/// thousands of stalled callers delay a line by less than 3 s.
const TURN: Duration = Duration::from_millis(250);

/// A keyspace, and the key, request and awaited response.
type Subject = (KeyspaceId, [Bytes; 3]);

#[derive(Clone, Default)]
pub(super) struct Lines(Arc<Mutex<BTreeMap<Subject, Weak<Line>>>>);

pub(super) struct Line {
    /// The first waiter holds this fair mutex. It guards the turn of the one before.
    pub(super) front: tokio::sync::Mutex<Option<Turn>>,
    lines: Lines,
    subject: Subject,
}

/// The turn of a caller that got the awaited response. A write to the slot after `index` ends it early.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    pub(super) index: u64,
    pub(super) ends: Instant,
    number: u32,
}

impl Turn {
    pub(super) fn after(previous: Option<Turn>, index: u64) -> Self {
        let now = Instant::now();
        let unused = previous.filter(|turn| turn.ends <= now);
        let number = unused.map_or(1, |turn| turn.number.saturating_add(1));
        Turn { index, ends: now + TURN / number, number }
    }
}

impl Lines {
    pub(super) fn join(&self, subject: Subject) -> Arc<Line> {
        let mut lines = self.0.lock();
        if let Some(line) = lines.get(&subject).and_then(Weak::upgrade) {
            return line;
        }
        let line = Arc::new(Line { front: None.into(), lines: self.clone(), subject });
        lines.insert(line.subject.clone(), Arc::downgrade(&line));
        line
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let mut lines = self.lines.0.lock();
        // A new line may have taken the entry.
        if lines.get(&self.subject).is_some_and(|line| line.strong_count() == 0) {
            lines.remove(&self.subject);
        }
    }
}
