//! Sends one watch's events, in whole revisions: a client resumes after the last revision that it has seen.
//!
//! A long revision is read twice, first for its length and then page by page into one response, or its fragments.

use prost::{Message, length_delimiter_len};
use raft_kv_plugin_etcd::protocol::Position;
use tonic::Status;

use super::{
    Stop,
    batch::{Events, size_of_events},
    feed::Turn,
    watcher::Watcher,
};
use crate::{MAX_REQUEST_BYTES, Part, Sink, api::WatchResponse, store::Store};

/// Events of this size never wait for room in the sink, so they need no turn.
const SHORT_BYTES: usize = 7 << 10;
/// The longest message of gRPC's libraries, less room for a header.
const LONGEST_EVENTS: usize = i32::MAX as usize - 1024;
const TOO_LONG: &str =
    "the events of one revision exceed gRPC's 2 GiB: watch with fragments, or list the keys again";

pub(super) struct Sender<'a, S> {
    pub store: &'a Store,
    pub sink: &'a mut S,
    pub watcher: &'a mut Watcher,
    /// Only events before this are sent.
    pub end: Position,
}

/// The events of one response: where they end, and their encoded length.
struct Fragment {
    until: Position,
    bytes: usize,
}

impl<S: Sink> Sender<'_, S> {
    /// Sends all events from the feed's batches, or none if those do not suffice.
    pub async fn send_kept(&mut self) -> Result<(), Stop> {
        let (cursor, end) = (&self.watcher.cursor, self.end);
        let kept = || cursor.feed.kept(&cursor.interest, cursor.next..end);
        let (mut events, mut turn) = (kept(), None);
        if events.take_if(|events| size_of_events(events) > SHORT_BYTES).is_some() {
            turn = Some(cursor.feed.live_turns.take().await);
            events = kept();
        }
        let Some(events) = events.filter(|events| self.fit_one_response(events)) else {
            return Ok(());
        };
        self.watcher.cursor.finish(end);
        self.send_whole(events, turn).await
    }

    /// Reads a page of the history, or as many as one revision takes, and sends the events.
    pub async fn send_page(&mut self) -> Result<(), Stop> {
        let cursor = &mut self.watcher.cursor;
        let turn = cursor.feed.query_turns.take().await;
        let mut events = cursor.read(self.store, self.end).await?;
        let Some(&(first, _)) = events.first() else { return Ok(()) };
        let (after_first, mut bytes) = (Position::after(first.revision), size_of_events(&events));
        while cursor.next < after_first && bytes < MAX_REQUEST_BYTES {
            let page = cursor.read(self.store, after_first).await?;
            bytes += size_of_events(&page);
            events.extend(page);
        }
        let whole = events.partition_point(|(at, _)| at.revision < cursor.next.revision);
        if let Some((unfinished, _)) = events.get(whole) {
            cursor.next = *unfinished;
        }
        events.truncate(whole);
        if whole > 0 && self.fit_one_response(&events) {
            return self.send_whole(events, Some(turn)).await;
        }
        drop((events, turn));
        self.send_long(first).await
    }

    fn fit_one_response(&self, events: &Events) -> bool {
        !self.watcher.wants_fragments
            || events.len() < 2
            || size_of_events(events) < MAX_REQUEST_BYTES
    }

    async fn send_whole(&mut self, events: Events, turn: Option<Turn>) -> Result<(), Stop> {
        if events.is_empty() {
            return Ok(());
        }
        let mut response = self.begin()?;
        response.events = events.into_iter().map(|(_, event)| event).collect();
        let whole = Part::whole(&response);
        Ok(self.sink.send_part(response, whole, turn).await?)
    }

    /// Sends the revision whose first event is at `first`.
    async fn send_long(&mut self, first: Position) -> Result<(), Stop> {
        let _hold = self.store.hold(first.revision - 1);
        self.watcher.cursor.next = first;
        let until = Position::after(first.revision);
        let fragments = self.measure(until).await?;
        let head = self.begin()?;
        self.watcher.cursor.next = first;
        for fragment in fragments {
            let head = WatchResponse { fragment: fragment.until < until, ..head.clone() };
            self.send_in_parts(head, &fragment).await?;
            self.watcher.cursor.next = fragment.until;
        }
        Ok(())
    }

    async fn measure(&mut self, until: Position) -> Result<Vec<Fragment>, Stop> {
        let (mut fragments, mut bytes) = (Vec::new(), 0);
        while self.watcher.cursor.next < until {
            let (events, _turn) = self.read(until).await?;
            for (position, event) in events {
                let length = event.encoded_len();
                // With the field's tag, of one byte.
                let length = 1 + length_delimiter_len(length) + length;
                if self.watcher.wants_fragments && bytes > 0 && bytes + length >= MAX_REQUEST_BYTES
                {
                    fragments.push(Fragment { until: position, bytes });
                    bytes = 0;
                }
                bytes += length;
            }
            if bytes > LONGEST_EVENTS {
                return Err(Stop::Refused(TOO_LONG.to_owned()));
            }
        }
        fragments.push(Fragment { until, bytes });
        Ok(fragments)
    }

    /// A response that has begun cannot be taken back, so any failure ends the stream.
    async fn send_in_parts(
        &mut self,
        head: WatchResponse,
        fragment: &Fragment,
    ) -> Result<(), Status> {
        let lost =
            || Status::unavailable("a revision was compacted while it was sent: watch again");
        let mut left = head.encoded_len() + fragment.bytes;
        let mut head = Some(head);
        while left > 0 {
            if self.watcher.cursor.next >= fragment.until {
                return Err(lost());
            }
            let (events, turn) = match self.read(fragment.until).await {
                Ok((events, _)) if events.is_empty() => continue,
                Ok(page) => page,
                Err(Stop::Failed(status)) => return Err(status),
                Err(_) => return Err(lost()),
            };
            let length = head.is_some().then_some(left);
            let mut fields = head.take().unwrap_or_default();
            fields.events = events.into_iter().map(|(_, event)| event).collect();
            left = left.checked_sub(fields.encoded_len()).ok_or_else(lost)?;
            self.sink.send_part(fields, Part { length, is_last: left == 0 }, turn).await?;
        }
        Ok(())
    }

    async fn read(&mut self, until: Position) -> Result<(Events, Turn), Stop> {
        let turn = self.watcher.cursor.feed.query_turns.take().await;
        Ok((self.watcher.cursor.read(self.store, until).await?, turn))
    }

    /// A response without its events, if the caller may still read them.
    fn begin(&mut self) -> Result<WatchResponse, Stop> {
        let interest = &self.watcher.cursor.interest;
        if let Some(reason) = self.store.watch_refusal(&interest.key, &interest.range_end) {
            return Err(Stop::Refused(reason));
        }
        self.watcher.is_quiet = false;
        let (header, watch_id) = (self.store.header(self.end.revision - 1), self.watcher.id);
        Ok(WatchResponse { header, watch_id, ..WatchResponse::default() })
    }
}
