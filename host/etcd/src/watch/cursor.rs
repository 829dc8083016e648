//! Reads the history for a watch that is behind the feed.
//!
//! A *walk* reads every change, and a *search* visits every key of the range to locate its changes. Either can
//! be far longer than the other, so they take a page in turn. Once the search is done, only its finds are read.

use std::sync::Arc;

use bytes::Bytes;
use raft_kv_plugin_etcd::protocol::{
    Position, Request,
    changes::{Interest, Locate, Select, Selected},
};
use raft_kv_service::Consistency::Linearizable;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::{
    Stop,
    batch::{Batch, Events},
    feed::Feed,
};
use crate::store::{Store, is_outdated};

/// A watch with more changes walks.
const MOST_POSITIONS: usize = 16_384;
const POSITIONS_PER_QUERY: usize = 512;

pub(super) struct Cursor {
    pub feed: Arc<Feed>,
    pub interest: Arc<Interest>,
    /// The first change that the watch has not seen. It stands still while the watch is parked.
    pub next: Position,
    search: Option<Box<Search>>,
}

struct Search {
    /// The query for the next page; without a key once the search is done.
    locate: Locate,
    /// At the end, all of the range's changes in the span of `locate`, in order.
    positions: Vec<Position>,
    room: Option<OwnedSemaphorePermit>,
}

impl Cursor {
    pub fn new(feed: Arc<Feed>, interest: Interest, next: Position) -> Self {
        Cursor { feed, interest: Arc::new(interest), next, search: None }
    }

    /// Notes that the watch has seen all events before `end`.
    pub fn finish(&mut self, end: Position) {
        (self.next, self.search) = (self.next.max(end), None);
    }

    /// Moves one page towards `until`, and gives the watch's events on the way.
    pub async fn read(&mut self, store: &Store, until: Position) -> Result<Events, Stop> {
        // The stream checks the caller's rights before it sends events.
        let store = &store.for_feed();
        if store.has_calls() {
            match self.select(store, until).await {
                Err(Stop::Failed(status)) if is_outdated(&status) => {}
                selected => return selected,
            }
        }
        self.filter(store, until).await
    }

    async fn select(&mut self, store: &Store, until: Position) -> Result<Events, Stop> {
        let from = self.next;
        self.search.take_if(|search| search.locate.until <= from);
        let search = self.search.get_or_insert_with(|| {
            let locate = Locate::new(&self.interest, from, until);
            Box::new(Search { locate, positions: Vec::new(), room: None })
        });
        if !search.is_done() {
            search.step(store, &self.feed).await?;
        }
        let mut call = Select::new(Interest::clone(&self.interest), from, until);
        if search.is_done() && search.locate.from <= from {
            let ahead = &search.positions[search.positions.partition_point(|one| *one < from)..];
            call.until = until.min(*ahead.get(POSITIONS_PER_QUERY).unwrap_or(&search.locate.until));
            call.positions = ahead[..ahead.partition_point(|one| *one < call.until)].to_vec();
            if call.positions.is_empty() {
                self.next = call.until;
                return Ok(Events::new());
            }
        }
        let answered = store.query_call(&call, Linearizable).await?;
        let Selected { events, ordinals, next, .. } = answered.answer;
        self.next = next.ok_or(Stop::Compacted(answered.compacted))?;
        let placed = events.into_iter().zip(ordinals);
        Ok(Vec::from_iter(placed.map(|(event, ordinal)| {
            (Position { revision: event.kv.mod_revision, ordinal }, event)
        })))
    }

    /// The plugin 0.1.0 gives only the events of all keys, so the watches share its pages.
    async fn filter(&mut self, store: &Store, until: Position) -> Result<Events, Stop> {
        let from = self.next;
        let batch = match self.feed.recalled(from) {
            Some(batch) => batch,
            None => {
                let reply = store.query_on(&Request::Changes(from), Linearizable).await?;
                let next = reply.next.ok_or(Stop::Compacted(reply.compacted))?;
                let batch = Arc::new(Batch::new(from, next, reply.events));
                self.feed.remember(Arc::clone(&batch));
                batch
            }
        };
        self.next = batch.next.min(until);
        Ok(batch.select(&self.interest, from..until))
    }
}

impl Search {
    fn is_done(&self) -> bool {
        self.locate.key.is_empty()
    }

    async fn step(&mut self, store: &Store, feed: &Feed) -> Result<(), Status> {
        let page = store.query_call(&self.locate, Linearizable).await?.answer;
        (self.locate.key, self.locate.from) = (Bytes::copy_from_slice(&page.next), page.from);
        self.positions.extend(page.positions);
        let bytes = self.positions.capacity() * size_of::<Position>() + self.locate.key.len();
        self.room = None;
        if self.positions.len() <= MOST_POSITIONS {
            self.room = Arc::clone(&feed.search_room).try_acquire_many_owned(bytes as u32).ok();
        }
        if self.room.is_none() {
            // An empty span leaves everything to the walk.
            (self.locate.key, self.locate.from) = (Bytes::new(), self.locate.until);
            self.positions = Vec::new();
        } else if self.is_done() {
            self.positions.sort_unstable();
        }
        Ok(())
    }
}
