//! The session under which one node writes to one keyspace, so that it can send a write again.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use raft_kv_service::Once;

pub(crate) struct Session {
    id: u64,
    numbers: Mutex<Numbers>,
}

#[derive(Default)]
struct Numbers {
    last: u64,
    open: BTreeSet<u64>,
}

/// A write whose result the shard has to keep until this is dropped.
pub(crate) struct Write<'a> {
    session: &'a Session,
    sequence: u64,
}

impl Default for Session {
    fn default() -> Self {
        Session { id: rand::random_range(1..=u64::MAX), numbers: Mutex::default() }
    }
}

impl Session {
    pub fn begin(&self) -> Write<'_> {
        let mut numbers = self.numbers.lock();
        let sequence = numbers.last + 1;
        numbers.last = sequence;
        numbers.open.insert(sequence);
        Write { session: self, sequence }
    }
}

impl Write<'_> {
    pub fn once(&self, not_after_ms: u64) -> Once {
        let Write { session, sequence } = *self;
        let acked_below = session.numbers.lock().open.first().copied().unwrap_or(sequence);
        Once { session: session.id, sequence, not_after_ms, acked_below, is_of_key: false }
    }
}

impl Drop for Write<'_> {
    fn drop(&mut self) {
        self.session.numbers.lock().open.remove(&self.sequence);
    }
}
