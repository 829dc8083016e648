//! One watch: its options, its position and its periodic progress.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_plugin_etcd::protocol::{Position, changes::Interest};
use raft_lite::Permit;
use tokio::sync::mpsc::UnboundedSender;

use super::{
    cursor::Cursor,
    feed::{Feed, Parked, WakeUp},
};
use crate::{
    api::{WatchCreateRequest, watch_create_request::FilterType},
    counters::WATCHES,
};

/// The same progress is repeated after this time, which is etcd's interval.
const REPEAT_AFTER: Duration = Duration::from_secs(600);

static SERIALS: AtomicU64 = AtomicU64::new(0);

pub(super) struct Watcher {
    pub id: i64,
    pub serial: u64,
    /// It gets no progress before the history has come this far.
    pub start: Position,
    pub cursor: Cursor,
    pub wants_fragments: bool,
    wants_progress: bool,
    /// Whether it was sent no event since the last periodic progress.
    pub is_quiet: bool,
    /// The position and the time of its last periodic progress.
    reported: Option<(Position, Instant)>,
    _place: Permit,
}

impl Watcher {
    pub fn new(
        request: &WatchCreateRequest,
        start: Position,
        feed: Arc<Feed>,
        place: Permit,
    ) -> Self {
        let skips = |filter| request.filters().any(|one| one == filter);
        // Copied, since the request can be far longer.
        let [key, end] = [&request.key, &request.range_end].map(|one| Bytes::copy_from_slice(one));
        let mut interest = Interest::new(key, end);
        interest.skips_puts = skips(FilterType::Noput);
        interest.skips_deletes = skips(FilterType::Nodelete);
        interest.wants_previous = request.prev_kv;
        WATCHES.inc();
        Watcher {
            id: request.watch_id,
            serial: SERIALS.fetch_add(1, Relaxed),
            start,
            cursor: Cursor::new(feed, interest, start),
            wants_fragments: request.fragment,
            wants_progress: request.progress_notify,
            is_quiet: true,
            reported: None,
            _place: place,
        }
    }

    /// Has the feed wake `stream` for the next event.
    pub fn park(&self, stream: UnboundedSender<WakeUp>) {
        let Cursor { feed, interest, next, .. } = &self.cursor;
        let wake_up = WakeUp { id: self.id, serial: self.serial, next: *next };
        feed.park(Parked { interest: Arc::clone(interest), wake_up, stream });
    }

    /// Whether it gets periodic progress now, given that it has seen all events before `end`.
    pub fn takes_progress(&mut self, end: Position, now: Instant) -> bool {
        let is_news =
            self.reported.is_none_or(|(at, when)| at != end || now - when >= REPEAT_AFTER);
        let was_quiet = std::mem::replace(&mut self.is_quiet, true);
        let is_due = self.wants_progress && was_quiet && self.start <= end && is_news;
        if is_due {
            self.reported = Some((end, now));
        }
        is_due
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.cursor.feed.forget(self.serial);
        WATCHES.dec();
    }
}
