//! Reads events from the journal of the node's history.
//!
//! *Invariant:* a page grows only by a stretch that has the page's end. So a stretch that a replay of the log has
//! stored again adds nothing, and a missing one ends the page. Summaries only say where to look.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use raft_kv_sandbox::{Event, Events};
use raft_kv_storage::{History, JournalSegment};

use super::{
    EventPage, EventRead, emitted,
    summary::{Leg, Summary, Trail},
};

/// One read summarizes about this many bytes of the journal.
const SUMMARIZED_BYTES: u64 = 16 << 20;
/// A page that has advanced ends after about this many bytes of the journal.
const SEARCHED_BYTES: u64 = 8 << 20;

/// The journal's answer to a read.
#[derive(Debug)]
pub enum StoredRead {
    /// The next page.
    Page(EventPage),
    /// Parts of the journal are not summarized yet. The next read continues with them.
    Unfinished,
    /// The journal lacks the position.
    Missing,
}

/// The summaries of the journal's segments.
#[derive(Default)]
pub(in crate::machine) struct StoredEvents(Mutex<BTreeMap<u64, Summary>>);

impl StoredEvents {
    /// Searches the newest segment first, since most tokens are recent.
    pub(super) fn read(&self, history: &History, read: &EventRead, purges: u64) -> StoredRead {
        // The task that keeps history reports a folder that cannot be read.
        let segments = history.segments(purges).unwrap_or_default();
        let oldest = segments.last().map_or(u64::MAX, |segment| segment.id);
        self.0.lock().retain(|id, _| *id >= oldest);
        let mut budget = SUMMARIZED_BYTES;
        for segment in &segments {
            let trail =
                self.0.lock().entry(segment.id).or_default().search(segment, read, &mut budget);
            if let Some(page) = trail.and_then(|trail| follow(segment, &trail, read)) {
                return StoredRead::Page(page);
            }
        }
        if budget == 0 { StoredRead::Unfinished } else { StoredRead::Missing }
    }
}

/// The page at the beginning of a trail; none if the segment was removed or damaged since it was summarized.
fn follow(segment: &JournalSegment, trail: &Trail, read: &EventRead) -> Option<EventPage> {
    let (slots, is_kv) = (trail.slots, trail.span.is_kv);
    let mut page = EventPage { slots, to: read.from, is_kv, events: Events::default() };
    let (mut rest, mut listed, mut searched) = (read.clone(), Vec::new(), 0);
    for &Leg { start, end, to } in &trail.legs {
        let Ok(mut records) = segment.events_from(start) else { break };
        while page.to < to && records.offset() < end {
            let offset = records.offset();
            let Ok(mut record) = records.read() else { break };
            while let Some((stretch, packed)) = emitted::take(&mut record, &mut listed) {
                if stretch.keyspace == read.keyspace
                    && trail.span.is_like(&stretch)
                    && (stretch.from..stretch.to).contains(&page.to)
                {
                    (rest.from, page.to) = (page.to, stretch.to);
                    page.fill(Event::all(packed), &rest);
                    if page.is_full() {
                        return Some(page);
                    }
                }
            }
            searched += records.offset() - offset;
            if searched >= SEARCHED_BYTES && page.to > read.from {
                return Some(page);
            }
        }
        if page.to < to {
            break;
        }
    }
    (page.to > read.from).then_some(page)
}
