//! One watch: its range, options and position.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_kv_plugin_etcd::protocol::{Event, Position, is_in_range};
use raft_lite::Permit;

use super::feed::{Batch, size_of_event};
use crate::{
    api::{WatchCreateRequest, watch_create_request::FilterType},
    counters::WATCHES,
};

/// The same progress is repeated after this time, which is etcd's interval.
const REPEAT_AFTER: Duration = Duration::from_secs(600);

pub(super) struct Watcher {
    pub key: Bytes,
    pub range_end: Bytes,
    skips_puts: bool,
    skips_deletes: bool,
    wants_previous: bool,
    pub wants_fragments: bool,
    wants_progress: bool,
    /// The first change that it has not seen.
    pub next: Position,
    /// Whether it was sent no event since the last periodic progress.
    is_quiet: bool,
    /// The position and the time of its last periodic progress.
    reported: Option<(Position, Instant)>,
    /// The events of a revision that is not read to its end.
    partial: Vec<Event>,
    pub partial_bytes: usize,
    _place: Permit,
}

impl Watcher {
    pub fn new(request: &WatchCreateRequest, next: Position, place: Permit) -> Self {
        let skips = |filter| request.filters().any(|one| one == filter);
        WATCHES.inc();
        Watcher {
            // Copied, since the request can be far longer.
            key: Bytes::copy_from_slice(&request.key),
            range_end: Bytes::copy_from_slice(&request.range_end),
            skips_puts: skips(FilterType::Noput),
            skips_deletes: skips(FilterType::Nodelete),
            wants_previous: request.prev_kv,
            wants_fragments: request.fragment,
            wants_progress: request.progress_notify,
            next,
            is_quiet: true,
            reported: None,
            partial: Vec::new(),
            partial_bytes: 0,
            _place: place,
        }
    }

    /// Whether it gets periodic progress now, given the end of the history.
    pub fn takes_progress(&mut self, end: Position, now: Instant) -> bool {
        let is_news =
            self.reported.is_none_or(|(at, when)| at != end || now - when >= REPEAT_AFTER);
        let was_quiet = std::mem::replace(&mut self.is_quiet, true);
        let is_due = self.wants_progress && was_quiet && self.next == end && is_news;
        if is_due {
            self.reported = Some((end, now));
        }
        is_due
    }

    /// Moves to the end of a batch that covers its position. Gives its events of the revisions that are
    /// complete: a client resumes after the last revision that it has seen.
    pub fn advance(&mut self, batch: &Batch) -> Vec<Event> {
        for (position, event) in &batch.events {
            let is_skipped = if event.is_delete { self.skips_deletes } else { self.skips_puts };
            if *position < self.next
                || is_skipped
                || !is_in_range(&event.kv.key, &self.key, &self.range_end)
            {
                continue;
            }
            let prev_kv = event.prev_kv.as_ref().filter(|_| self.wants_previous).cloned();
            let event = Event { is_delete: event.is_delete, kv: event.kv.clone(), prev_kv };
            self.partial_bytes += size_of_event(&event);
            self.partial.push(event);
        }
        self.next = batch.next;
        let complete = self.partial.partition_point(|one| one.kv.mod_revision < self.next.revision);
        if complete == 0 {
            return Vec::new();
        }
        let rest = self.partial.split_off(complete);
        self.partial_bytes = rest.iter().map(size_of_event).sum();
        self.is_quiet = false;
        std::mem::replace(&mut self.partial, rest)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        WATCHES.dec();
    }
}
