//! Keeps what a page has [read ahead](ReadAhead) until its client asks for the next page, which then need not seek
//! in every slot again. This is only a cache: a page that finds nothing here reads its slots itself.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{
    KvFront, Part, Scanner, Source,
    local::{LocalScan, ReadAhead},
};

/// The bounds for all keyspaces together. The oldest chunks make room.
const MOST_SCANS: usize = 64;
const MOST_BYTES: usize = 32 << 20;
const KEPT_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(in crate::kv) struct Paging(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    /// Oldest first.
    kept: VecDeque<Kept>,
    has_sweeper: bool,
}

struct Kept {
    chunks: ReadAhead,
    bytes: usize,
    until: Instant,
}

impl Paging {
    fn keep(&self, chunks: ReadAhead) {
        let (bytes, mut evicted) = (chunks.held_bytes(), Vec::new());
        let mut queue = self.0.lock();
        queue.kept.push_back(Kept { chunks, bytes, until: Instant::now() + KEPT_FOR });
        while queue.kept.len() > MOST_SCANS
            || queue.kept.iter().map(|kept| kept.bytes).sum::<usize>() > MOST_BYTES
        {
            evicted.extend(queue.kept.pop_front());
        }
        let needs_sweeper = !std::mem::replace(&mut queue.has_sweeper, true);
        // Other scans do not wait while the chunks are freed.
        drop(queue);
        drop(evicted);
        if needs_sweeper {
            tokio::spawn(sweep(Arc::downgrade(&self.0)));
        }
    }

    /// Gives a new scan the chunks of its previous page.
    pub(super) fn resume(&self, scan: &mut LocalScan) {
        let found = {
            let mut queue = self.0.lock();
            let place = queue.kept.iter().rposition(|kept| kept.chunks.is_meant_for(scan));
            place.and_then(|place| queue.kept.remove(place))
        };
        if let Some(kept) = found {
            scan.take_over(kept.chunks);
        }
    }
}

/// Frees chunks that no page has asked for, and ends once none are left.
async fn sweep(queue: Weak<Mutex<Queue>>) {
    while let Some(next) = queue.upgrade().and_then(|queue| free_overdue(&queue)) {
        sleep_until(next).await;
    }
}

/// Returns when the next chunks are due.
fn free_overdue(queue: &Mutex<Queue>) -> Option<Instant> {
    let (mut queue, now) = (queue.lock(), Instant::now());
    queue.kept.retain(|kept| kept.until > now);
    queue.has_sweeper = !queue.kept.is_empty();
    queue.kept.front().map(|kept| kept.until)
}

impl KvFront {
    /// Ends a scan whose client may continue from its [cursor](Scanner::cursor) with another scan.
    pub fn end_page(&self, mut scanner: Scanner) {
        // With parts on other nodes, the local part has run ahead of the cursor.
        if let [Part { source: Source::Here(scan), pairs, .. }] = &mut scanner.parts[..]
            && pairs.is_empty()
            && let Some(scan) = scan.take()
            && let Some(chunks) = scan.into_read_ahead(&scanner.request.after)
        {
            self.paging.keep(chunks);
        }
    }
}
